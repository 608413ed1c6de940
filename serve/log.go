package serve

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// record is what is logged of a request.
type record struct {
	http.ResponseWriter
	status   int
	key      string // its name
	detail   string // what a [Backend] says of it
	choices  []*choice
	settings *settings // of the choices
}

// WriteHeader implements http.ResponseWriter.
func (r *record) WriteHeader(status int) {
	r.status = status
	r.ResponseWriter.WriteHeader(status)
}

// Unwrap lets http.ResponseController flush what is streamed.
func (r *record) Unwrap() http.ResponseWriter { return r.ResponseWriter }

type recordKey struct{}

// recordOf is the record of a request. Without a log and traces it is one that nobody reads.
func recordOf(ctx context.Context) *record {
	if r, ok := ctx.Value(recordKey{}).(*record); ok {
		return r
	}
	return &record{}
}

// polled are the paths that machines ask for.
var polled = []string{pathHealth, pathLiveness, pathReadiness, pathMetrics}

// statusLeft is logged where the client has left before it was answered, as nginx has it.
const statusLeft = 499

// observed answers a request, and then reports it to the log and as a span.
func (s *Server) observed(w http.ResponseWriter, r *http.Request) {
	began := time.Now()
	rec := &record{ResponseWriter: w}
	r = r.WithContext(context.WithValue(r.Context(), recordKey{}, rec))
	s.mux.ServeHTTP(rec, r)
	switch {
	case rec.status == 0 && r.Context().Err() != nil:
		rec.status = statusLeft
	case rec.status == 0: // a stream
		rec.status = http.StatusOK
	}
	if slices.Contains(polled, r.URL.Path) && rec.status == http.StatusOK {
		return // asked every few seconds
	}
	s.trace(r, rec, began)
	if s.Log != nil {
		s.log(r, rec, began)
	}
}

func (s *Server) log(r *http.Request, rec *record, began time.Time) {
	line := fmt.Sprintf("%s %s %.100s %d", began.Format(time.DateTime), r.Method, r.URL.EscapedPath(), rec.status)
	if rec.choices != nil {
		u := usageOf(rec.choices)
		line += fmt.Sprintf(" %d+%d tokens", u.Prompt, u.Completion)
	}
	line += fmt.Sprintf(" %.2f s", time.Since(began).Seconds())
	if rec.detail != "" {
		line += ", " + rec.detail
	}
	if rec.key != "" {
		line += ", key " + rec.key
	}
	if keys := rec.Header().Get(ignoredHeader); keys != "" {
		line += ", ignored: " + keys
	}
	s.logging.Lock()
	defer s.logging.Unlock()
	_, _ = fmt.Fprintln(s.Log, line) // a full disk ends no answer
}

// ignoredHeader names the keys of a request that change nothing here. They are not refused, because frameworks send some unasked.
const ignoredHeader = "X-Skein-Ignored"

const ignoredMax = 8

// ignored are the keys of a request's body that v has no field for, sorted and fit for a header.
func ignored(body []byte, v any) string {
	var sent map[string]jsonSize
	if json.Unmarshal(body, &sent) != nil {
		return ""
	}
	for _, f := range reflect.VisibleFields(reflect.TypeOf(v).Elem()) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		for key := range sent {
			if name != "" && strings.EqualFold(key, name) { // as json.Unmarshal finds them
				delete(sent, key)
			}
		}
	}
	var keys []string
	for key := range sent {
		quoted := strconv.QuoteToASCII(key)
		keys = append(keys, fmt.Sprintf("%.40s", quoted[1:len(quoted)-1]))
	}
	slices.Sort(keys)
	if more := len(keys) - ignoredMax; more > 0 {
		keys = append(keys[:ignoredMax], fmt.Sprintf("%d more", more))
	}
	return strings.Join(keys, ", ")
}
