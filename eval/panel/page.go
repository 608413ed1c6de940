package panel

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
)

// Keys open the page. They are in the links that people are given.
type Keys struct {
	Judge string `json:"judge"` // pairs, without the names of the models
	Owner string `json:"owner"` // the results, too
}

// ResultsPath is the path of the page of results.
const ResultsPath = "/results"

// ownerMark is in the context of a request that has the owner's key.
type ownerMark struct{}

// Locked answers only requests that have a key: in the parameter key of a link, or in the cookie that such a link leaves for the
// page's files and scripts. The link is served without a redirect, because a browser that follows it from a mail or a chat would
// not send a cookie of its own site along. results is the file of the page of results.
func (k Keys) Locked(results string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		owner := opens(w, r, k.Owner)
		if judge := opens(w, r, k.Judge); !owner && (!judge || r.URL.Path == ResultsPath) {
			http.Error(w, "Open the whole link that you were given: it has the key.", http.StatusForbidden)
			return
		}
		r = r.Clone(context.WithValue(r.Context(), ownerMark{}, owner))
		if r.URL.Path == ResultsPath {
			r.URL.Path = results
		}
		next.ServeHTTP(w, r)
	})
}

// opens tells whether a request has a key, and leaves the cookie if its link has it.
func opens(w http.ResponseWriter, r *http.Request, key string) bool {
	same := func(given string) bool {
		return key != "" && subtle.ConstantTimeCompare([]byte(given), []byte(key)) == 1
	}
	name := fmt.Sprintf("skein-%.4x", sha256.Sum256([]byte(key))) // browsers keep one jar for all ports
	if r.Method == http.MethodGet && same(r.URL.Query().Get("key")) {
		http.SetCookie(w, &http.Cookie{Name: name, Value: key, Path: "/", HttpOnly: true, Secure: r.TLS != nil, SameSite: http.SameSiteLaxMode})
		return true
	}
	c, err := r.Cookie(name)
	return err == nil && same(c.Value)
}

// requestMax is the longest request: a verdict with its comment.
const requestMax = 64 << 10

// Handler answers the scripts of the page, in JSON. It belongs behind [Keys.Locked].
//
//	GET  /api/ballot?judge=NAME&at=N   Ballot; without at, the first that is not judged
//	POST /api/ballot                   {"judge":…,"at":N,"choice":"first","comment":…} → the first Ballot that is not judged
//	GET  /api/results                  Results, for the owner
func (p *Panel) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /api/ballot", func(w http.ResponseWriter, r *http.Request) {
		at, err := strconv.Atoi(r.URL.Query().Get("at"))
		if err != nil {
			at = -1
		}
		b, err := p.Ballot(r.URL.Query().Get("judge"), at)
		reply(w, b, err)
	})
	mux.HandleFunc("POST /api/ballot", func(w http.ResponseWriter, r *http.Request) {
		var v struct {
			Judge, Comment string
			At             int
			Choice         Choice
		}
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, requestMax)).Decode(&v); err != nil {
			reply(w, nil, fmt.Errorf("the request cannot be read: %w", err))
			return
		}
		if err := p.Vote(v.Judge, v.At, v.Choice, v.Comment); err != nil {
			reply(w, nil, err)
			return
		}
		b, err := p.Ballot(v.Judge, -1)
		reply(w, b, err)
	})
	mux.HandleFunc("GET /api/results", func(w http.ResponseWriter, r *http.Request) {
		if owner, _ := r.Context().Value(ownerMark{}).(bool); !owner {
			send(w, http.StatusForbidden, fault{"the results have a link of their own"})
			return
		}
		reply(w, p.Results(), nil)
	})
	return mux
}

type fault struct {
	Error string `json:"error"`
}

// reply sends a value, or why there is none.
func reply(w http.ResponseWriter, v any, err error) {
	if err != nil {
		send(w, http.StatusBadRequest, fault{err.Error()})
		return
	}
	send(w, http.StatusOK, v)
}

func send(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // fails only if the browser has gone
}
