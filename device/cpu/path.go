package cpu

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/skein-ml/skein/device/cpu/gemm"
	"github.com/skein-ml/skein/device/cpu/kernel"
	"github.com/skein-ml/skein/device/cpu/native"
)

// PathVariable is the environment variable that chooses a path if Options do not.
const PathVariable = "SKEIN_CPU_PATH"

// path is one way to compute all operations, with the instructions that it needs.
type path struct {
	name     string
	revision int           // is raised when the path's bits change
	missing  func() string // names what the host lacks to run the path, "" if nothing
	behind   func() string // a later path in the list that is faster on this machine, "" if none
	rate     func(native.Rates) float64
	high     bool // f32 products are computed as three of bf16; such a path is used only if the user asks for it
	build    func() (kernel.Table, kernel.Products, error)

	inexactDecode bool // see [device.Info]
}

// paths are in order of preference, unless measurements on the machine show another order. The last path runs on
// every machine.
var paths = []path{
	{
		name: "amx-bf16", revision: 5, missing: missingAMX, behind: emulatedTiles, build: withNative("amx-bf16"),
		rate: func(r native.Rates) float64 { return r.AMXBF16 },
	},
	{
		name: "avx512-bf16", revision: 4, missing: missingPairs, behind: slowPairs, build: withNative("avx512-bf16"),
		rate: func(r native.Rates) float64 { return r.AVX512BF16 },
	},
	{
		name: "avx512", revision: 3, missing: missingAVX512, build: withNative("avx512"),
		rate: func(r native.Rates) float64 { return r.AVX512 },
	},
	{
		name: "avx2", revision: 3, missing: missingAVX2, build: withNative("avx2"),
		rate: func(r native.Rates) float64 { return r.AVX2 },
	},
	{name: "generic", revision: 1, missing: func() string { return "" }, build: generic},
}

// highPaths are the paths of precision high.
var highPaths = []path{
	{
		name: "amx-bf16" + gemm.HighSuffix, revision: 3, missing: missingAMX, high: true, build: withNative("amx-bf16" + gemm.HighSuffix),
		behind: func() string { return slowHigh(native.Probe().AMXBF16) },
		rate:   func(r native.Rates) float64 { return r.AMXBF16 / 3 },
	},
	{
		name: "avx512-bf16" + gemm.HighSuffix, revision: 3, missing: missingPairs, high: true, build: withNative("avx512-bf16" + gemm.HighSuffix),
		behind: func() string { return slowHigh(native.Probe().AVX512BF16) },
		rate:   func(r native.Rates) float64 { return r.AVX512BF16 / 3 },
	},
}

// earlier are revisions before the ones above. They serve jobs that were begun with them, and are chosen only by their
// class.
var earlier = []path{
	earlierPath("amx-bf16", 4, missingAMX, "amx-bf16", "amx-bf16"),
	earlierPath("amx-bf16", 3, missingAMX, gemm.RoundingTiles, "amx-bf16"), // thin products are rounded before they are added
	earlierPath("amx-bf16", 2, missingAMX, gemm.RoundingTiles, "avx512"),   // and attention multiplies in fp32
	earlierPath("avx512-bf16", 3, missingPairs, "avx512-bf16", "avx512-bf16"),
	earlierPath("avx512", 2, missingAVX512, "avx512", "avx512"),
	earlierPath("avx2", 2, missingAVX2, "avx2", "avx2"),
	earlierPath("amx-bf16"+gemm.HighSuffix, 2, missingAMX, "amx-bf16"+gemm.HighSuffix, "avx512"),
	earlierPath("avx512-bf16"+gemm.HighSuffix, 2, missingPairs, "avx512-bf16"+gemm.HighSuffix, "avx512"),
}

// earlierPath is a revision with the products of one path and the other operations of another. In all of them, decoding adds
// in another order than attention over a whole sequence.
func earlierPath(name string, revision int, missing func() string, products, table string) path {
	return path{name: name, revision: revision, missing: missing, high: strings.HasSuffix(name, gemm.HighSuffix), inexactDecode: true,
		build: joined(products, table, native.WithEarlierDecode)}
}

func missingAVX2() string {
	if native.Features().AVX2 {
		return ""
	}
	return "AVX2 with FMA and BMI2"
}

func missingAVX512() string {
	if native.Features().AVX512 {
		return ""
	}
	return "AVX-512 (F, BW, VL, DQ) with AVX2, FMA and BMI2"
}

func missingPairs() string {
	switch have := native.Features(); {
	case !have.AVX512:
		return missingAVX512() + ", and AVX-512 with BF16"
	case !have.AVX512BF16:
		return "AVX-512 with BF16"
	case !native.PairsRound():
		return "products of bf16 pairs that round as described (a fault of this processor or its emulator)"
	}
	return ""
}

func missingAMX() string {
	switch have := native.Features(); {
	case have.AMXBF16:
		return ""
	case have.AMXRefused != "":
		return "the right to use AMX: " + have.AMXRefused
	case !have.AVX512BF16:
		return "AVX-512 with BF16, and AMX with BF16"
	}
	return "AMX with BF16"
}

func emulatedTiles() string {
	if native.Features().AMXEmulated {
		return "generic"
	}
	return ""
}

