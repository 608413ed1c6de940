package panel

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/skein-ml/skein/eval/metric"
	"github.com/skein-ml/skein/internal/vfs"
)

// Config says which study is opened.
type Config struct {
	FS        vfs.FS
	Dir       string
	Metrics   []metric.Metric // beside the judges; none: one that fits the references
	Criterion string          // what judges are asked
	ReadOnly  bool            // the verdicts so far are read, while another process may add more
	Now       func() time.Time
}

// Panel is a study with its verdicts. Its methods may be called from any goroutine.
type Panel struct {
	Study
	cfg     Config
	metrics []Score

	mu      sync.Mutex
	log     *log // nil: read-only
	judges  []*member
	unsaved bool // there are verdicts that the file of preferences lacks
}

// member is a judge with the last verdict on each pair.
type member struct {
	name     string
	model    bool
	verdicts map[int]Verdict
}

// Open reads a study and its verdicts. Close it when done.
func Open(c Config) (_ *Panel, err error) {
	p := &Panel{cfg: c, unsaved: true}
	if p.Study, err = ReadStudy(c.FS, c.Dir); err != nil {
		return nil, err
	}
	if p.metrics, err = p.scoreMetrics(); err != nil {
		return nil, err
	}
	name := filepath.Join(c.Dir, verdictsName)
	if c.ReadOnly {
		f, err := c.FS.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			return p, nil
		} else if err != nil {
			return nil, err
		}
		defer f.Close()
		if _, err := readVerdicts(f, len(p.Pairs), p.note); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		return p, nil
	}
	if p.log, err = openLog(c.FS, name); err != nil {
		return nil, err
	}
	if p.log.end, err = readVerdicts(p.log.file, len(p.Pairs), p.note); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", name, err), p.log.file.Close())
	}
	return p, nil
}

// Close ends the panel. The verdicts are on disk already.
func (p *Panel) Close() error {
	if p.log == nil {
		return nil
	}
	return p.log.file.Close()
}

// plainName is how the names of judges are compared.
func plainName(name string) string { return strings.ToLower(strings.Join(strings.Fields(name), " ")) }

// member finds a judge; nil if there is no verdict under that name.
func (p *Panel) member(name string, model bool) *member {
	for _, m := range p.judges {
		if m.model == model && plainName(m.name) == plainName(name) {
			return m
		}
	}
	return nil
}

func (p *Panel) note(v Verdict) {
	m := p.member(v.Judge, v.Model)
	if m == nil {
		m = &member{name: v.Judge, model: v.Model, verdicts: map[int]Verdict{}}
		p.judges = append(p.judges, m)
	}
	m.verdicts[v.Pair], p.unsaved = v, true
}

// record makes verdicts durable, and then counts them.
func (p *Panel) record(verdicts ...Verdict) error {
	if p.log == nil {
		return errors.New("the study is open for reading only")
	}
	if err := p.log.add(verdicts...); err != nil {
		return fmt.Errorf("the verdict is not saved: %w", err)
	}
	for _, v := range verdicts {
		p.note(v)
	}
	return nil
}

// draw is the random number of a judge and a pair. It follows from the seed, so a judge who comes back finds the same order.
func (p *Panel) draw(judge string, pair int) [sha256.Size]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%s\x00%s\x00%d", p.Seed, plainName(judge), pair))
}

// firstShown is the model whose answer a judge sees first in a pair: 0 or 1.
func (p *Panel) firstShown(judge string, pair int) int {
	return int(p.draw(judge, pair)[sha256.Size-1] & 1)
}

// order is the pairs with differing answers, as a judge gets them.
func (p *Panel) order(judge string) (pairs []int) {
	draws := make([][sha256.Size]byte, len(p.Pairs))
	for i, pair := range p.Pairs {
		if !pair.same() {
			pairs, draws[i] = append(pairs, i), p.draw(judge, i)
		}
	}
	slices.SortFunc(pairs, func(i, j int) int { return bytes.Compare(draws[i][:], draws[j][:]) })
	return pairs
}

