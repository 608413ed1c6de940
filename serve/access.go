package serve

import (
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/skein-ml/skein/internal/reach"
)

// admit returns the named key of a request, if it has one, and refuses whoever knows no key.
func (s *Server) admit(r *http.Request) (*apiKey, error) {
	if s.Trusted {
		return routedOf(r.Context()).key, nil
	}
	if s.Key == "" && s.keys == nil {
		return routedOf(r.Context()).key, admitLocal(r)
	}
	got, ok := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	if !ok {
		got = r.Header.Get("X-Api-Key") // as Anthropic's clients send it
	}
	if s.Key != "" && subtle.ConstantTimeCompare([]byte(got), []byte(s.Key)) == 1 {
		return nil, nil
	}
	if s.keys != nil {
		if k := s.keys.find(got); k != nil {
			return k, nil
		}
	}
	why := "the key is missing or wrong"
	if query := strings.ToLower(r.URL.RawQuery); got == "" && (strings.Contains(query, "key=") || strings.Contains(query, "token=")) {
		why = "a key in the URL is not taken, because proxies log it"
	}
	return nil, refuse("", why+": send it as Authorization: Bearer KEY").withCode(http.StatusUnauthorized, "invalid_api_key")
}

// admitLocal admits programs of this machine, and no page that a browser has opened from elsewhere: its requests name another
// host or origin.
func admitLocal(r *http.Request) error {
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	if !reach.Loopback(strings.Trim(host, "[]")) {
		return refuse("", fmt.Sprintf("the request is for the host %.100q: without a key only this machine is answered", r.Host)).withCode(http.StatusForbidden, "other_host")
	}
	if origin := r.Header.Get("Origin"); origin != "" {
		if u, err := url.Parse(origin); err != nil || !reach.Loopback(u.Hostname()) {
			return refuse("", "a page from elsewhere may not ask without a key").withCode(http.StatusForbidden, "other_origin")
		}
	}
	return nil
}