// slowPairs measures whether bf16 pairs are slow, because no list of processors says it.
func slowPairs() string {
	if native.PairsLose() {
		return "avx512"
	}
	return ""
}

func generic() (kernel.Table, kernel.Products, error) {
	return genericTable(), newGenericProducts(), nil
}

// withNative returns a function that builds the path of native kernels with the given name.
func withNative(name string) func() (kernel.Table, kernel.Products, error) {
	return joined(name, name, native.Table)
}

// joined returns a function that builds a path from the products of one path and the other operations of another.
func joined(products, table string, entries func(string) kernel.Table) func() (kernel.Table, kernel.Products, error) {
	return func() (kernel.Table, kernel.Products, error) {
		products, err := gemm.New(products)
		if err != nil {
			return kernel.Table{}, nil, err
		}
		return overlay(genericTable(), entries(table)), products, nil
	}
}

func (p path) class() string { return fmt.Sprintf("%s r%d", p.name, p.revision) }

// slowHigh compares three bf16 products of the given rate with one f32 product, which is also more precise. It
// returns a path that is at least as fast, "" if there is none.
func slowHigh(bf16 float64) string {
	if bf16/3 <= native.Probe().AVX512 {
		return "fp32 on avx512"
	}
	return ""
}

// PathStatus tells whether a path can run here.
type PathStatus struct {
	Name      string
	Class     string // numeric class: jobs of one class give the same bits
	Available bool
	Why       string // what the host lacks to run the path; "" if available
	Behind    string // a simpler path that is preferred on this machine because it is faster
	// Rate is the speed of the path's bf16 products in registers of one core, in GF/s (10⁹ flop a second), by which
	// the paths were ordered; 0 if it was not measured.
	Rate float64
	High bool // whether the path has precision high
}

// Paths lists the known paths, the preferred one first.
func Paths() []PathStatus {
	return statuses(ordered())
}

// HighPaths lists the paths of precision high, which compute each F32 product as three of BF16. The name "high"
// opens the first of them that is available and has no faster path behind it.
func HighPaths() []PathStatus { return statuses(highPaths) }

// EarlierPaths lists revisions of paths that came before those of Paths. Jobs that were begun with them go on with them.
// They are opened by their class.
func EarlierPaths() []PathStatus { return statuses(earlier) }

func statuses(paths []path) []PathStatus {
	var list []PathStatus
	for _, p := range paths {
		s := PathStatus{Name: p.name, Class: p.class(), Why: p.missing(), High: p.high}
		if s.Available = s.Why == ""; s.Available && p.behind != nil {
			s.Behind = p.behind()
		}
		if s.Available && p.rate != nil {
			s.Rate = p.rate(native.Probe())
		}
		list = append(list, s)
	}
	return list
}

// ordered returns the paths in the order in which this machine prefers them.
func ordered() []path {
	list := slices.Clone(paths)
	for _, p := range paths {
		if p.behind == nil || p.missing() != "" {
			continue
		}
		if faster := p.behind(); faster != "" {
			list = slices.DeleteFunc(list, func(q path) bool { return q.name == p.name })
			i := slices.IndexFunc(list, func(q path) bool { return q.name == faster })
			list = slices.Insert(list, i+1, p)
		}
	}
	return list
}

// choosePath returns the path called name, or the best one that the host can run. The name may be a numeric class. If
// the class is of no revision here, the path has another class than the one that was asked for.
func choosePath(name string) (path, error) {
	source := ""
	if name == "" || name == "auto" {
		if name = os.Getenv(PathVariable); name != "" {
			source = PathVariable + "="
		}
	}
	if name == gemm.HighSuffix[1:] {
		return chooseHigh()
	}
	for _, p := range earlier {
		if p.class() == name && p.missing() == "" {
			return p, nil
		}
	}
	name, _, _ = strings.Cut(name, " ")
	var names, able []string
	var lacks string
	for _, p := range append(ordered(), highPaths...) {
		why := p.missing()
		switch auto := name == "" || name == "auto"; {
		case why == "" && (auto || name == p.name):
			return p, nil
		case why == "":
			able = append(able, p.name)
		case name == p.name:
			lacks = why
		}
		names = append(names, p.name)
	}
	if lacks != "" {
		return path{}, fmt.Errorf("cpu: path %s%s can not run here: this machine lacks %s; it can run %s", source, name, lacks, strings.Join(able, ", "))
	}
	return path{}, fmt.Errorf("cpu: unknown path %s%q, use auto or one of %s", source, name, strings.Join(names, ", "))
}

// chooseHigh returns the best path of precision high. It fails if fp32 would be faster on this machine.
func chooseHigh() (path, error) {
	var why []string
	for _, s := range HighPaths() {
		switch {
		case !s.Available:
			why = append(why, fmt.Sprintf("%s needs %s", s.Name, s.Why))
		case s.Behind != "":
			why = append(why, fmt.Sprintf("%s would do %.0f GF/s a core, where %s does %.0f", s.Name, s.Rate, s.Behind, native.Probe().AVX512))
		default:
			return choosePath(s.Name)
		}
	}
	return path{}, fmt.Errorf("cpu: precision high is of no use here: %s; use fp32 or bf16", strings.Join(why, "; "))
}
