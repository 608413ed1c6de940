package console

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// Of is an event of one of several adapters that are trained together, or of a trial of a sweep.
type Of struct {
	Adapter string
	Trial   bool // Adapter names a trial
	Event
}

// Line implements Event.
func (e Of) Line() string { return e.Adapter + ": " + e.Event.Line() }

// MarshalJSON implements json.Marshaler: the fields of the event, and the name of the adapter.
func (e Of) MarshalJSON() ([]byte, error) {
	fields, err := json.Marshal(e.Event)
	if err != nil {
		return nil, err
	}
	name, err := json.Marshal(e.Adapter)
	if err != nil {
		return nil, err
	}
	own := fmt.Appendf(nil, `{"adapter":%s`, name)
	if e.Trial {
		own = fmt.Appendf(nil, `{"trial":%s`, name)
	}
	if len(fields) > 2 {
		own = append(own, ',')
	}
	return append(own, fields[1:]...), nil
}

// Forget takes an adapter or a trial that has stopped out of the line of steps.
func (p *Printer) Forget(of string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.adapters = slices.DeleteFunc(p.adapters, func(s string) bool { return strings.HasPrefix(s, of+" ") })
}

// drawAdapters overwrites the last line with the newest steps of all adapters.
func (p *Printer) drawAdapters(of string, e Step) {
	text := fmt.Sprintf("%s %d/%d %.3f", of, e.Step, e.Steps, e.Loss)
	at := slices.IndexFunc(p.adapters, func(s string) bool { return strings.HasPrefix(s, of+" ") })
	switch {
	case at < 0:
		p.adapters = append(p.adapters, text)
	case e.Step == e.Steps: // the next steps are those of the others
		p.adapters = slices.Delete(p.adapters, at, at+1)
	default:
		p.adapters[at] = text
	}
	line := []rune("step  " + strings.Join(p.adapters, " · "))
	if columns := p.width(); columns > 0 && len(line) >= columns {
		line = append(line[:columns-2], '…')
	}
	p.passing, p.drawn = false, string(line)
	p.write([]byte("\r\x1b[K" + string(line)))
}
