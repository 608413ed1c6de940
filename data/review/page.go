package review

import (
	"encoding/json"
	"fmt"
	"io"
	"mime"
	"net/http"
	"strconv"
)

// requestMax is the longest request: a row with all its texts.
const requestMax = 32 << 20

// Handler answers the page of a review, in JSON. end is called when the person has finished.
//
//	GET  /api/review        Counts
//	GET  /api/review/{at}   Row
//	GET  /api/mistakes      [Listed]
//	POST /api/review/{at}   {"choice":"edit","texts":[null,"Blue."]} → Counts
//	POST /api/review/end    → Counts
func (s *Session) Handler(end func()) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/review", func(w http.ResponseWriter, _ *http.Request) { reply(w, s.Counts(), nil) })
	mux.HandleFunc("GET /api/mistakes", func(w http.ResponseWriter, _ *http.Request) { reply(w, s.Mistakes(), nil) })
	mux.HandleFunc("GET /api/review/{at}", func(w http.ResponseWriter, r *http.Request) {
		at, err := strconv.Atoi(r.PathValue("at"))
		if err != nil {
			reply(w, nil, fmt.Errorf("%q is no row", r.PathValue("at")))
			return
		}
		row, err := s.Row(at)
		reply(w, row, err)
	})
	mux.HandleFunc("POST /api/review/end", func(w http.ResponseWriter, _ *http.Request) {
		reply(w, s.Counts(), nil)
		end()
	})
	mux.HandleFunc("POST /api/review/{at}", func(w http.ResponseWriter, r *http.Request) {
		err := s.asked(w, r)
		reply(w, s.Counts(), err)
	})
	return mux
}

func (s *Session) asked(w http.ResponseWriter, r *http.Request) error {
	var asked struct {
		Choice Choice    `json:"choice"`
		Texts  []*string `json:"texts"`
	}
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		return fmt.Errorf("a request is JSON: Content-Type: application/json")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, requestMax))
	if err == nil {
		err = json.Unmarshal(body, &asked)
	}
	if err != nil {
		return fmt.Errorf("the request can not be read: %w", err)
	}
	at, err := strconv.Atoi(r.PathValue("at"))
	if err != nil {
		return fmt.Errorf("%q is no row", r.PathValue("at"))
	}
	return s.Decide(at, asked.Choice, asked.Texts)
}

// reply sends a value, or why there is none.
func reply(w http.ResponseWriter, v any, err error) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	if err != nil {
		w.WriteHeader(http.StatusBadRequest)
		v = struct {
			Error string `json:"error"`
		}{err.Error()}
	}
	_ = json.NewEncoder(w).Encode(v) // fails only if the browser has gone
}
