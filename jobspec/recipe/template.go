package recipe

import (
	"path"
	"strings"

	"github.com/skein-ml/skein/jobspec"
)

// templateFile is the file in which a model's folder has its chat template.
const templateFile = "chat_template.jinja"

// templateIn returns the value of data.chatTemplate for the path of a template.
func (c *conversion) templateIn(file string) (value string, there bool) {
	value, there = c.place(file)
	if !strings.ContainsAny(value, "./") { // or it would be a template's name
		value = "./" + value
	}
	return value, there
}

// namedTemplate converts a template that a recipe chooses by its name in the tool. Skein has one of them.
func (c *conversion) namedTemplate(name string, from ...string) bool {
	if name == jobspec.ChatML {
		c.set("data.chatTemplate", name, "", from...)
	}
	return name == jobspec.ChatML
}

// factoryTemplate converts LLaMA-Factory's template, which every recipe names; most are the model's own.
func factoryTemplate(c *conversion) {
	if !c.namedTemplate(c.text("template"), "template") {
		c.note(Changes, "template", ownTokens)
	}
}

// trlTemplate converts TRL's chat_template_path: a Jinja file, or a model whose template is taken.
func trlTemplate(c *conversion) {
	const key = "chat_template_path"
	given := c.text(key)
	if given == "" {
		return
	}
	if ext := path.Ext(given); ext == ".jinja" || ext == ".j2" {
		file, _ := c.templateIn(given)
		c.set("data.chatTemplate", file, "", key)
	} else if file, there := c.templateIn(path.Join(given, templateFile)); there {
		c.set("data.chatTemplate", file, "", key)
	}
	c.note(Changes, key, "the model's own chat template is used; save the "+templateFile+" of that model, and name it in data.chatTemplate")
}

// axolotlTemplate converts axolotl's chat_template and chat_template_jinja. A data set may have its own; a job has one for all.
func axolotlTemplate(c *conversion) {
	const name, jinja = "chat_template", "chat_template_jinja"
	chosen, from := [2]string{c.text(name), c.text(jinja)}, []string{name, jinja}
	for i, d := range sections(c.value("datasets")) {
		own := [2]string{textOf(d, name), textOf(d, jinja)}
		if own == [2]string{} {
			own = [2]string{c.text(name), c.text(jinja)}
		} else {
			from = []string{name, jinja, "datasets"}
		}
		if i > 0 && own != chosen {
			c.tell(Changes, "datasets."+name, "several", "a job has one chat template for all its data; "+ownTokens)
			c.note(Changes, name, ownTokens)
			c.note(Changes, jinja, ownTokens)
			return
		}
		chosen = own
	}
	tell := func(group Group, key, value, why string) {
		if len(from) > 2 {
			c.tell(group, "datasets."+key, value, why)
		}
		c.note(group, key, why)
	}
	switch kind, text := chosen[0], chosen[1]; {
	case text != "" && (kind == "" || kind == "jinja") && strings.Contains(text, "{"):
		tell(Changes, jinja, "a template", "the model's own chat template is used; save this one as a file, and name it in data.chatTemplate")
	case text != "" && (kind == "" || kind == "jinja"):
		file, _ := c.templateIn(text)
		c.set("data.chatTemplate", file, "", from...)
	case kind == "" || kind == "tokenizer_default":
	case kind == "tokenizer_default_fallback_"+jobspec.ChatML:
		tell(Harmless, name, kind, "the model's own chat template is used; if it has none, set data.chatTemplate: "+jobspec.ChatML)
	case !c.namedTemplate(kind, from...):
		tell(Changes, name, kind, ownTokens)
	}
	c.note(Harmless, name, "the same here")
	c.note(Harmless, jinja, "is not used there")
}
