package adapter

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-ml/skein/internal/spelling"
	"github.com/skein-ml/skein/model/config"
)

// Selection names some of a model's tensors, as a job file does. Each entry has one or several words, and fits the
// tensors that all of them fit:
//
//	embedding, head, norms, biases, attention, mlp, router, experts
//	layers 0-3, first 4 layers, last 4 layers
//	q_proj, layers.3.mlp, …   a name, or some parts of it
//	/^model\.norm/            a regular expression that fits a part of the name
//
// An entry that begins with a digit lists more layers: so 0-3,20 may be written where a comma separates entries.
type Selection []string

// place is a tensor, and where it stands in its model.
type place struct {
	config.Tensor
	layer int // -1: outside of the layers
}

// places lists the tensors of groups, which are a model's own or those of an adapter.
func places(c config.Config, groups []config.Group) []place {
	layers := map[string]int{}
	for i, g := range c.Groups() {
		if i >= 1 && i <= c.Layers { // the first group is the embedding
			for _, t := range g.Tensors {
				layers[module(t.Name)] = i - 1
			}
		}
	}
	var list []place
	for _, g := range groups {
		for _, t := range g.Tensors {
			p, name := place{t, -1}, module(t.Name)
			for name != "" {
				if layer, ok := layers[name]; ok {
					p.layer = layer
					break
				}
				name = name[:max(0, strings.LastIndexByte(name, '.'))] // the module of an adapter's tensor
			}
			list = append(list, p)
		}
	}
	return list
}

// module is the name of the module to which a tensor belongs.
func module(tensor string) string {
	return strings.TrimSuffix(strings.TrimSuffix(strings.TrimSuffix(tensor, ".weight"), ".bias"), config.CorrectionSuffix)
}

// Fit tells for each tensor of a model's groups, by its name, whether the selection has it. An entry that fits none is
// an error.
func (s Selection) Fit(c config.Config, groups []config.Group) (map[string]bool, error) {
	all, found := places(c, groups), map[string]bool{}
	for _, entry := range s {
		names, err := fit(entry, c, all)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			found[name] = true
		}
	}
	return found, nil
}

// fit lists the names of the tensors that an entry of a selection has.
func fit(entry string, c config.Config, all []place) (names []string, err error) {
	tests, err := parse(entry, c)
	if err != nil {
		return nil, err
	}
	for _, p := range all {
		if !slices.ContainsFunc(tests, func(fits test) bool { return !fits(p) }) {
			names = append(names, p.Name)
		}
	}
	if len(names) == 0 {
		return nil, fmt.Errorf("%s: nothing fits this%s", entry, advice(entry, c, all))
	}
	return names, nil
}

// test tells whether a tensor fits a word of an entry.
type test func(place) bool

// roles has the words for tensors by what they do.
var roles = map[string]test{
	"embedding": func(p place) bool { return p.Role == config.Embedding || p.Role == config.Positions },
	"head":      func(p place) bool { return p.Role == config.Head },
	"norms":     func(p place) bool { return isNorm(p.Role) },
	"biases":    func(p place) bool { return p.Bias },
	"attention": func(p place) bool { return p.Role >= config.Query && p.Role <= config.Output },
	"mlp": func(p place) bool {
		return p.Role >= config.Inner && p.Role <= config.Down || p.Role > config.Router || p.Role.Routes()
	},
	"router":  func(p place) bool { return p.Role.Routes() },
	"experts": func(p place) bool { return p.Role > config.Router },
}

// isNorm tells whether a role is that of a norm.
func isNorm(r config.Role) bool {
	return slices.Contains([]config.Role{config.FinalNorm, config.AttentionNorm, config.QueryNorm, config.KeyNorm, config.MixerNorm,
		config.AttentionNormAfter, config.MLPNorm, config.MLPNormAfter,
		config.PerLayerNorm, config.PerLayerNormAfter, config.DenseNormAfter, config.ExpertsNorm, config.ExpertsNormAfter}, r)
}

