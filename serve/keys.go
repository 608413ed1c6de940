package serve

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/skein-ml/skein/internal/spelling"
	"github.com/skein-ml/skein/serve/finetuning"
)

// apiKey is an entry of the key file. A nil key has no limits: that of a server without a file, or [Options].Key.
type apiKey struct {
	Name     string   `json:"name"`
	Key      string   `json:"key"`
	SHA256   string   `json:"sha256"` // of the key, in its place
	Models   []string `json:"models"` // names, or prefixes with a star; left out: all
	Requests int      `json:"requestsPerMinute"`
	Tokens   int      `json:"tokensPerMinute"`
	Train    *bool    `json:"train"` // whether it may use the routes for fine-tuning; left out: it may
	Admin    bool     `json:"admin"` // it may load and unload models

	used *allowance // it outlasts a reload
}

func (k *apiKey) name() string {
	if k == nil {
		return ""
	}
	return k.Name
}

// restricted tells whether the key is for some models only.
func (k *apiKey) restricted() bool { return k != nil && k.Models != nil }

func (k *apiKey) allows(model string) bool {
	return !k.restricted() || slices.ContainsFunc(k.Models, func(pattern string) bool { return matches(pattern, model) })
}

func matches(pattern, model string) bool {
	prefix, star := strings.CutSuffix(pattern, "*")
	return model == pattern || star && strings.HasPrefix(model, prefix)
}

// allowsTuned tells whether the key may use the result of a job, which knows its owner's data: it is the owner, or names the model.
// A star alone names no such model, so that it gives no more than a key without models has.
func (k *apiKey) allowsTuned(m finetuning.Model) bool {
	return k == nil || k.Name == m.Owner || slices.ContainsFunc(k.Models, func(pattern string) bool {
		return strings.HasPrefix(pattern, "ft:") && matches(pattern, m.Name)
	})
}

type apiKeyKey struct{}

// keyOf is the key with which a request was admitted.
func keyOf(ctx context.Context) *apiKey {
	k, _ := ctx.Value(apiKeyKey{}).(*apiKey)
	return k
}

type digest = [sha256.Size]byte

// keyFile holds the keys of a file, and reads it again when it has changed.
type keyFile struct {
	path     string
	note     func(format string, args ...any)
	readFile func(path string) ([]byte, error)

	mu         sync.Mutex
	read       fs.FileInfo // when it was last read; nil: it was not there
	unreadable bool        // that failed, for a reason that may pass while the file stays the same, such as its owner
	keys       map[digest]*apiKey
	byName     map[string]*allowance
}

const keyFileMax = 16 << 20

func openKeyFile(path string, note func(string, ...any)) (*keyFile, error) {
	f := &keyFile{path: path, note: note, readFile: os.ReadFile, byName: map[string]*allowance{}}
	return f, f.load()
}

// find returns the entry of a key; nil: there is none. While the file is faulty, its last good keys hold.
func (f *keyFile) find(secret string) *apiKey {
	f.mu.Lock()
	defer f.mu.Unlock()
	if changed := f.changed(); changed || f.unreadable {
		if err := f.load(); err != nil && (changed || !f.unreadable) {
			f.note("%v; the keys that were read before still hold", err)
		}
	}
	return f.keys[sha256.Sum256([]byte(secret))]
}

func (f *keyFile) changed() bool {
	now, err := os.Stat(f.path)
	if err != nil || f.read == nil {
		return (err != nil) != (f.read == nil)
	}
	return !sameVersion(now, f.read)
}

