// Package card writes what accompanies a version: a model card for people, a CycloneDX ML-BOM for programs, and a signature
// over the BOM, which holds the hashes of the card and of the model's files.
package card

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/registry"
)

// The files of a card.
const (
	CardName      = "README.md"
	BOMName       = "bom.cdx.json"
	SignatureName = "bom.cdx.json.sig"
)

// text makes what a user wrote plain text in Markdown.
func text(s string) string {
	var b strings.Builder
	for _, r := range s {
		switch {
		case r < ' ':
			r = ' '
		case strings.ContainsRune("\\`*_[]<>&|!#~$:", r):
			b.WriteByte('\\')
		}
		b.WriteRune(r)
	}
	return b.String()
}

// Markdown is the model card, with the front matter that Hugging Face's hub reads. spec is nil for a version without a job.
func Markdown(m *registry.Model, v *registry.Version, spec *jobspec.Resolved) []byte {
	b := fmt.Appendf(nil, "---\npipeline_tag: text-generation\ntags: [skein]\n---\n\n# %s\n\n", text(m.Title(v.Number)))
	say := func(format string, args ...any) { b = fmt.Appendf(b, format+"\n", args...) }
	if v.Note != "" {
		say("%s\n", text(v.Note))
	}
	say("Registered on %s by %s.", v.Added.Format(time.DateOnly), text(v.By))
	if v.Base != "" {
		say("It is an adapter over %s.", text(filepath.Base(v.Base)))
	}
	say("\n## Training\n")
	if t := v.Training; t == nil || spec == nil {
		say("No job is recorded for this version.")
	} else {
		say("Job %s trained %s for %d steps with Skein %s.", text(t.Job), text(t.Model), t.Step, text(t.Program))
		if t.Loss != nil {
			say("Its held-out loss is %.4f.", *t.Loss)
		}
		say("\n| setting | value |\n|---|---|\n| data.train | %s |", text(dataName(spec)))
		for _, term := range spec.Arithmetic() {
			say("| %s | %s |", text(term.Path), text(term.Value))
		}
		say("| hash of the weights | %s |", text(t.Weights))
	}
	say("\n## Evaluation\n")
	if len(v.Evaluations) == 0 {
		say("None is recorded.")
	} else {
		say("| metric | data | questions | score | 95 %% interval |\n|---|---|---|---|---|")
	}
	for _, e := range v.Evaluations {
		say("| %s | %s | %d | %.1f | %.1f to %.1f |", text(e.Metric), text(e.Data), e.Asked, e.Score, e.Within.Low, e.Within.High)
	}
	heading := "\n## Use\n\n| time | change | by | why | gate |\n|---|---|---|---|---|\n"
	for _, c := range m.History {
		if c.To == v.Number || c.From == v.Number {
			say("%s| %s | %s to version %d | %s | %s | %s |", heading, c.At.Format(time.RFC3339), c.Kind, c.To, text(c.By), text(c.Why), text(c.Gated()))
			heading = ""
		}
	}
	say("\n## Files\n\n| name | bytes | SHA-256 |\n|---|---|---|")
	for _, f := range v.Files {
		say("| %s | %d | %s |", text(f.Name), f.Bytes, text(f.SHA256))
	}
	return b
}

// dataName names the training data without the folders of the machine.
func dataName(spec *jobspec.Resolved) string {
	var names []string
	for _, path := range spec.Job.Data.Train {
		names = append(names, filepath.Base(path))
	}
	return strings.Join(names, ", ")
}

type object = map[string]any

func sha(digest string) []object { return []object{{"alg": "SHA-256", "content": digest}} }

func property(name, value string) object { return object{"name": "skein:" + name, "value": value} }

// BOM is the version's ML-BOM in CycloneDX 1.6. cardSHA256 is the hash of its model card. The same version gives the same bytes.
func BOM(m *registry.Model, v *registry.Version, spec *jobspec.Resolved, cardSHA256 string) ([]byte, error) {
	title := m.Title(v.Number)
	var parts, metrics []object
	for _, f := range v.Files {
		parts = append(parts, object{"type": "file", "name": f.Name, "hashes": sha(f.SHA256)})
	}
	for _, e := range v.Evaluations {
		metrics = append(metrics, object{"type": e.Metric, "slice": e.Data, "value": fmt.Sprintf("%.2f", e.Score),
			"confidenceInterval": object{"lowerBound": fmt.Sprintf("%.2f", e.Within.Low), "upperBound": fmt.Sprintf("%.2f", e.Within.High)}})
	}
	parameters := object{"task": "text-generation"}
	card := object{"modelParameters": parameters}
	if metrics != nil {
		card["quantitativeAnalysis"] = object{"performanceMetrics": metrics}
	}
	model := object{
		"type": "machine-learning-model", "bom-ref": title, "name": m.Name, "version": fmt.Sprint(v.Number), "description": v.Note, "components": parts, "modelCard": card,
		"externalReferences": []object{{"type": "model-card", "url": CardName, "hashes": sha(cardSHA256)}},
	}
	components, needs, properties := []object{}, []string{}, []object{property("files", v.Hash)}
	if t := v.Training; t != nil && spec != nil {
		components, needs = []object{
			{"type": "machine-learning-model", "bom-ref": "base", "name": t.Model, "properties": []object{property("weights", t.ModelHash)}},
			{"type": "data", "bom-ref": "data", "name": dataName(spec), "data": []object{{"type": "dataset"}}, "properties": []object{property("prepared", t.DataHash)}},
		}, []string{"base", "data"}
		parameters["datasets"] = []object{{"ref": "data"}}
		properties = append(properties, property("weights", t.Weights), property("chain", t.Chain), property("step", fmt.Sprint(t.Step)), property("program", t.Program))
		for _, term := range spec.Arithmetic() {
			properties = append(properties, property("job:"+term.Path, term.Value))
		}
	} else if v.Base != "" {
		components, needs = []object{{"type": "machine-learning-model", "bom-ref": "base", "name": filepath.Base(v.Base)}}, []string{"base"}
	}
	model["properties"] = properties
	b, err := json.MarshalIndent(object{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1, "components": components, "dependencies": []object{{"ref": title, "dependsOn": needs}},
		"metadata": object{"timestamp": v.Added.Format(time.RFC3339), "component": model, "tools": object{"components": []object{{"type": "application", "name": "skein"}}}},
	}, "", "  ")
	return append(b, '\n'), err
}
