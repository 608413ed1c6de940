package lint

import (
	"go/ast"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// deciders are the folders in which the same input must give the same bits. Code there gets time and randomness only
// as arguments.
var deciders = []string{
	"allreduce", "checkpoint", "data", "device", "jobspec", "model", "optim", "shard", "sweep", "tokenizer",
	"coordinator/fsm", "coordinator/scheduler", "coordinator/membership", "coordinator/recovery", "coordinator/clusterview",
}

// decides tells whether a folder is one of the deciders, or lies in one.
func decides(folder string) bool {
	return slices.ContainsFunc(deciders, func(d string) bool { return folder == d || strings.HasPrefix(folder, d+"/") })
}

// fromTheAir maps a package to its functions whose results depend on the time or the machine.
var fromTheAir = map[string][]string{
	"time":          {"Now", "Since", "Until", "Sleep", "After", "Tick", "NewTimer", "NewTicker"},
	"math/rand":     {"*"},
	"math/rand/v2":  {"*"},
	"crypto/rand":   {"*"},
	"os":            {"Getenv", "LookupEnv", "Environ", "Hostname", "Getpid"},
	"hash/maphash":  {"*"},
	"runtime/debug": {"SetGCPercent"},
}

// seeded are the functions and types of the random packages that take a seed.
var seeded = []string{"New", "NewPCG", "NewChaCha8", "NewSource", "NewZipf", "Rand", "PCG", "ChaCha8", "Source", "Zipf"}

// mayAsk lists files and folders of deciders that call such a function, with the reason why it cannot change a
// result.
var mayAsk = map[string]string{
	"allreduce/clock.go":                  "deadlines and pings of connections; no frame's content, place or order depends on them",
	"allreduce/lane_linux.go":             "where the memory is that two workers share; no frame depends on its name",
	"checkpoint/store":                    "when a request is sent again",
	"checkpoint/store/s3":                 "address and credentials of the server, where other programs look for them",
	"checkpoint/store/az":                 "the same",
	"checkpoint/store/gs":                 "the same",
	"checkpoint/store/storetest":          "times in the lists of servers for tests",
	"data/stream":                         "deadlines and retries of the network; what arrives is held against content hashes",
	"device/devicetest":                   "times out a device that hangs",
	"device/cpu/spin.go":                  "how long a barrier spins before it parks; work is cut by shape, never by time",
	"device/cpu/path.go":                  "the user may force a kernel path at start; it is part of the numeric class, which the job pins",
	"device/cpu/native/probe.go":          "which kernel path is the faster one at start; it is part of the numeric class, which the job pins",
	"device/cuda/driver.go":               "where the driver's library is, and how it numbers GPUs",
	"device/cuda/machine.go":              "which GPUs the user lets a process see",
	"device/cuda/cublas.go":               "where cuBLASLt is; its version is part of the numeric class, which the job pins",
	"device/cuda/nvml.go":                 "which process on a GPU is this one, for a message",
	"data/prepare.go":                     "the name of its scratch folder, and the seconds in its report",
	"device/opaque/stream.go":             "delays operations at random, to show that no result depends on when they run",
	"tokenizer/cache.go":                  "which shard of the cache holds a piece; the ids in it are the same",
	"device/cpu/native/features_amd64.go": "the same, for tests of the lesser paths",
}

func TestWhatDecidesOrComputesAsksNeitherClockNorDice(t *testing.T) {
	used := map[string]bool{}
	for _, f := range goFiles(t) {
		if f.isTest() || f.ast.Name.Name == "main" || !decides(f.folder()) {
			continue // main packages here are tools for the build
		}
		imported := importNames(f.ast)
		ast.Inspect(f.ast, func(n ast.Node) bool {
			sel, ok := n.(*ast.SelectorExpr)
			if !ok {
				return true
			}
			pkg, ok := sel.X.(*ast.Ident)
			if !ok {
				return true
			}
			banned := fromTheAir[imported[pkg.Name]]
			all := slices.Contains(banned, "*") && !slices.Contains(seeded, sel.Sel.Name)
			if !all && !slices.Contains(banned, sel.Sel.Name) {
				return true
			}
			used[f.path], used[f.folder()] = true, true
			if mayAsk[f.path] == "" && mayAsk[f.folder()] == "" {
				t.Errorf("%s: %s.%s in a package that must give the same bits every time; take the value as an argument",
					f.fset.Position(sel.Pos()), pkg.Name, sel.Sel.Name)
			}
			return true
		})
	}
	for file := range mayAsk {
		if !used[file] {
			t.Errorf("mayAsk lists %s, which asks nothing by now; remove the line", file)
		}
	}
}

// importNames maps the name that a file uses for a package to its import path.
func importNames(file *ast.File) map[string]string {
	m := map[string]string{}
	for _, spec := range file.Imports {
		p := strings.Trim(spec.Path.Value, `"`)
		name := path.Base(p)
		if name == "v2" {
			name = path.Base(path.Dir(p))
		}
		if spec.Name != nil {
			name = spec.Name.Name
		}
		m[name] = p
	}
	return m
}

// leftOver matches text that must not stay in a source file. It is written in parts so that it does not match
// itself.
var leftOver = regexp.MustCompile(`\b(TO` + `DO|FIX` + `ME|XX` + `X)\b|(?i:\bplace` + `holder\b)|/wo` + `rk/|/tmp/sk` + `ein`)

func TestNothingIsLeftOver(t *testing.T) {
	for _, path := range files(t, ".go", ".c", ".h", ".py", ".sh", ".md", ".yaml", ".yml", "Makefile", ".ci/run") {
		for i, line := range strings.Split(source(t, path), "\n") {
			if found := leftOver.FindString(line); found != "" {
				t.Errorf("%s:%d: %q: finish it or remove it", path, i+1, found)
			}
		}
	}
}
