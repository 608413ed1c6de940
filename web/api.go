package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"hash/fnv"
	"io"
	"mime"
	"net/http"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skein-ml/skein/client"
)

// api answers the scripts of the page, in JSON.
type api struct{ Config }

// Limits of a request.
const (
	answerMax = 15 * time.Second
	bodyMax   = 4 << 10
	linesMax  = 1000 // of a job, the newest
)

// errNoAction is the error of an action that the source does not have.
var errNoAction = errors.New("there is no such action here")

func (a api) jobs(w http.ResponseWriter, r *http.Request) {
	a.answer(w, r, func(ctx context.Context) (any, error) {
		o, err := a.Source.Overview(ctx)
		return struct {
			Overview
			Build string `json:"build"`
		}{o, a.Build}, err
	})
}

func (a api) job(w http.ResponseWriter, r *http.Request) {
	a.answer(w, r, func(ctx context.Context) (any, error) {
		job, err := a.Source.Job(ctx, r.PathValue("id"))
		if err != nil {
			return nil, err
		}
		history, err := a.Source.History(ctx, job.ID)
		if answered, ok := errors.AsType[*client.AnsweredError](err); ok && answered.Code == codes.Unimplemented {
			err = nil // a coordinator of an older release leads; the rest can be shown
		}
		return struct {
			Job     client.Job     `json:"job"`
			History client.History `json:"history"`
			Verdict client.Verdict `json:"verdict"`
		}{job, history, job.Verdict(history)}, err
	})
}

func (a api) lines(w http.ResponseWriter, r *http.Request) {
	a.answer(w, r, func(ctx context.Context) (any, error) {
		lines, err := a.Source.Lines(ctx, r.PathValue("id"))
		return lines[max(0, len(lines)-linesMax):], err
	})
}

// act carries out what a user has asked for.
func (a api) act(w http.ResponseWriter, r *http.Request) {
	var asked struct {
		Workers int32 `json:"workers"`
	}
	if !readRequest(w, r, &asked) {
		return
	}
	a.answer(w, r, func(ctx context.Context) (any, error) {
		return struct{}{}, a.Source.Act(ctx, r.PathValue("id"), r.PathValue("action"), asked.Workers, a.Who(r))
	})
}

// readRequest reads the JSON of a request, or refuses it.
func readRequest(w http.ResponseWriter, r *http.Request, asked any) bool {
	if kind, _, err := mime.ParseMediaType(r.Header.Get("Content-Type")); err != nil || kind != "application/json" {
		fail(w, http.StatusUnsupportedMediaType, "a request is JSON: Content-Type: application/json")
		return false
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, bodyMax))
	if err == nil {
		err = json.Unmarshal(body, asked)
	}
	if err != nil {
		fail(w, http.StatusBadRequest, "the request cannot be read: "+err.Error())
		return false
	}
	return true
}

// answer sends what get returns. A browser that has the same answer already is told so.
func (a api) answer(w http.ResponseWriter, r *http.Request, get func(context.Context) (any, error)) {
	ctx, cancel := context.WithTimeout(r.Context(), answerMax)
	defer cancel()
	v, err := get(ctx)
	if err != nil {
		if ctx.Err() == nil {
			a.Logger.Debug("the page was refused something", "path", r.URL.Path, "err", err)
		}
		fail(w, code(err), err.Error())
		return
	}
	var body bytes.Buffer
	if err := json.NewEncoder(&body).Encode(v); err != nil {
		fail(w, http.StatusInternalServerError, err.Error())
		return
	}
	h := fnv.New64a()
	_, _ = h.Write(body.Bytes()) // a hash takes everything
	w.Header().Set("ETag", `"`+strconv.FormatUint(h.Sum64(), 36)+`"`)
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-cache")
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(body.Bytes()))
}

// code is the status for an error.
func code(err error) int {
	if answered, ok := errors.AsType[*client.AnsweredError](err); ok {
		switch answered.Code {
		case codes.NotFound:
			return http.StatusNotFound
		case codes.PermissionDenied, codes.Unauthenticated:
			return http.StatusForbidden
		}
		return http.StatusConflict
	}
	if _, ok := errors.AsType[*client.RejectedError](err); ok {
		return http.StatusBadRequest
	}
	if _, ok := errors.AsType[*client.NotFoundError](err); ok || errors.Is(err, errNoAction) {
		return http.StatusNotFound
	}
	return http.StatusServiceUnavailable
}

// fail answers with an error, in one line.
func fail(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(struct { // fails only if the client has gone
		Error string `json:"error"`
	}{text})
}
