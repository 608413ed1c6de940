package console

import (
	"encoding/json"
	"reflect"
)

// known maps the names of events to their types, for reading.
var known = map[string]reflect.Type{}

func init() {
	for _, e := range []Event{Note{}, Prepared{}, Started{}, Step{}, Evaluated{}, Answered{}, Sampled{}, Published{}, Done{}, Working{}} {
		known[e.Name()] = reflect.TypeOf(e)
	}
}

// Marshal writes an event as JSON, which another process reads with [Unmarshal]. The event's name is sent
// separately. If JSON cannot represent the event, for example because its loss is NaN, only its line is sent.
func Marshal(e Event) []byte {
	if b, err := json.Marshal(e); err == nil {
		return b
	}
	b, err := json.Marshal(plain{Text: e.Line()})
	if err != nil {
		panic("console: a string has no JSON: " + err.Error())
	}
	return b
}

// Unmarshal reads an event. If this version does not know the event or cannot read it, the result still has a line
// and JSON.
func Unmarshal(name string, b []byte) Event {
	var p plain
	if t := known[name]; t != nil && (json.Unmarshal(b, &p) != nil || p.Text == "" || t == reflect.TypeFor[Note]()) {
		v := reflect.New(t)
		if err := json.Unmarshal(b, v.Interface()); err == nil {
			return v.Elem().Interface().(Event)
		}
	}
	return foreign{name: name, json: b, text: p.Text}
}

// plain is an event of which only the line was sent.
type plain struct {
	Text string `json:"text"`
}

// foreign is an event that only another version knows.
type foreign struct {
	name string
	json []byte
	text string
}

// Name implements Event.
func (e foreign) Name() string { return oneLine(e.name) }

// Line implements Event.
func (e foreign) Line() string {
	if e.text != "" {
		return oneLine(e.text)
	}
	return oneLine(string(e.json))
}

// MarshalJSON implements json.Marshaler. Printers write the event's name before the fields of an object, so a value
// of another type becomes a field of an object.
func (e foreign) MarshalJSON() ([]byte, error) {
	var fields map[string]any
	if json.Unmarshal(e.json, &fields) == nil && fields != nil {
		return e.json, nil
	}
	return json.Marshal(plain{Text: e.Line()})
}
