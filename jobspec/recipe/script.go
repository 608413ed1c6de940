package recipe

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/skein-ml/skein/jobspec"
)

// script finds the command that trains in a saved command line or shell script, and reads its options. It runs
// nothing, and knows only variables that the script itself sets.
func script(text string, o Options) (w *written, found bool, err error) {
	invalid := func(line int, format string, args ...any) error {
		return &jobspec.Invalid{Problems: []jobspec.Problem{{Source: o.Source + ":" + strconv.Itoa(line), Message: fmt.Sprintf(format, args...)}}}
	}
	var trains []command
	env := map[string]string{}
	for _, c := range commands(text, env) {
		if i := slices.IndexFunc(c.words, rewarded.MatchString); i > 0 && !option.MatchString(c.words[i-1]) {
			return nil, false, invalid(c.line, "%s %s", c.words[i], rewards)
		}
		if c.trains() {
			trains = append(trains, c)
		}
	}
	switch {
	case len(trains) == 0:
		return nil, false, nil
	case len(trains) > 1:
		return nil, false, invalid(trains[1].line, "is a second command that trains, after the one of line %d; keep the one that is meant", trains[0].line)
	}
	c := trains[0]
	at, tool := begin(c.words)
	source := o.Source + ":" + strconv.Itoa(c.line)
	w = &written{tool: tool}
	if err := w.options(c.words[at:], o, source); err != nil {
		return nil, false, invalid(c.line, "%v", err)
	}
	w.launch(c.words[:at-1], env, source)
	return w, true, nil
}

// rewarded matches the programs of TRL that do not learn from examples.
var rewarded = regexp.MustCompile(`^(.*/)?(dpo|online_dpo|kto|grpo|orpo|ppo|rloo|cpo|gkd|nash_md|xpo|bco|reward|reward_modeling|distillation)(\.py)?$`)

// rewards is the error for such recipes.
const rewards = "learns from preferences or rewards, and such recipes are not converted; docs/PREFERENCES.md says how to write train.loss"

// trains tells whether a command trains: by the program's name, or by options that only a trainer has.
func (c command) trains() bool {
	at, name := begin(c.words)
	if at == 0 || name != "" {
		return at > 0
	}
	var w written
	_ = w.options(c.words[at:], Options{}, "") // the files that the options name are read later
	return slices.ContainsFunc(tools, func(t *tool) bool { return t.known(&w) > 1 }) || slices.Contains(c.words, "--config")
}

// begin returns the index of the first option for a trainer in a command, 0 if the command does not train. tool is
// the trainer, if the command names it.
func begin(words []string) (at int, tool string) {
	for i, word := range words {
		next := ""
		if i+1 < len(words) {
			next = words[i+1]
		}
		switch base := word[strings.LastIndexByte(word, '/')+1:]; {
		case base == "trl" && next == "sft":
			return i + 2, "trl"
		case base == "axolotl" && next == "train":
			return i + 2, "axolotl"
		case strings.HasPrefix(base, "llamafactory") && next == "train", base == "lmf" && next == "train":
			return i + 2, "llamafactory"
		case base == "-m" && strings.HasPrefix(next, "axolotl"):
			return i + 2, "axolotl"
		case base == "-m" && i > 0 && !strings.HasPrefix(next, "torch.") && !strings.HasPrefix(next, "accelerate"):
			return i + 2, ""
		case strings.HasSuffix(base, ".py") && i > 0:
			return i + 1, ""
		}
	}
	return 0, ""
}

// launch reads the options of the launcher before the trainer's name. They keep their dashes, so that they are not
// taken for keys of the trainer.
func (w *written) launch(words []string, env map[string]string, source string) {
	options, _ := optionsOf(words, source)
	count := func(names ...string) int {
		for _, name := range names {
			text := env[name]
			for _, g := range options.given {
				if g.key == name {
					text = fmt.Sprint(g.value)
				}
			}
			if n, err := strconv.Atoi(text); err == nil && n > 0 {
				return n
			}
		}
		return 0
	}
	machines := max(1, count("nnodes", "NNODES"))
	if all := count("num_processes"); all > 0 { // for all machines together
		w.devices = all
	} else if each := count("nproc_per_node", "num_gpus", "NPROC_PER_NODE"); each > 0 {
		w.devices = each * machines
	} else if visible := env["CUDA_VISIBLE_DEVICES"]; visible != "" {
		w.devices = len(strings.Split(visible, ",")) * machines
	}
	for _, g := range options.given {
		g.key = "--" + g.key
		w.put(g)
	}
}

// optionsOf reads --key value, --key=value, --key and key=value. rest has all other words.
func optionsOf(words []string, source string) (options written, rest []string) {
	for i := 0; i < len(words); i++ {
		name, value, joined := strings.Cut(words[i], "=")
		if !strings.HasPrefix(name, "--") {
			if joined {
				options.put(given{key: name, value: scalar(value), source: source})
			} else {
				rest = append(rest, name)
			}
			continue
		}
		name = strings.ReplaceAll(strings.TrimPrefix(name, "--"), "-", "_")
		var values []any
		if joined {
			values = []any{scalar(value)}
		}
		for !joined && i+1 < len(words) && !option.MatchString(words[i+1]) {
			i++
			values = append(values, scalar(words[i]))
		}
		g := given{key: name, source: source}
		switch len(values) {
		case 0:
			g.value = true
			if positive, no := strings.CutPrefix(name, "no_"); no && name != "no_cuda" {
				g.key, g.value = positive, false
			}
		case 1:
			g.value = values[0]
		default:
			g.value = values
		}
		options.put(g)
	}
	return options, rest
}

// option matches an option. Words such as -1 and - are values.
var option = regexp.MustCompile(`^--?[A-Za-z]`)

// options reads the words after a trainer's name, and the files of keys that they name.
func (w *written) options(words []string, o Options, source string) error {
	options, files := optionsOf(words, source)
	for i, g := range options.given {
		if file, ok := g.value.(string); ok && g.key == "config" {
			files = append(files, file)
			options.given = slices.Delete(options.given, i, i+1)
			break
		}
	}
	for _, file := range files {
		b, err := o.readBeside(file)
		if err != nil {
			return fmt.Errorf("names the file %s for more keys: %w", file, err)
		}
		var doc yaml.Node
		if err := unmarshal(b, &doc); err != nil || len(doc.Content) != 1 || doc.Content[0].Kind != yaml.MappingNode {
			return fmt.Errorf("names %s, which is no file of keys", file)
		}
		if err := w.mapping(doc.Content[0], file); err != nil {
			return fmt.Errorf("%s %w", file, err)
		}
	}
	for _, g := range options.given { // options replace the keys of the file
		w.put(g)
	}
	return nil
}

// scalar reads a word as a YAML value.
func scalar(word string) any {
	var v any
	if word == "None" {
		return nil
	}
	if err := unmarshal([]byte(word), &v); err != nil {
		return word
	}
	return v
}