// parse makes tests of the words of an entry.
func parse(entry string, c config.Config) (tests []test, err error) {
	if text := strings.TrimSpace(entry); len(text) > 2 && text[0] == '/' && text[len(text)-1] == '/' {
		pattern, err := regexp.Compile(text[1 : len(text)-1])
		if err != nil {
			return nil, fmt.Errorf("%s: %w", entry, err)
		}
		return []test{func(p place) bool { return pattern.MatchString(p.Name) }}, nil
	}
	words := strings.Fields(entry)
	if len(words) == 0 {
		return nil, errors.New("an entry is empty; remove it")
	}
	if c := words[0][0]; c >= '0' && c <= '9' {
		words = append([]string{"layers"}, words...)
	}
	for len(words) > 0 {
		word := words[0]
		end := word == "first" || word == "last"
		if !end && word != "layers" && word != "layer" {
			if fits, ok := roles[word]; ok {
				tests = append(tests, fits)
			} else {
				tests = append(tests, func(p place) bool { return strings.Contains("."+p.Name+".", "."+word+".") })
			}
			words = words[1:]
			continue
		}
		fits, err := layers(words, c.Layers)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", entry, err)
		}
		tests = append(tests, fits)
		words = words[2:]
		if end {
			words = words[1:]
		}
	}
	return tests, nil
}

// layers makes a test of words such as "layers 0-3" or "last 4 layers", for a model with the given number of layers.
func layers(words []string, count int) (test, error) {
	if words[0] == "first" || words[0] == "last" {
		if len(words) < 3 || !strings.HasPrefix(words[2], "layer") {
			return nil, fmt.Errorf("say how many, such as %s 4 layers", words[0])
		}
		n, err := strconv.Atoi(words[1])
		if err != nil || n < 1 || n > count {
			return nil, fmt.Errorf("the model has %d layers", count)
		}
		if words[0] == "first" {
			return func(p place) bool { return p.layer >= 0 && p.layer < n }, nil
		}
		return func(p place) bool { return p.layer >= count-n }, nil
	}
	if len(words) < 2 {
		return nil, errors.New("say which, such as layers 0-3 or last 4 layers")
	}
	chosen := make([]bool, count)
	for part := range strings.SplitSeq(words[1], ",") {
		from, to, ranged := strings.Cut(part, "-")
		if !ranged {
			to = from
		}
		lo, err := strconv.Atoi(from)
		hi, more := strconv.Atoi(to)
		if err != nil || more != nil || lo > hi {
			return nil, fmt.Errorf("%s names no layers; write 0-3 or 0-3,20", part)
		}
		if hi >= count {
			return nil, fmt.Errorf("the model has layers 0 to %d", count-1)
		}
		for i := lo; i <= hi; i++ {
			chosen[i] = true
		}
	}
	return func(p place) bool { return p.layer >= 0 && chosen[p.layer] }, nil
}

// advice says what there is instead of an entry that fits no tensor.
func advice(entry string, c config.Config, all []place) string {
	if c.Tied && strings.Contains(entry, "head") {
		return ": the model's head is its embedding, so write embedding"
	}
	var words []string
	for word, fits := range roles {
		if slices.ContainsFunc(all, fits) {
			words = append(words, word)
		}
	}
	slices.Sort(words)
	for _, p := range all {
		name := module(p.Name)
		if end := name[strings.LastIndexByte(name, '.')+1:]; !slices.Contains(words, end) && len(words) < 64 {
			words = append(words, end)
		}
	}
	for word := range strings.FieldsSeq(entry) {
		best, least := "", len(word)/2+1
		for _, known := range words {
			if d := spelling.Distance(word, known); d > 0 && d < least {
				best, least = known, d
			}
		}
		if _, known := roles[word]; !known && best != "" && !slices.Contains(words, word) {
			return fmt.Sprintf("; did you mean %s?", best)
		}
	}
	return "; there are " + strings.Join(words, ", ")
}
