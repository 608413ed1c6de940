package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/advise"
	"github.com/skein-ml/skein/device"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/worker/forecast"
)

// adviseConfig is skein advise.
type adviseConfig struct {
	advise.Config
	cache, class, precision, output, metric, cards string
	threads                                        int
	settings, gpus, prices                         []string
}

// thisMachine is the name of the machine that the trials run on.
const thisMachine = "here"

// Prices of an hour in dollars that are assumed: round figures of what renting takes.
const corePrice = 0.04

var gpuPrices = map[string]float64{"l4": 0.8, "a10": 1, "rtx4090": 0.7, "l40s": 1.5, "a100-40": 1.5, "a100": 2, "h100": 3, "h200": 4, "b200": 6}

// trialKeys are the keys of a job file that trials take from the user, or their sections.
var trialKeys = []string{"adapter", "model.quantize", "data.learn", "data.sequenceLength", "train.optimizer", "train.activationCheckpointing", "train.seed", "resources"}

func newAdvise(std streams) *cobra.Command {
	var cfg adviseConfig
	c := &cobra.Command{
		Use:   "advise MODEL DATA…",
		Short: "Find out whether to prompt, retrieve or tune",
		Long: `Try the ways to make a model do the task of your data, on the same held-out questions:
the model as it is, a prompt with examples, retrieval of similar rows, and adapters on
growing shares of the data. Then say which way to take, how sure that is, what more rows
would bring, and what training costs here and on GPUs. It takes some minutes for a small
model on two cores, and keeps no files.`,
		Example: `  skein advise ./SmolLM2-135M-Instruct train.jsonl --answers 8 --rows 24
  skein advise ./SmolLM2-135M-Instruct train.jsonl --answers 4 --rows 12 --metric chrf --all-weights=false --gpu h100 --price h100=2.5`,
		Args: args("MODEL", "DATA…"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Model, cfg.Data = args[0], args[1:]
			return runAdvise(c.Context(), std, cfg)
		},
	}
	f := c.Flags()
	f.IntVar(&cfg.Answers, "answers", 50, "held-out questions; at most a quarter of the rows")
	f.IntVar(&cfg.TrialRows, "rows", 0, "rows of the largest trial; 0 is as many as have 20,000 tokens")
	f.StringVar(&cfg.metric, "metric", "", "the metric of the answers, as in skein eval; left out: one that fits them")
	f.StringVar(&cfg.System, "system", "", "system message for the prompts with examples")
	f.IntVar(&cfg.MaxNewTokens, "max-new-tokens", 0, "longest answer; 0 is twice the longest held-out one, at most 256")
	f.BoolVar(&cfg.AllWeights, "all-weights", true, "also try all weights, of models up to 400 million parameters")
	f.StringSliceVar(&cfg.gpus, "gpu", []string{"l4", "a100", "h100"}, "GPUs to give the costs for, as in skein plan")
	f.StringSliceVar(&cfg.prices, "price", nil, "prices of an hour, as h100=2.5,here=0.1")
	f.StringVar(&cfg.cards, "cards", "", "a JSON `file` of other GPUs; docs/SCALE.md shows one")
	f.StringArrayVar(&cfg.settings, "set", nil, "how rows are read or trials are trained, as in a job file, such as adapter.rank=8; may be repeated")
	computeFlags(c, &cfg.precision, &cfg.class, &cfg.threads)
	outputFlag(c, &cfg.output)
	cacheFlag(c, &cfg.cache)
	return c
}

