package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/eval/judge"
	"github.com/skein-ml/skein/eval/panel"
	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/web"
	"github.com/skein-ml/skein/worker/inference"
)

// judgePageConfig is skein eval judge-page.
type judgePageConfig struct {
	pairsFlags
	sharing
	Dir       string
	Criterion string
	Results   bool // nothing is served
	Cache     string

	JudgeURL, JudgeModel string
	Judge                *judge.Judge // nil: people alone judge
}

func newJudgePage(std streams, eng engine) *cobra.Command {
	var cfg judgePageConfig
	c := &cobra.Command{
		Use:   "judge-page A B DATA…",
		Short: "Let people judge two models' answers, blind, in a browser",
		Long: `Have two models answer the same questions, and serve a page on which people choose the
better answer of each pair, without knowing whose it is. One link is for the judges,
another shows the results: intervals for people, metrics and a judging model (--judge),
how far the judges agree, and their comments. The rows need no answers.

Every verdict is saved at once in the folder of --to, and the same command resumes with
the same answers and links. Its preferences.jsonl has the verdicts as prompt, chosen and
rejected. The page is for this machine alone unless --listen says otherwise.`,
		Example: `  skein eval judge-page ./SmolLM2-135M-Instruct ./pronounce heldout.jsonl --answers 50
  skein eval judge-page ./SmolLM2-135M-Instruct ./pronounce heldout.jsonl --listen :7482 --tls-cert cert.pem --tls-key key.pem
  skein eval judge-page ./SmolLM2-135M-Instruct ./pronounce heldout.jsonl --results -o json`,
		Args: args("A", "B", "DATA…"),
		RunE: func(c *cobra.Command, args []string) error {
			cfg.Models, cfg.Data, cfg.Unanswered = [2]string{args[0], args[1]}, args[2:], true
			if err := cfg.complete(); err != nil {
				return err
			}
			return runJudgePage(c.Context(), std, eng, &cfg)
		},
	}
	cfg.pairsFlags.add(c, 256)
	cfg.sharing.add(c)
	f := c.Flags()
	f.StringVar(&cfg.Dir, "to", "verdicts", "folder for the answers, the verdicts and the preference data")
	f.StringVar(&cfg.Criterion, "criterion", "Which answer is better?", "what the judges are asked")
	f.BoolVar(&cfg.Results, "results", false, "print the results so far and write the preference data; serve nothing")
	f.StringVar(&cfg.JudgeURL, "judge", "", "URL of an OpenAI-compatible server whose model judges, too; its key is read from "+judgeKeyVariable)
	f.StringVar(&cfg.JudgeModel, "judge-model", "", "the judge's name at that server")
	cacheFlag(c, &cfg.Cache)
	return c
}

func (c *judgePageConfig) complete() (err error) {
	if err := c.pairsFlags.complete(); err != nil {
		return err
	}
	if c.Answers > panel.PairsMax {
		return usageError{fmt.Errorf("--answers is %d; people judge at most %d pairs", c.Answers, panel.PairsMax)}
	}
	if vfs.Scheme(c.Dir) != "" {
		return usageError{fmt.Errorf("--to is %s; verdicts are appended one by one, so name a folder of this machine", c.Dir)}
	}
	if c.Judge, err = judgeOf(c.JudgeURL, c.JudgeModel, os.Getenv(judgeKeyVariable)); err != nil {
		return usageError{err}
	}
	return c.sharing.validate()
}

func runJudgePage(ctx context.Context, std streams, eng engine, cfg *judgePageConfig) (err error) {
	var l net.Listener
	if !cfg.Results {
		if l, err = cfg.listen(); err != nil { // before the models take their time
			return err
		}
		defer l.Close()
	}
	if err := cfg.findStudy(ctx, std, eng); err != nil {
		return err
	}
	p, err := panel.Open(panel.Config{FS: vfs.OS, Dir: cfg.Dir, Metrics: cfg.Metrics, Criterion: cfg.Criterion, ReadOnly: cfg.Results && cfg.Judge == nil, Now: time.Now})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	if err := cfg.askModel(ctx, std, p); err != nil {
		return err
	}
	if !cfg.Results {
		if err := cfg.serve(ctx, std, l, p); err != nil {
			return err
		}
	}
	r := p.Results()
	if err := p.SavePreferences(); err != nil {
		return err
	}
	return std.report(cfg.output, r, judgedText(r, filepath.Join(cfg.Dir, panel.PreferencesName)))
}

// findStudy makes sure that the folder has the answers of these models to this data.
func (c *judgePageConfig) findStudy(ctx context.Context, std streams, eng engine) error {
	samePath := func(a, b string) bool { return filepath.Clean(a) == filepath.Clean(b) }
	switch s, err := panel.ReadStudy(vfs.OS, c.Dir); {
	case err == nil && !slices.EqualFunc(append(s.Models[:], s.Data...), append(c.Models[:], c.Data...), samePath):
		return usageError{fmt.Errorf("%s has the verdicts on %s and %s with %s; name those to go on, or a new folder with --to", c.Dir, s.Models[0], s.Models[1], strings.Join(s.Data, " "))}
	case err == nil && !c.Results:
		fmt.Fprintf(std.err, "going on with the answers and verdicts in %s; for new answers, name a new folder with --to\n", c.Dir)
		return nil
	case !errors.Is(err, fs.ErrNotExist):
		return err
	case c.Results:
		return usageError{fmt.Errorf("%s has no verdicts; leave out --results to serve the page, or name their folder with --to", c.Dir)}
	}
	pairs, err := c.answer(ctx, std, eng)
	if err != nil {
		return err
	}
	s, cut := panel.Study{Models: c.Models, Data: c.Data, Seed: rand.Text()}, 0
	for _, p := range pairs {
		e := p.Examples[1]
		pair := panel.Pair{Origin: p.Origin, Prompt: e.PromptJSON(), Tools: e.Tools, Space: strings.TrimSuffix(e.Completion, strings.TrimLeft(e.Completion, " \n"))}
		for i, a := range p.Answers {
			if pair.Answers[i], pair.Want[i] = a.Text, a.Want; a.CutOff {
				cut++
			}
		}
		s.Pairs = append(s.Pairs, pair)
	}
	if s.Differing() == 0 {
		return fmt.Errorf("both models give the same answer to each of %s, so there is nothing to judge; try more with --answers, or other data", console.Plural(len(pairs), "question"))
	}
	if cut > 0 {
		fmt.Fprintf(std.err, "%d of %d answers are cut off at --max-new-tokens %d, and are judged as they are\n", cut, 2*len(pairs), c.MaxNewTokens)
	}
	return panel.WriteStudy(vfs.OS, c.Dir, s)
}