// sameVersion tells whether a file was neither written nor replaced.
func sameVersion(a, b fs.FileInfo) bool {
	return os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

func (f *keyFile) load() (err error) {
	var text []byte
	var keys map[digest]*apiKey
	if f.read, err = os.Stat(f.path); err == nil && (!f.read.Mode().IsRegular() || f.read.Size() > keyFileMax) {
		err = fmt.Errorf("it is no file of up to %d MiB", keyFileMax>>20)
	}
	if f.unreadable = false; err == nil {
		text, err = f.readFile(f.path)
		f.unreadable = err != nil
	}
	if err == nil {
		keys, err = parseKeys(text)
	}
	if err != nil {
		return fmt.Errorf("--api-keys %s: %w", f.path, err)
	}
	byName := map[string]*allowance{}
	for _, k := range keys {
		k.used = cmp.Or(f.byName[k.Name], &allowance{})
		byName[k.Name] = k.used
	}
	f.keys, f.byName = keys, byName
	return nil
}

var keyName = regexp.MustCompile(`^[a-zA-Z0-9_.@-]{1,64}$`)

// parseKeys reads a key file. Its errors show no key.
func parseKeys(text []byte) (map[digest]*apiKey, error) {
	var list []apiKey
	dec := json.NewDecoder(bytes.NewReader(bytes.TrimPrefix(text, []byte("\uFEFF"))))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&list); err != nil || list == nil || dec.More() {
		what := "it is no JSON list"
		if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && wrong.Field != "" {
			what = wrong.Field + " has a value of the wrong type"
		} else if broken, ok := errors.AsType[*json.SyntaxError](err); ok {
			what = fmt.Sprintf("line %d is no JSON", 1+bytes.Count(text[:min(int(broken.Offset), len(text))], []byte("\n")))
		} else if err != nil && strings.Contains(err.Error(), "unknown field") {
			what = unknownField(text)
		}
		return nil, errors.New(what + "; write a list of objects with name, key or sha256, and optionally models, requestsPerMinute, tokensPerMinute, train and admin")
	}
	keys, names := map[digest]*apiKey{}, map[string]bool{}
	for i := range list {
		k := &list[i]
		sum, ok := k.digest()
		switch {
		case !keyName.MatchString(k.Name) || names[k.Name]:
			return nil, fmt.Errorf("entry %d needs a name of its own, of up to 64 letters, digits and _.@-", i+1)
		case !ok:
			return nil, fmt.Errorf("%s needs either a key, or the 64 hexadecimal digits of its sha256", k.Name)
		case keys[sum] != nil:
			return nil, fmt.Errorf("%s and %s have the same key", keys[sum].Name, k.Name)
		case k.Requests < 0 || k.Tokens < 0:
			return nil, fmt.Errorf("%s has a negative limit; leave it out for none", k.Name)
		}
		keys[sum], names[k.Name] = k, true
	}
	return keys, nil
}

var keyFields = []string{"name", "key", "sha256", "models", "requestsPerMinute", "tokensPerMinute", "train", "admin"}

// unknownField says which entry of a key file has an unknown field. The field is shown only if it is a misspelling of a
// known one: any other word may be a key.
func unknownField(text []byte) string {
	var list []map[string]json.RawMessage
	_ = json.Unmarshal(bytes.TrimPrefix(text, []byte("\uFEFF")), &list) // what can be read of it is enough
	for i, entry := range list {
		for _, field := range slices.Sorted(maps.Keys(entry)) {
			if slices.ContainsFunc(keyFields, func(known string) bool { return strings.EqualFold(known, field) }) {
				continue
			}
			for _, known := range keyFields {
				if len(field) <= 2*len(known) && spelling.Distance(strings.ToLower(field), strings.ToLower(known)) <= max(1, len(known)/4) {
					return fmt.Sprintf("entry %d has the unknown field %q (did you mean %s?)", i+1, field, known)
				}
			}
			return fmt.Sprintf("entry %d has an unknown field, which is not shown because it may be a key", i+1)
		}
	}
	return "an entry has an unknown field"
}

func (k *apiKey) digest() (sum digest, ok bool) {
	if k.Key != "" {
		return sha256.Sum256([]byte(k.Key)), k.SHA256 == ""
	}
	b, err := hex.DecodeString(k.SHA256)
	copy(sum[:], b)
	return sum, err == nil && len(b) == len(sum) && sum != sha256.Sum256(nil) // as an unset variable gives
}
