package finetuning

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Limits of a request for a job, most as at OpenAI.
const (
	requestBytesMax  = 64 << 10
	epochsMax        = 50
	batchMax         = 256
	fractionMin      = 0.0001
	multiplierMax    = 100
	betaMax          = 2
	suffixMax        = 64
	metadataMax      = 16
	metadataKeyMax   = 64
	metadataValueMax = 512
)

const (
	methodSupervised = "supervised"
	methodDPO        = "dpo"
)

// auto is a positive number, or 0 for "auto".
type auto float64

// MarshalJSON implements json.Marshaler.
func (a auto) MarshalJSON() ([]byte, error) {
	if a == 0 {
		return []byte(`"auto"`), nil
	}
	return json.Marshal(float64(a))
}

// UnmarshalJSON implements json.Unmarshaler. What is neither becomes negative, so that it is refused with its name.
func (a *auto) UnmarshalJSON(b []byte) error {
	if text := string(b); text == `"auto"` || text == "null" {
		*a = 0
	} else if err := json.Unmarshal(b, (*float64)(a)); err != nil || *a <= 0 {
		*a = -1
	}
	return nil
}

type hyperparameters struct {
	Epochs     auto `json:"n_epochs"`
	BatchSize  auto `json:"batch_size"`
	Multiplier auto `json:"learning_rate_multiplier"`
	Beta       auto `json:"beta,omitempty"` // of dpo
}

func (h hyperparameters) check() error {
	for _, p := range []struct {
		name  string
		value auto
		most  float64
		whole bool
	}{{"n_epochs", h.Epochs, epochsMax, true}, {"batch_size", h.BatchSize, batchMax, true}, {"learning_rate_multiplier", h.Multiplier, multiplierMax, false},
		{"beta", h.Beta, betaMax, false}} {
		if x := float64(p.value); p.whole && (x < 0 || x > p.most || x != math.Trunc(x)) {
			return invalid(p.name, `%s is "auto" or a whole number from 1 to %g`, p.name, p.most)
		} else if x != 0 && x < fractionMin || x > p.most {
			return invalid(p.name, `%s is "auto" or a number from %g to %g`, p.name, fractionMin, p.most)
		}
	}
	return nil
}

// request is the body of POST /v1/fine_tuning/jobs.
type request struct {
	Model           string            `json:"model"`
	TrainingFile    string            `json:"training_file"`
	ValidationFile  string            `json:"validation_file"`
	Suffix          string            `json:"suffix"`
	Seed            *int64            `json:"seed"`
	Metadata        map[string]string `json:"metadata"`
	Integrations    []json.RawMessage `json:"integrations"`
	Hyperparameters hyperparameters   `json:"hyperparameters"` // where they stood before there were methods
	Method          struct {
		Type          string           `json:"type"`
		Supervised    *method          `json:"supervised"`
		DPO           *method          `json:"dpo"`
		Reinforcement *json.RawMessage `json:"reinforcement"`
	} `json:"method"`
}

type method struct {
	Hyperparameters hyperparameters `json:"hyperparameters"`
}

// readRequest returns a request whose Hyperparameters are those of its method.
func readRequest(r *http.Request) (*request, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, requestBytesMax+1))
	if err != nil {
		return nil, invalid("", "the request can not be read: %v", err)
	} else if len(body) > requestBytesMax {
		_, _ = io.CopyN(io.Discard, r.Body, fileBytesMax) // a client that is still sending would see a broken connection, and try again
		return nil, invalid("", "the request is larger than %d KiB; upload training data to /v1/files", requestBytesMax>>10).withCode(http.StatusRequestEntityTooLarge, "too_large")
	}
	q := &request{}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.DisallowUnknownFields() // a misspelt hyperparameter would show only after hours
	err = dec.Decode(q)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
		return nil, invalid(wrong.Field, "%.100s can not be of the type %.100s", wrong.Field, wrong.Value)
	} else if err != nil {
		return nil, invalid("", "the request can not be read: %.200s", strings.TrimPrefix(err.Error(), "json: "))
	}
	if err := q.readMethod(); err != nil {
		return nil, err
	}
	return q, q.check()
}

func (q *request) readMethod() error {
	m := &q.Method
	if m.Type == "" && (m.DPO != nil || m.Reinforcement != nil) {
		return invalid("method", "method has no type")
	}
	m.Type = cmp.Or(m.Type, methodSupervised)
	chosen, offered := map[string]*method{methodSupervised: m.Supervised, methodDPO: m.DPO}[m.Type]
	if !offered {
		return invalid("method", "the method %.40q is not offered; %s and %s are", m.Type, methodSupervised, methodDPO)
	}
	if chosen != nil && chosen.Hyperparameters != (hyperparameters{}) {
		if q.Hyperparameters != (hyperparameters{}) && q.Hyperparameters != chosen.Hyperparameters {
			return invalid("hyperparameters", "hyperparameters are given twice, and differ; keep those in method")
		}
		q.Hyperparameters = chosen.Hyperparameters
	}
	if q.Hyperparameters.Beta != 0 && m.Type != methodDPO {
		return invalid("beta", "beta is for the method %s", methodDPO)
	}
	return nil
}

func (q *request) check() error {
	switch {
	case q.Model == "":
		return invalid("model", "model is missing; /v1/models lists those that are served")
	case q.TrainingFile == "":
		return invalid("training_file", "training_file is missing; upload one to /v1/files, and give its id")
	case utf8.RuneCountInString(q.Suffix) > suffixMax:
		return invalid("suffix", "suffix has more than %d characters", suffixMax)
	case q.Seed != nil && *q.Seed < 0:
		return invalid("seed", "seed must not be negative")
	case len(q.Metadata) > metadataMax:
		return invalid("metadata", "metadata has more than %d keys", metadataMax)
	}
	for key, value := range q.Metadata {
		if utf8.RuneCountInString(key) > metadataKeyMax || utf8.RuneCountInString(value) > metadataValueMax {
			return invalid("metadata", "a key of metadata has up to %d characters, and a value up to %d", metadataKeyMax, metadataValueMax)
		}
	}
	return q.Hyperparameters.check()
}

// hash is the same for requests that ask for the same.
func (q *request) hash() string {
	text, _ := json.Marshal(q) // it was read from JSON
	return fmt.Sprintf("%x", sha256.Sum256(text))
}

var notInNames = regexp.MustCompile(`[^\pL\pN._-]+`)

// nameOfSuffix is a suffix as it stands in a model's name.
func nameOfSuffix(suffix string) string {
	return notInNames.ReplaceAllString(strings.ToLower(suffix), "-")
}