// The choices of a judge who prefers an answer, by its place on the page.
const (
	first  Choice = "first"
	second Choice = "second"
)

// Ballot is a pair as a judge sees it. Nothing in it tells which model has said what.
type Ballot struct {
	At        int             `json:"at"`   // its place in the judge's order, from 0; Of: all are judged
	Of        int             `json:"of"`   // pairs to judge
	Done      int             `json:"done"` // of those, by this judge
	Criterion string          `json:"criterion"`
	Prompt    json.RawMessage `json:"prompt,omitempty"`
	Want      string          `json:"want,omitempty"`
	Answers   [2]string       `json:"answers"`
	Choice    Choice          `json:"choice,omitempty"` // first, second, Tie or BothBad
	Comment   string          `json:"comment,omitempty"`
}

func checkName(judge string) error {
	if plainName(judge) == "" || utf8.RuneCountInString(judge) > nameMax || strings.ContainsFunc(judge, unicode.IsControl) {
		return fmt.Errorf("give a name of 1 to %d characters", nameMax)
	}
	return nil
}

// Ballot is the pair at a place of a judge's order; with a negative place, the first that the judge has not judged.
func (p *Panel) Ballot(judge string, at int) (Ballot, error) {
	if err := checkName(judge); err != nil {
		return Ballot{}, err
	}
	order := p.order(judge)
	p.mu.Lock()
	defer p.mu.Unlock()
	var verdicts map[int]Verdict
	if m := p.member(judge, false); m != nil {
		verdicts = m.verdicts
	}
	if at < 0 {
		at = slices.IndexFunc(order, func(pair int) bool { return verdicts[pair].Choice == "" })
	}
	b := Ballot{At: len(order), Of: len(order), Done: len(verdicts), Criterion: p.cfg.Criterion}
	if at < 0 || at >= len(order) {
		return b, nil
	}
	pair, v, shown := p.Pairs[order[at]], verdicts[order[at]], p.firstShown(judge, order[at])
	b.At, b.Prompt, b.Answers, b.Choice, b.Comment = at, pair.Prompt, [2]string{pair.Answers[shown], pair.Answers[1-shown]}, v.Choice, v.Comment
	if pair.Want[0] == pair.Want[1] { // else its form would tell the model
		b.Want = pair.Want[0]
	}
	if side := slices.Index([]Choice{A, B}, v.Choice); side >= 0 {
		b.Choice = []Choice{first, second}[side^shown]
	}
	return b, nil
}

// Vote keeps a judge's verdict on the pair at a place of the judge's order. The choice is as in [Ballot].
func (p *Panel) Vote(judge string, at int, choice Choice, comment string) error {
	if err := checkName(judge); err != nil {
		return err
	}
	order := p.order(judge)
	if at < 0 || at >= len(order) {
		return fmt.Errorf("there is no pair %d; there are %d", at+1, len(order))
	}
	if n := utf8.RuneCountInString(comment); n > commentMax {
		return fmt.Errorf("the comment has %d characters, and %d are the most", n, commentMax)
	}
	models, shown := []Choice{A, B}, p.firstShown(judge, order[at])
	if place := slices.Index([]Choice{first, second}, choice); place >= 0 {
		choice = models[place^shown]
	} else if choice != Tie && choice != BothBad {
		return fmt.Errorf("%.20q is no verdict; there are first, second, tie and both bad", choice)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.member(judge, false) == nil && len(p.judges) >= judgesMax {
		return fmt.Errorf("the study has %d judges, which is the most", judgesMax)
	}
	return p.record(Verdict{Pair: order[at], Judge: strings.TrimSpace(judge), Choice: choice, First: models[shown], Comment: strings.TrimSpace(comment), Time: p.now()})
}

func (p *Panel) now() time.Time { return p.cfg.Now().UTC().Truncate(time.Second) }
