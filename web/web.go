// Package web is the page on which people see whether their jobs learn, and from which they may pause, scale and
// cancel them. It is a handler of HTTP: coordinators serve it at their own address, `skein page` on the machine of a
// user, and `skein train --monitor` for the job of one process. What it shows comes from a [Source].
//
// The page asks again every few seconds and nobody keeps anything for it, so a browser that is slow or gone costs
// training nothing. Texts of users are only ever written as text: the policy that is sent with the page lets a browser
// run no other scripts than these files.
package web

import (
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed assets
var embedded embed.FS

// Config describes the page.
type Config struct {
	Source Source
	Build  string // version of this program
	// Host is a name by which the page is reached beside the address of this machine; "": none.
	Host string
	// Who is the name of the user who sends a request, for the events of a job; nil: it is not known.
	Who    func(*http.Request) string
	Logger *slog.Logger // nil: nobody listens
}

// requestsMax is how many requests are answered at the same time.
const requestsMax = 64

// policy lets a browser load nothing but the files of this page, and write no text as markup.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// New returns the handler of the page.
func New(c Config) http.Handler {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Who == nil {
		c.Who = func(*http.Request) string { return "" }
	}
	mux := http.NewServeMux()
	a := api{c}
	mux.HandleFunc("GET /api/jobs", a.jobs)
	mux.HandleFunc("GET /api/jobs/{id}", a.job)
	mux.HandleFunc("GET /api/jobs/{id}/lines", a.lines)
	mux.HandleFunc("GET /api/sweeps/{id}", a.sweep(&reports{}))
	mux.HandleFunc("GET /api/models", a.models)
	mux.HandleFunc("GET /api/models/{name}", a.model)
	mux.HandleFunc("POST /api/models/{name}/{action}", a.actOnModel)
	mux.HandleFunc("POST /api/jobs/{id}/{action}", a.act)
	return served(c.Host, "index.html", mux)
}

// Page is another page with the looks of this one: first is its file among the assets, and api answers its scripts
// under /api/.
func Page(first string, api http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/api/", api)
	return served("", first, mux)
}

// Shared is a Page that answers under any name of its machine. It belongs behind a key: a browser keeps that for the name
// in the link, so another site that has its own name lead here does not get it.
func Shared(first string, api http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/api/", api)
	return served(anyHost, first, mux)
}

// anyHost as the name of a page stands for all names.
const anyHost = "*"

// served adds the files of the page to what answers its scripts.
func served(host, first string, mux *http.ServeMux) http.Handler {
	all := files()
	all["/{$}"] = all["/assets/"+first]
	for name, f := range all {
		mux.HandleFunc("GET "+name, f.serve)
	}
	// A request that changes something must come from this very page, not from another that the same browser shows.
	return guard(host, http.NewCrossOriginProtection().Handler(mux))
}

// guard answers only requests that name this machine, refuses more than can be answered, and adds what a browser has to
// know of every answer.
func guard(host string, next http.Handler) http.Handler {
	room := make(chan struct{}, requestsMax)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cross-Origin-Opener-Policy", "same-origin")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		if r.TLS == nil && host != anyHost && !named(r.Host, host) {
			fail(w, http.StatusForbidden, fmt.Sprintf("this page is not at %q; open it by the address of its machine, such as http://127.0.0.1:7401", r.Host))
			return
		}
		select {
		case room <- struct{}{}:
			defer func() { <-room }()
			next.ServeHTTP(w, r)
		default:
			fail(w, http.StatusServiceUnavailable, "too many requests at the same time; the page asks again")
		}
	})
}

// named tells whether a request without TLS was sent to this machine by a name that nobody else can give it: another
// site may have its own name lead here, and would then be taken for this page.
func named(sent, own string) bool {
	name := sent
	if host, _, err := net.SplitHostPort(sent); err == nil {
		name = host
	}
	name = strings.ToLower(strings.Trim(name, "[]"))
	return name == "localhost" || net.ParseIP(name) != nil || own != "" && name == strings.ToLower(own)
}

// file is one file of the page.
type file struct {
	name, kind, tag string
	body            []byte
}

var kinds = map[string]string{
	".html": "text/html; charset=utf-8", ".css": "text/css; charset=utf-8", ".js": "text/javascript; charset=utf-8", ".svg": "image/svg+xml", "": "text/plain; charset=utf-8",
}

// files are the files of the page by their paths.
func files() map[string]file {
	all := map[string]file{}
	err := fs.WalkDir(embedded, "assets", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		body, err := embedded.ReadFile(name)
		sum := sha256.Sum256(body)
		f := file{name: name, kind: kinds[path.Ext(name)], tag: `"` + hex.EncodeToString(sum[:8]) + `"`, body: body}
		all["/"+name] = f
		return err
	})
	if err != nil { // not here: the files are part of the program
		panic(err)
	}
	return all
}

func (f file) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", f.kind)
	w.Header().Set("Cache-Control", "no-cache") // it is asked whether the file has changed
	w.Header().Set("ETag", f.tag)
	http.ServeContent(w, r, f.name, time.Time{}, strings.NewReader(string(f.body)))
}
