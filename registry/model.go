// Package registry describes models and their versions: where the files are, what they were trained from, how they scored,
// and which version is in use. The coordinators' log holds these values, and [Gate] decides about a promotion. There is no
// I/O here.
package registry

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// Limits on a model.
const (
	VersionsMax    = 200 // of a model
	EvaluationsMax = 16  // of a version
	QuestionsMax   = 5000
	FilesMax       = 1000
	HistoryMax     = 256 // the newest changes are kept
	specBytesMax   = 1 << 20
	textBytesMax   = 4096
)

// Model is a name with numbered versions. Values in the log's state are read only.
type Model struct {
	Name string `json:"name"`
	// Revision is the log's index of the last change of InUse. A promotion names the revision that it was decided on.
	Revision uint64    `json:"revision"`
	InUse    int       `json:"inUse"`              // 0: none
	Previous int       `json:"previous,omitempty"` // in use just before; replicas keep it loaded
	Earlier  []int     `json:"earlier,omitempty"`  // where rollbacks lead, the next one last
	Last     int       `json:"last"`               // the highest number so far; none is used twice
	Versions []Version `json:"versions"`           // ascending
	History  []Change  `json:"history,omitempty"`  // oldest first
	Canary   *Canary   `json:"canary,omitempty"`   // the newest one, which may be over
}

// Version is a folder or a GGUF file that does not change.
type Version struct {
	Number      int          `json:"number"`
	Request     string       `json:"request"` // id of the request that added it
	Path        string       `json:"path"`
	Base        string       `json:"base,omitempty"` // of an adapter
	Hash        string       `json:"hash"`           // of the list of files
	Files       []File       `json:"files,omitempty"`
	Added       time.Time    `json:"added"`
	By          string       `json:"by,omitempty"`
	Note        string       `json:"note,omitempty"`
	MLflow      string       `json:"mlflow,omitempty"`   // as output.mlflow of a job file
	Training    *Training    `json:"training,omitempty"` // nil: no job is known
	Evaluations []Evaluation `json:"evaluations,omitempty"`
}

// File is one file of a version.
type File struct {
	Name   string `json:"name"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// Training is what the lineage of a job says about a version.
type Training struct {
	Job       string `json:"job"`
	Store     string `json:"store"`
	Folder    string `json:"folder,omitempty"` // from which the job's relative paths start
	Program   string `json:"program"`
	Model     string `json:"model"` // name of the base model
	ModelHash string `json:"modelHash"`
	DataHash  string `json:"dataHash"`
	Step      int64  `json:"step"`    // that was exported
	Weights   string `json:"weights"` // hash of the master weights at Step
	// Chain is the lineage's hash over spec, data and all published weights up to Step.
	Chain string   `json:"chain"`
	Spec  string   `json:"spec,omitempty"` // the resolved job, canonical JSON
	Loss  *float64 `json:"loss,omitempty"` // held-out, at Step
}

// The kinds of [Change].
const (
	Promoted   = "promoted"
	RolledBack = "rolled back"
)

// Change is a change of the version in use.
type Change struct {
	Request string    `json:"request"`
	Kind    string    `json:"kind"`
	From    int       `json:"from"`
	To      int       `json:"to"`
	At      time.Time `json:"at"`
	By      string    `json:"by,omitempty"`
	Why     string    `json:"why,omitempty"`
	Gate    string    `json:"gate,omitempty"`   // what the gate said
	Anyway  bool      `json:"anyway,omitempty"` // the gate had refused
}

// Gated is what the gate said, and whether that was overruled.
func (c Change) Gated() string {
	if c.Anyway {
		return "against the gate: " + c.Gate
	}
	return c.Gate
}

// Version finds a version; nil if there is no such one.
func (m *Model) Version(number int) *Version {
	if i := slices.IndexFunc(m.Versions, func(v Version) bool { return v.Number == number }); i >= 0 {
		return &m.Versions[i]
	}
	return nil
}

// Title is the name of a version: support@7.
func (m *Model) Title(number int) string { return m.Name + "@" + strconv.Itoa(number) }

// RollbackTarget is the version that a rollback leads to; 0: there is none.
func (m *Model) RollbackTarget() int {
	if len(m.Earlier) == 0 {
		return 0
	}
	return m.Earlier[len(m.Earlier)-1]
}

// Summary is a copy without files, job files and the scores of single questions, except for those of one version.
func (m *Model) Summary(except int) *Model {
	out := *m
	out.Versions = slices.Clone(m.Versions)
	for i := range out.Versions {
		v := &out.Versions[i]
		if v.Number == except {
			continue
		}
		v.Files, v.Evaluations = nil, slices.Clone(v.Evaluations)
		for k := range v.Evaluations {
			v.Evaluations[k].Scores = nil
		}
		if v.Training != nil {
			t := *v.Training
			t.Spec, v.Training = "", &t
		}
	}
	return &out
}

var namePattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$`)

