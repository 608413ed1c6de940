package judge

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/reach"
)

// Client asks a model behind OpenAI's API.
type Client struct {
	URL   string // with or without /v1
	Model string
	Key   string // "": none is sent
	Role  string // of the model, for messages; "": the judge
	// Wait passes the time between two tries; nil: it sleeps.
	Wait func(ctx context.Context, d time.Duration) error
}

func (c Client) role() string { return cmp.Or(c.Role, "the judge") }

// Usage is a number of tokens.
type Usage struct{ In, Out int }

// RefusedError says that a server refuses all requests, and why.
type RefusedError struct{ What string }

func (e *RefusedError) Error() string { return e.What }

// Check refuses an address that can not be asked, without asking it.
func (c Client) Check() error {
	u, err := url.Parse(c.URL)
	switch {
	case err != nil:
		return err
	case u.Scheme != "http" && u.Scheme != "https" || u.Host == "":
		return fmt.Errorf("%q is no address of a server; write it as http://127.0.0.1:8000", c.URL)
	case u.User != nil || u.RawQuery != "":
		return errors.New("the address has a name, a password or a query, which would stand in messages; a key belongs into the environment")
	case c.Key != "" && u.Scheme == "http" && !reach.Loopback(u.Hostname()):
		return fmt.Errorf("the key would go to %s unencrypted; use https://", u.Host)
	case c.Model == "":
		return errors.New("say which model of the server is " + c.role())
	}
	return nil
}

// Limits of a request: the tokens of a reply, its size, its time, and how often it is tried.
const (
	replyTokens   = 512
	replyBytesMax = 4 << 20
	patience      = 2 * time.Minute
	tries         = 3
	waitMax       = time.Minute
)

// direct follows no redirect: a question would become another one on the way.
var direct = &http.Client{Timeout: patience, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

// Message is a turn of a chat.
type Message struct {
	Role       string          `json:"role"`
	Content    string          `json:"content"`
	Name       string          `json:"name,omitempty"`
	ToolCalls  json.RawMessage `json:"tool_calls,omitempty"`
	ToolCallID string          `json:"tool_call_id,omitempty"`
}

// request is the body of a question. Some models know only one of the two limits, or no temperature.
type request struct {
	Model       string          `json:"model"`
	Messages    []Message       `json:"messages"`
	Tools       json.RawMessage `json:"tools,omitempty"`
	Temperature *float64        `json:"temperature,omitempty"`
	Most        int             `json:"max_tokens,omitempty"`
	MostOfAll   int             `json:"max_completion_tokens,omitempty"`
}

// ask returns a judge's reply to a prompt.
func (c Client) ask(ctx context.Context, prompt string) (reply string, u Usage, err error) {
	return c.Chat(ctx, []Message{{Role: "system", Content: system}, {Role: "user", Content: prompt}}, nil, replyTokens)
}

// Chat returns the next turn of a chat, at temperature 0 and in up to so many tokens. It tries again where that may help.
func (c Client) Chat(ctx context.Context, chat []Message, tools json.RawMessage, tokens int) (reply string, u Usage, err error) {
	body := request{Model: c.Model, Messages: chat, Tools: tools, Temperature: new(float64), Most: tokens}
	for try := 1; ; try++ {
		var again time.Duration
		reply, u, again, err = c.post(ctx, body)
		var other *unknownError
		switch {
		case err == nil || ctx.Err() != nil:
			return reply, u, err
		case errors.As(err, &other) && strings.Contains(other.what, "max_tokens") && body.Most > 0:
			body.Most, body.MostOfAll = 0, 8*max(tokens, replyTokens) // such models think first
			continue
		case errors.As(err, &other) && strings.Contains(other.what, "temperature") && body.Temperature != nil:
			body.Temperature = nil
			continue
		case again == 0 || try == tries:
			return "", u, err
		}
		if err := c.pause(ctx, max(again, time.Duration(try)*time.Second)); err != nil {
			return "", u, err
		}
	}
}

func (c Client) pause(ctx context.Context, d time.Duration) error {
	if c.Wait != nil {
		return c.Wait(ctx, d)
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// unknownError says that a server does not understand a request.
type unknownError struct{ what string }

func (e *unknownError) Error() string { return "it refuses the request: " + e.what }

// endpoint is where questions go.
func (c Client) endpoint() string {
	base := strings.TrimSuffix(strings.TrimRight(c.URL, "/"), "/chat/completions")
	if u, err := url.Parse(base); err == nil && u.Path == "" {
		base += "/v1"
	}
	return base + "/chat/completions"
}

// post sends one request. again is how long to wait before another try; 0: it would be in vain.
func (c Client) post(ctx context.Context, body request) (reply string, u Usage, again time.Duration, err error) {
	b, err := json.Marshal(body)
	if err != nil {
		return "", u, 0, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, c.endpoint(), bytes.NewReader(b))
	if err != nil {
		return "", u, 0, err
	}
	req.Header.Set("Content-Type", "application/json")
	if c.Key != "" {
		req.Header.Set("Authorization", "Bearer "+c.Key)
	}
	res, err := direct.Do(req)
	if err != nil {
		if e, ok := errors.AsType[*url.Error](err); ok {
			if err = e.Err; e.Timeout() {
				err = fmt.Errorf("no answer in %v", patience)
			}
		}
		return "", u, time.Second, err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(io.LimitReader(res.Body, replyBytesMax))
	if err != nil {
		return "", u, time.Second, errors.New("its answer broke off")
	}
	if res.StatusCode == http.StatusOK {
		reply, u, err = content(text)
		return reply, u, 0, err
	}
	again, err = c.failure(res, text)
	return "", u, again, err
}

func content(text []byte) (string, Usage, error) {
	var r struct {
		Choices []struct{ Message struct{ Content string } }
		Usage   struct {
			In  int `json:"prompt_tokens"`
			Out int `json:"completion_tokens"`
		}
	}
	if err := json.Unmarshal(text, &r); err != nil || len(r.Choices) == 0 {
		return "", Usage{}, errors.New("its answer is not one of OpenAI's API")
	}
	return r.Choices[0].Message.Content, Usage{r.Usage.In, r.Usage.Out}, nil
}

// failure explains a status that is not OK.
func (c Client) failure(res *http.Response, text []byte) (again time.Duration, err error) {
	what := fmt.Sprintf("%s: %s", res.Status, said(text))
	switch s := res.StatusCode; {
	case s == http.StatusTooManyRequests || s >= 500:
		again = time.Second
		if n, err := strconv.Atoi(res.Header.Get("Retry-After")); err == nil && n > 0 {
			again = min(time.Duration(n)*time.Second, waitMax)
		}
		return again, errors.New(what)
	case s == http.StatusBadRequest || s == http.StatusUnprocessableEntity:
		return 0, &unknownError{said(text)}
	case s >= 300 && s < 400:
		return 0, &RefusedError{fmt.Sprintf("%s's address leads on to %s: give that one", c.role(), res.Header.Get("Location"))}
	}
	return 0, &RefusedError{c.role() + " refuses all questions: " + what}
}
