package reward

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-ml/skein/eval/judge"
)

// ErrServer marks the error of a server that answers nothing, or refuses all. A job can go on when that is mended.
var ErrServer = errors.New("the job goes on from this step when the server answers")

// Limits of asking servers.
const (
	atOnce        = 8
	tries         = 3
	replyBytesMax = 64 << 20
	// failedRoundsMax is how many times in a row all requests may fail, each by itself, before the server counts as down.
	failedRoundsMax = 3
)

// Remote asks servers, through a journal.
type Remote struct {
	Journal
	Timeout time.Duration // of a request, with its retries
	Key     func(url string) string
	Note    func(format string, args ...any) // is told of requests that have failed

	failedRounds int
}

// request is something that a server is asked.
type request struct {
	what, key string // what: the key of the job file that names the server
	n         int    // numbers in its answer
	ask       func(ctx context.Context) (Numbers, error)

	numbers Numbers
	failure error
}

// refusal is the failure of a server that would fail every request.
type refusal struct{ error }

// all answers requests from the journal, or by asking. The numbers of one that fails by itself are missing, for good. If a
// server is down or refuses, nothing is kept of the failures, and the error says so.
func (r *Remote) all(ctx context.Context, requests []*request) error {
	g, inner := errgroup.WithContext(ctx)
	g.SetLimit(atOnce)
	first, asked := map[string]*request{}, make([]bool, len(requests))
	for i, q := range requests {
		if first[q.key] != nil {
			continue
		}
		first[q.key] = q
		g.Go(func() (err error) {
			if q.numbers, err = r.find(q.key, q.n); err != nil || q.numbers != nil {
				return err
			}
			asked[i] = true
			return r.one(inner, q)
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	var failed []*request
	sent := 0
	for i, q := range requests {
		if asked[i] {
			sent++
		}
		if q.failure != nil {
			failed = append(failed, q)
		}
	}
	if err := r.giveUp(failed, sent); err != nil {
		return err
	}
	for _, q := range requests {
		q.numbers = first[q.key].numbers
	}
	return nil
}

// one asks a request, and keeps its answer.
func (r *Remote) one(ctx context.Context, q *request) error {
	inTime, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	numbers, err := q.ask(inTime)
	_, refused := errors.AsType[refusal](err)
	_, judgeRefuses := errors.AsType[*judge.RefusedError](err)
	op, network := errors.AsType[*net.OpError](err)
	switch {
	case ctx.Err() != nil && err != nil:
		return ctx.Err()
	case refused, judgeRefuses, network && op.Op == "dial":
		return fmt.Errorf("%s: %w; %w", q.what, err, ErrServer)
	case err != nil && inTime.Err() != nil:
		q.failure = fmt.Errorf("no answer in %v", r.Timeout)
	case err != nil:
		q.failure = err
	default:
		q.numbers, err = r.keep(q.key, numbers)
		return err
	}
	return nil
}

// giveUp keeps the failures among so many requests as missing numbers, unless nothing else has come for a while.
func (r *Remote) giveUp(failed []*request, sent int) (err error) {
	if len(failed) < sent {
		r.failedRounds = 0
	} else if sent > 0 {
		r.failedRounds++
	}
	if len(failed) == 0 {
		return nil
	}
	q := failed[0]
	if r.failedRounds >= failedRoundsMax {
		r.failedRounds = 0
		return fmt.Errorf("%s: every request fails: %w; %w", q.what, q.failure, ErrServer)
	}
	r.Note("%s: %d of %d requests have failed, and their answers are not trained on: %v", q.what, len(failed), sent, q.failure)
	for _, q := range failed {
		if q.numbers, err = r.keep(q.key, missing(q.n)); err != nil {
			return err
		}
	}
	return nil
}

// direct follows no redirect: a key would go along.
var direct = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

// post sends JSON and returns the reply. It tries again where that may help.
func (r *Remote) post(ctx context.Context, address, key, name string, body []byte) (reply []byte, err error) {
	for try := 1; ; try++ {
		var again bool
		if reply, again, err = send(ctx, address, key, name, body); !again || try == tries {
			return reply, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(min(time.Duration(try)*time.Second, r.Timeout/8)):
		}
	}
}

// send posts once. name lets a server see that a request is one that it has answered before.
func send(ctx context.Context, address, key, name string, body []byte) (reply []byte, again bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, false, refusal{err}
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", name)
	if key != "" {
		req.Header.Set("Authorization", "Bearer "+key)
	}
	res, err := direct.Do(req)
	if e, ok := errors.AsType[*url.Error](err); ok {
		return nil, true, e.Err
	} else if err != nil {
		return nil, true, err
	}
	defer res.Body.Close()
	if reply, err = io.ReadAll(io.LimitReader(res.Body, replyBytesMax)); err != nil {
		return nil, true, errors.New("its answer broke off")
	}
	err = fmt.Errorf("it answers %s: %.200q", res.Status, strings.TrimSpace(string(reply)))
	switch s := res.StatusCode; {
	case s == http.StatusOK:
		return reply, false, nil
	case s == http.StatusTooManyRequests || s >= 500:
		return nil, true, err
	case s == http.StatusBadRequest || s == http.StatusUnprocessableEntity || s == http.StatusRequestEntityTooLarge:
		return nil, false, err
	}
	return nil, false, refusal{err}
}
