package adapter

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skein-ml/skein/model/config"
)

// Own are the tensors of the model itself that are trained beside the adapter, by the model's own groups. Files of peft
// hold whole modules, and none that has an adapter.
func (a Config) Own(c config.Config) ([]config.Group, error) {
	if len(a.Also) == 0 {
		return nil, nil
	}
	groups, err := Freeze{Only: a.also(c)}.Groups(c)
	if err != nil {
		return nil, err
	}
	adapted, err := a.Modules(c)
	if err != nil {
		return nil, err
	}
	trained, parts := map[string]bool{}, ModulesOf(groups)
	if slices.ContainsFunc(groups, func(g config.Group) bool {
		return slices.ContainsFunc(g.Tensors, func(t config.Tensor) bool { return t.Role > config.Router })
	}) {
		return nil, errors.New("experts are not trained beside an adapter, whose files have no place for them; leave them out")
	}
	for _, m := range adapted {
		if slices.Contains(parts, m.Name) {
			return nil, fmt.Errorf("%s has an adapter, so it is not trained whole too; name other parts, or leave it out of the adapter's targets", m.Name)
		}
	}
	for _, g := range groups {
		for _, t := range g.Tensors {
			if trained[t.Name] = true; module(t.Name) == t.Name {
				return nil, fmt.Errorf("%s is no module, and the files of an adapter hold whole modules; leave it out", t.Name)
			}
		}
	}
	for _, t := range c.Tensors() {
		if !trained[t.Name] && slices.Contains(parts, module(t.Name)) {
			return nil, fmt.Errorf("%s would be trained without %s, and the files of an adapter hold whole modules; name the module", module(t.Name), t.Name)
		}
	}
	return groups, nil
}

// also is what is trained beside the adapter. Where head and embedding are one matrix, it has both names, because peft's
// files name both.
func (a Config) also(c config.Config) Selection {
	s := slices.Clone(a.Also)
	for i, entry := range s {
		if c.Tied && (entry == "head" || entry == module(c.UntiedHead())) {
			s[i] = "embedding"
		}
	}
	return s
}

// Embedding tells whether the whole embedding is trained.
func (a Config) Embedding(c config.Config) bool {
	if !a.Enabled() {
		return true
	}
	return len(a.Also) > 0 && Freeze{Only: a.also(c)}.Embedding(c)
}

// ModulesOf lists the modules to which tensors of a model belong, each once and in order.
func ModulesOf(groups []config.Group) (names []string) {
	known := map[string]bool{}
	for _, g := range groups {
		for _, t := range g.Tensors {
			if name := module(t.Name); !known[name] {
				names, known[name] = append(names, name), true
			}
		}
	}
	return names
}

// Words are a short selection of the tensors in groups, which are some of a model's own.
func Words(c config.Config, groups []config.Group) (s Selection) {
	left, all := map[string]bool{}, places(c, c.Groups())
	for _, g := range groups {
		for _, t := range g.Tensors {
			left[t.Name] = true
		}
	}
	chosen := maps.Clone(left)
	for _, word := range []string{"embedding", "head", "norms", "router"} {
		names, err := fit(word, c, all)
		if err != nil || slices.ContainsFunc(names, func(name string) bool { return !chosen[name] }) {
			continue // there are none, or not all of them
		}
		for _, name := range names {
			delete(left, name)
		}
		s = append(s, word)
	}
	for _, name := range ModulesOf(groups) {
		if left[name+".weight"] {
			s = append(s, name)
		}
	}
	return s
}