// complete checks the flags, and reads those that are texts.
func (c *adviseConfig) complete() (err error) {
	switch {
	case c.Answers < 4:
		return usageError{fmt.Errorf("--answers is %d; it must be at least 4", c.Answers)}
	case c.TrialRows != 0 && c.TrialRows < 12:
		return usageError{fmt.Errorf("--rows is %d; a learning curve needs at least 12", c.TrialRows)}
	case c.MaxNewTokens < 0:
		return usageError{fmt.Errorf("--max-new-tokens is %d; it must not be negative", c.MaxNewTokens)}
	}
	if err := cmp.Or(oneOf("output", c.output, outputText, outputJSON), checkCompute(jobspec.Precision(c.precision), c.threads)); err != nil {
		return err
	}
	c.Precision = dtype(jobspec.Precision(c.precision))
	if c.metric != "" {
		list, err := findMetrics([]string{c.metric})
		if err != nil {
			return usageError{fmt.Errorf("--metric: %w", err)}
		}
		if len(list) != 1 {
			return usageError{fmt.Errorf("--metric names %d metrics; the advice follows from one", len(list))}
		}
		c.Metric = &list[0]
	}
	var reading []string
	for _, s := range c.settings {
		key, _, _ := strings.Cut(s, "=")
		switch key = strings.TrimSpace(key); {
		case ofRows(key):
			reading = append(reading, s)
		case slices.ContainsFunc(trialKeys, func(k string) bool { return key == k || strings.HasPrefix(key, k+".") }):
			c.Settings = append(c.Settings, s)
		default:
			return usageError{fmt.Errorf("--set %s: the trials choose that; the keys that you can set are %s", s, strings.Join(slices.Concat(rowKeys, trialKeys), ", "))}
		}
	}
	if _, err := (&jobFlags{settings: append([]string{"method=lora"}, c.Settings...)}).readOr(streams{}, []string{"model", "data"}); err != nil {
		return err
	}
	c.Rows, err = rowsOf(reading)
	return err
}

// machines are this one and the GPUs, with their prices.
func (c *adviseConfig) machines(here device.Info) error {
	c.Machines = []advise.Machine{{Name: thisMachine}}
	if !onGPU(here.Class) {
		c.Machines[0].Price = corePrice * float64(here.Threads)
	}
	for _, name := range c.gpus {
		card, err := forecast.Find(vfs.OS, name, c.cards)
		if err != nil {
			return usageError{err}
		}
		name = strings.ToLower(name)
		c.Machines = append(c.Machines, advise.Machine{Name: name, Card: &card, Price: cmp.Or(card.Price, gpuPrices[name])})
	}
	for _, given := range c.prices {
		name, text, _ := strings.Cut(given, "=")
		price, err := strconv.ParseFloat(text, 64)
		at := slices.IndexFunc(c.Machines, func(m advise.Machine) bool { return strings.EqualFold(m.Name, name) })
		if err != nil || at < 0 || !(price >= 0) || math.IsInf(price, 0) {
			return usageError{fmt.Errorf("--price %s: write %s or a GPU of --gpu with the price of an hour, as %[2]s=0.1", given, thisMachine)}
		}
		c.Machines[at].Price = price
	}
	return nil
}

func runAdvise(ctx context.Context, std streams, cfg adviseConfig) error {
	if err := cfg.complete(); err != nil {
		return err
	}
	progress := std.progress("trying the ways")
	defer progress.Close()
	env, dev, err := localEngine{}.env(cfg.class, cfg.threads, cfg.cache, progress.Emit)
	if err != nil {
		return err
	}
	defer dev.Close()
	if err := cfg.machines(dev.Info()); err != nil {
		return err
	}
	report, err := advise.Run(ctx, env, cfg.Config)
	if err != nil {
		return err
	}
	progress.Close()
	return std.report(cfg.output, report, report.Text()+cfg.next(report.Advice))
}

// next is the command that follows an advice to tune.
func (c *adviseConfig) next(a advise.Advice) string {
	if !a.Tune {
		return ""
	}
	words, settings := slices.Concat([]string{"skein", "init", c.Model}, c.Data), c.settings
	if a.Way == advise.WayAdapter {
		settings = append([]string{"method=lora"}, settings...)
	} else {
		settings = slices.DeleteFunc(slices.Clone(settings), advise.OfAdapters)
	}
	for _, s := range settings {
		words = append(words, "--set", s)
	}
	for i, w := range words {
		words[i] = console.ShellWord(w)
	}
	return fmt.Sprintf("%-11s %s\n", "next", strings.Join(words, " "))
}
