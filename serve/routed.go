package serve

import (
	"context"
	"net/http"
	"strconv"
)

// What a router and a replica tell each other beside a request and its answer.
const (
	// ModelHeader names the version that is to answer, whatever the body names. The router's answer has it too.
	ModelHeader = "Skein-Model"
	// KeyHeader has the name of the caller's API key, by which prefix caches and response items are kept apart.
	KeyHeader = "Skein-Key"
	// TokensTrailer follows an answer, with the number of tokens of its prompts and choices.
	TokensTrailer = "Skein-Tokens"
)

// routed is what a router has said of a request.
type routed struct {
	version string
	key     *apiKey // has a name, and no limits
}

type routedKey struct{}

// routedOf is zero for a request that no router has sent.
func routedOf(ctx context.Context) routed {
	r, _ := ctx.Value(routedKey{}).(routed)
	return r
}

// ServeHTTP implements http.Handler. Only replicas heed a router's headers: they have no keys of their own to get around.
func (r *modelReplica) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	said := routed{version: req.Header.Get(ModelHeader)}
	if said.version == "" {
		r.Server.ServeHTTP(w, req)
		return
	}
	if name := req.Header.Get(KeyHeader); name != "" {
		said.key = &apiKey{Name: name, used: &allowance{}}
	}
	rec := &record{}
	w.Header().Set("Trailer", TokensTrailer)
	r.Server.ServeHTTP(w, req.WithContext(context.WithValue(context.WithValue(req.Context(), routedKey{}, said), recordKey{}, rec)))
	w.Header().Set(TokensTrailer, strconv.Itoa(usageOf(rec.choices).Total))
}
