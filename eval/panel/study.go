// Package panel lets people judge the answers of two models, pair by pair and without knowing which is whose. A verdict is on disk
// before its judge sees the next pair. docs/formats/verdicts.md describes the files.
package panel

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/skein-ml/skein/internal/vfs"
)

// The files of a study's folder.
const (
	studyName       = "study.json"
	verdictsName    = "verdicts.jsonl"
	PreferencesName = "preferences.jsonl"
)

// Limits of a study.
const (
	PairsMax      = 5000
	judgesMax     = 100
	nameMax       = 64   // characters
	commentMax    = 2000 // characters
	studyBytesMax = 1 << 30
	logBytesMax   = 256 << 20
)

const (
	studyFormat   = "skein study"
	formatVersion = 1
)

// Study is what is judged. It is written once.
type Study struct {
	Format  string `json:"format"`
	Version int    `json:"version"`

	Models [2]string `json:"models"`
	Data   []string  `json:"data"`
	Seed   string    `json:"seed"` // decides order and sides; judges never get it
	Pairs  []Pair    `json:"pairs"`
}

// Pair is a question with the answers of both models.
type Pair struct {
	Origin  string          `json:"origin"` // the row, see data.Origin
	Prompt  json.RawMessage `json:"prompt"` // a text, or a list of messages
	Tools   json.RawMessage `json:"tools,omitempty"`
	Space   string          `json:"space,omitempty"` // with which a completion of the prompt begins
	Answers [2]string       `json:"answers"`
	Want    [2]string       `json:"want"` // the reference, as each model was trained to write it; "": there is none
}

// same tells whether there is nothing to judge.
func (p Pair) same() bool { return p.Answers[0] == p.Answers[1] }

// question is the prompt as one text: of a chat, all that was said before the answer, with or without the system message.
func (p Pair) question(system bool) string {
	var text string
	var turns []struct{ Role, Content string }
	if json.Unmarshal(p.Prompt, &text) == nil || json.Unmarshal(p.Prompt, &turns) != nil {
		return text
	}
	if !system && len(turns) > 1 && turns[0].Role == "system" {
		turns = turns[1:]
	}
	if len(turns) == 1 {
		return turns[0].Content
	}
	var said []string
	for _, t := range turns {
		said = append(said, t.Role+": "+t.Content)
	}
	return strings.Join(said, "\n\n")
}

// Differing is the number of pairs whose answers differ. Only those are judged.
func (s *Study) Differing() (n int) {
	for _, p := range s.Pairs {
		if !p.same() {
			n++
		}
	}
	return n
}

// WriteStudy puts a new study into a folder.
func WriteStudy(fsys vfs.FS, dir string, s Study) error {
	s.Format, s.Version = studyFormat, formatVersion
	text, err := encode(s)
	if err != nil {
		return err
	}
	if err := fsys.MkdirAll(dir); err != nil {
		return err
	}
	// The lock keeps a second process, which has asked the models at the same time, from replacing a study that is being judged.
	l, err := openLog(fsys, filepath.Join(dir, verdictsName))
	if err != nil {
		return err
	}
	defer l.file.Close()
	if info, err := l.file.Stat(); err != nil || info.Size() > 0 {
		return fmt.Errorf("%s has verdicts on other answers; name a new folder with --to", dir)
	}
	return vfs.AdviseOnSpace(vfs.ReplaceFile(fsys, filepath.Join(dir, studyName), text))
}

// ReadStudy reads the study in a folder. The error is fs.ErrNotExist if there is none.
func ReadStudy(fsys vfs.FS, dir string) (s Study, err error) {
	path := filepath.Join(dir, studyName)
	text, err := vfs.ReadFile(fsys, path, studyBytesMax)
	if err != nil {
		return s, err
	}
	err = json.Unmarshal(text, &s)
	if s.Format == studyFormat && s.Version > formatVersion {
		return s, fmt.Errorf("%s was written by a newer release of Skein; upgrade", path)
	}
	if err != nil || s.Format != studyFormat || len(s.Pairs) == 0 || len(s.Pairs) > PairsMax {
		return s, fmt.Errorf("%s is damaged; restore it, or name a new folder with --to", path)
	}
	return s, nil
}

// encode writes a value as one line of JSON.
func encode(v any) ([]byte, error) {
	var b strings.Builder
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return []byte(b.String()), err
}
