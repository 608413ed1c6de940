package spectrum

import (
	"encoding/json"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/skein-ml/skein/device/cpu"
)

// noise is that of scripts/oracle/spectrum_golden.py.
func noise(seed uint64, n int) []float32 {
	x := make([]float32, n)
	for i := range x {
		z := (uint64(i+1) + seed<<32) * 0x9E3779B97F4A7C15
		z = (z ^ z>>30) * 0xBF58476D1CE4E5B9
		z = (z ^ z>>27) * 0x94D049BB133111EB
		x[i] = float32(z>>40)/(1<<24) - 0.5
	}
	return x
}

func TestSingularValuesAreThoseOfNumpy(t *testing.T) {
	var cases []struct {
		Name               string
		Rows, Cols, Rank   int
		Decay, Floor, Norm float64
		Shares             []float64 // of the ranks 1, 2, 4, …
	}
	if raw, err := os.ReadFile("testdata/golden.json"); err != nil || json.Unmarshal(raw, &cases) != nil || len(cases) == 0 {
		t.Fatal(err)
	}
	dev, err := cpu.New(cpu.Options{Threads: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer dev.Close()
	solver := New(dev)
	defer solver.Close()
	for _, c := range cases {
		a, b, m := noise(1, c.Rank*c.Cols), noise(2, c.Rank*c.Rows), noise(3, c.Rows*c.Cols)
		for i := range m {
			m[i] *= float32(1e-4 * c.Floor)
		}
		for i := range b {
			k, row := i/c.Rows, i%c.Rows
			b[i] *= float32(1e-4 * math.Pow(float64(k+1), -c.Decay))
			for j, v := range a[k*c.Cols:][:c.Cols] {
				m[row*c.Cols+j] += b[i] * v
			}
		}
		check := func(how string, squares []float64, below float64) {
			for i, want := range c.Shares {
				var got float64
				for _, s := range squares[:min(1<<i, len(squares))] {
					got += s / c.Norm
				}
				if got > want+1e-4 || got < want-below {
					t.Errorf("%s, %s: rank %d holds %.5f, by numpy %.5f", c.Name, how, 1<<i, got, want)
				}
			}
		}
		squares, err := solver.Top(m, c.Rows, c.Cols)
		if err != nil {
			t.Fatal(err)
		}
		// The iteration converges slowly where the values that it leaves out are about as large as the last that it finds.
		check("iterated", squares, map[bool]float64{true: 0.025, false: 0.004}[c.Floor > 0])
		if c.Floor == 0 {
			norm, squares, err := solver.OfProduct(a, b, c.Rank)
			if err != nil || math.Abs(norm/c.Norm-1) > 1e-4 {
				t.Errorf("%s: the product's norm is %g, by numpy %g: %v", c.Name, norm, c.Norm, err)
			}
			check("by factors", squares, 1e-4)
		}
	}
	if squares, err := solver.Top(make([]float32, 90*100), 90, 100); err != nil || slices.Max(squares) != 0 {
		t.Errorf("of zeros: %v, %v", squares, err)
	}
}
