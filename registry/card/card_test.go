package card

import (
	"bytes"
	"maps"
	"slices"
	"testing"

	"github.com/skein-ml/skein/registry"
)

func TestACardHoldsOnlyAsItWasSigned(t *testing.T) {
	private, public, err := NewKey()
	_, stranger, _ := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	v := &registry.Version{Number: 2, Note: "<img src=x> [a](b) | c", Files: []registry.File{{Name: "f", SHA256: sum(nil)}}}
	signed, err := Signed(&registry.Model{Name: "m"}, v, private)
	if title, list, failed := Check(signed, public); err != nil || failed != nil || title != "m@2" || !slices.Equal(list, v.Files) {
		t.Fatalf("%s with %v: %v, %v", title, list, err, failed)
	}
	if !bytes.Contains(signed[CardName], []byte(`\<img src=x\> \[a\](b) \| c`)) {
		t.Errorf("the note is markup: %s", signed[CardName])
	}
	for name, body := range signed {
		changed := maps.Clone(signed)
		changed[name] = append(slices.Clone(body), ' ')
		if _, _, err := Check(changed, public); err == nil {
			t.Errorf("a changed %s holds", name)
		}
	}
	for _, key := range [][]byte{stranger, private, nil} {
		if _, _, err := Check(signed, key); err == nil {
			t.Errorf("it holds with the key %s", key)
		}
	}
}
