package serve

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/serve/finetuning"
)

// problem is an error as OpenAI's clients read it.
type problem struct {
	status  int
	retry   time.Duration // after which to try again; 0: the usual time
	Message string        `json:"message"`
	Type    string        `json:"type"`
	Param   *string       `json:"param"`
	Code    *string       `json:"code"`
}

func (p *problem) Error() string { return p.Message }

// refuse is the answer to a request with a bad value.
func refuse(param, message string) *problem {
	p := &problem{status: http.StatusBadRequest, Message: message, Type: "invalid_request_error"}
	if param != "" {
		p.Param = &param
	}
	return p
}

// withCode sets the code by which programs tell errors apart.
func (p *problem) withCode(status int, code string) *problem {
	p.status, p.Code = status, &code
	return p
}

// problemOf turns any error into one for clients.
func problemOf(err error) *problem {
	switch err := err.(type) { //nolint:errorlint // problems are never wrapped
	case *problem:
		return err
	case *finetuning.Error:
		return &problem{status: err.Status, Message: err.Message, Type: "invalid_request_error", Param: err.Param, Code: &err.Code}
	default:
		return &problem{status: http.StatusInternalServerError, Message: err.Error(), Type: "server_error"}
	}
}

// renamed is an error about a chat, with the names that another API has for its keys.
func renamed(err error, names map[string]string) error {
	p := problemOf(err)
	if p.Param != nil && names[*p.Param] != "" {
		p.Message = strings.Replace(p.Message, *p.Param+" ", names[*p.Param]+" ", 1)
		p.Param = new(names[*p.Param])
	}
	return p
}

// write answers a request with an error, in the format of its API.
func (p *problem) write(w http.ResponseWriter, r *http.Request) {
	if p.status == http.StatusTooManyRequests || p.status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", strconv.Itoa(int(cmp.Or(p.retry, 2*time.Second)/time.Second)))
	}
	if strings.HasPrefix(r.URL.Path, pathMessages) {
		writeJSON(w, p.status, p.anthropic())
		return
	}
	writeJSON(w, p.status, map[string]*problem{"error": p})
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(v) // fails only if the client has gone
}