// askModel has the judging model, if there is one, judge the pairs that it has not yet.
func (c *judgePageConfig) askModel(ctx context.Context, std streams, p *panel.Panel) error {
	if c.Judge == nil {
		return nil
	}
	if err := inference.Remember(vfs.OS, c.Cache, c.Judge); err != nil {
		return err
	}
	pairs, _ := p.ModelPairs(c.Judge.Model)
	if requests, tokens := c.Judge.Ahead(pairs); requests > 0 {
		fmt.Fprintf(std.err, "%s gets %s of about %s tokens\n", c.Judge.Model, console.Plural(requests, "request"), console.Count(int64(tokens.In)))
	}
	end := std.during(c.Judge.Model + " judges the answers")
	missing, err := p.AskModel(ctx, c.Judge)
	end()
	for _, why := range slices.Sorted(maps.Keys(missing)) {
		fmt.Fprintf(std.err, "%s of %s are missing: %s\n", console.Plural(missing[why], "verdict"), c.Judge.Model, visible(why))
	}
	return err
}

// preferencesEvery is how often the preference data follows the verdicts while the page is served.
const preferencesEvery = 5 * time.Second

// serve serves the page until ctx ends.
func (c *judgePageConfig) serve(ctx context.Context, std streams, l net.Listener, p *panel.Panel) error {
	keys, err := keysIn(c.Dir)
	if err != nil {
		return err
	}
	out := std.out
	if c.output == outputJSON {
		out = std.err
	}
	sites := c.sites(l.Addr().String(), ownAddresses)
	for _, site := range sites {
		fmt.Fprintf(out, "judges    %s/?key=%s\n", site, keys.Judge)
	}
	fmt.Fprintf(out, "results   %s%s?key=%s\n", sites[0], panel.ResultsPath, keys.Owner)
	fmt.Fprintf(std.err, "%s to judge. Give judges the first link; the results name the models. Ctrl-C stops and prints them\n", console.Plural(p.Differing(), "pair"))
	served := make(chan error, 1)
	go func() {
		served <- serveUntil(ctx, l, keys.Locked("/assets/verdicts.html", web.Shared("judge.html", p.Handler())))
	}()
	tick := time.NewTicker(preferencesEvery)
	defer tick.Stop()
	for {
		_ = p.SavePreferences() // it is tried again, and reported at the end
		select {
		case err := <-served:
			return err
		case <-tick.C:
		}
	}
}

// judgedText is the results for a terminal.
func judgedText(r panel.Results, preferences string) string {
	var rows [][]string
	for _, s := range r.Scores {
		by := map[string]string{"person": "person ", "model": "model ", "metric": "metric "}[s.Kind] + s.By
		rows = append(rows, []string{by, fmt.Sprint(s.Questions), fmt.Sprintf("%.1f", s.Of[0]), fmt.Sprintf("%.1f", s.Of[1]), differenceText(s.Scores), verdictText(s.Scores, r.Models)})
	}
	var b strings.Builder
	if len(rows) > 0 {
		b.WriteString(console.Table([]string{"JUDGED BY", "QUESTIONS", r.Models[0], r.Models[1], "DIFFERENCE (95 %)", "VERDICT"}, rows) + "\n")
	}
	line := func(name, format string, args ...any) {
		fmt.Fprintf(&b, "%-11s %s\n", name, strings.ReplaceAll(visible(fmt.Sprintf(format, args...)), "\n", " "))
	}
	if a := r.Agreement; a.Alpha != nil {
		line("agreement", "%.0f %% on %s that several have judged, Krippendorff's α = %.2f", a.Share, console.Plural(a.Items, "pair"), *a.Alpha)
	} else if a.Items > 0 {
		line("agreement", "the same verdict on all %s that several have judged", console.Plural(a.Items, "pair"))
	}
	for _, s := range r.Scores {
		if s.Agrees != nil {
			line("agreement", "%s judges as people do in %.0f %% of the pairs that they have decided", s.By, *s.Agrees)
		}
	}
	if r.Same > 0 {
		line("same", "%d of %s have the same answer from both models; only metrics count them", r.Same, console.Plural(r.Questions, "question"))
	}
	for _, note := range r.Notes {
		line("note", "%s", note)
	}
	for _, remark := range r.Remarks {
		for _, v := range remark.Verdicts {
			if v.Comment != "" {
				first := map[panel.Choice]string{panel.A: r.Models[0], panel.B: r.Models[1]}[v.First]
				line("comment", "%s on %q, with %s as answer 1: %s", v.Judge, console.Clip(remark.Question, 40), first, v.Comment)
			}
		}
	}
	line("preferences", "%s in %s", console.Plural(r.Preferences, "row"), preferences)
	return b.String()
}