// CheckName refuses what cannot name a model.
func CheckName(name string) error {
	if !namePattern.MatchString(name) {
		return fmt.Errorf("%.100q cannot name a model; use up to 63 letters, digits, dashes, dots and underscores, and begin with a letter or digit", name)
	}
	return nil
}

// Parse reads NAME or NAME@NUMBER. The number is 0 if there is none.
func Parse(title string) (name string, number int, err error) {
	name, digits, numbered := strings.Cut(title, "@")
	if err := CheckName(name); err != nil || !numbered {
		return name, 0, err
	}
	n, err := strconv.ParseUint(digits, 10, 31)
	if err != nil || n == 0 {
		return name, 0, fmt.Errorf("%.100q names no version; write one as %s@7", title, name)
	}
	return name, int(n), nil
}

// CheckText refuses texts that are not one bounded line, because they are printed to terminals.
func CheckText(texts ...string) error {
	for _, text := range texts {
		if len(text) > textBytesMax || strings.ContainsFunc(text, unicode.IsControl) {
			return fmt.Errorf("%.60q is not one line of at most %d bytes without control characters", text, textBytesMax)
		}
	}
	return nil
}

// Validate refuses a version that the log cannot hold.
func (v *Version) Validate() error {
	switch {
	case v.Request == "" || v.Path == "":
		return errors.New("a version needs a path and the id of its request")
	case len(v.Files) == 0 || len(v.Files) > FilesMax:
		return fmt.Errorf("a version has 1 to %d files, and this one %d", FilesMax, len(v.Files))
	case len(v.Evaluations) > EvaluationsMax:
		return fmt.Errorf("a version has at most %d evaluations", EvaluationsMax)
	}
	texts := []string{v.Request, v.Path, v.Base, v.Hash, v.By, v.Note, v.MLflow}
	for _, f := range v.Files {
		texts = append(texts, f.Name, f.SHA256)
	}
	if t := v.Training; t != nil {
		if len(t.Spec) > specBytesMax {
			return fmt.Errorf("the job has %d bytes; at most %d are kept", len(t.Spec), specBytesMax)
		}
		texts = append(texts, t.Job, t.Store, t.Folder, t.Program, t.Model, t.ModelHash, t.DataHash, t.Weights, t.Chain)
	}
	for _, e := range v.Evaluations {
		if err := e.Validate(); err != nil {
			return err
		}
	}
	return CheckText(texts...)
}

// Size estimates the bytes that a version takes in the log's state.
func (v *Version) Size() int {
	n := 512 + len(v.Path) + len(v.Base) + len(v.Note)
	for _, f := range v.Files {
		n += 48 + len(f.Name) + len(f.SHA256)
	}
	if v.Training != nil {
		n += 512 + len(v.Training.Spec)
	}
	for _, e := range v.Evaluations {
		n += e.Size()
	}
	return n
}
