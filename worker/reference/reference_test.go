package reference

import (
	"crypto/sha256"
	"slices"
	"testing"

	"github.com/skein-ml/skein/internal/vfs"
)

func written(t testing.TB, key [sha256.Size]byte) []byte {
	t.Helper()
	table, fsys := New(key), vfs.NewMem()
	table.Set(Pack{Train, 7}, []float64{-1.5, -2})
	table.Set(Pack{HeldOut, 7}, []float64{-3})
	if err := table.Write(fsys, "table"); err != nil {
		t.Fatal(err)
	}
	b, err := vfs.ReadFile(fsys, "table", 1<<10)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestATableIsReadOnlyWholeAndWithItsKey(t *testing.T) {
	key := [sha256.Size]byte{1}
	b := written(t, key)
	if got, err := decode(b, key); err != nil || !slices.Equal(got.packs[Pack{Train, 7}], []float64{-1.5, -2}) || !got.Has(Pack{HeldOut, 7}) || got.Has(Pack{Train, 8}) {
		t.Errorf("%v, %v", got, err)
	}
	if _, err := decode(b, [sha256.Size]byte{2}); err == nil {
		t.Error("it is read with another key")
	}
	for i := range b {
		damaged := slices.Clone(b)
		damaged[i] ^= 4
		_, cut := decode(b[:i], key)
		if _, err := decode(damaged, key); err == nil || cut == nil {
			t.Errorf("damage at byte %d is not seen", i)
		}
	}
}

func FuzzDecode(f *testing.F) {
	var key [sha256.Size]byte
	b := written(f, key)
	f.Add(b[:len(b)-sha256.Size])
	f.Fuzz(func(t *testing.T, b []byte) {
		sum := sha256.Sum256(b)
		if table, err := decode(slices.Concat(b, sum[:]), key); err == nil && len(table.packs) > len(b)/packHead {
			t.Errorf("%d packs in %d bytes", len(table.packs), len(b))
		}
	})
}
