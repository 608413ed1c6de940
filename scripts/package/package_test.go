package packages

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"debug/elf"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skein-ml/skein/worker/workertest"
)

// made returns the package with the given suffix for this machine's processor. It exists only if make package-test
// runs the tests.
func made(t *testing.T, suffix string) string {
	t.Helper()
	dir := os.Getenv("SKEIN_PACKAGES")
	if dir == "" {
		t.Skip("SKIPPED: make package-test makes the packages first")
	}
	found, err := filepath.Glob(filepath.Join(dir, suffix))
	if err != nil || len(found) != 1 {
		t.Fatalf("%s: %d files match, want 1 (%v)", suffix, len(found), err)
	}
	return found[0]
}

// need skips a test if this machine lacks a tool.
func need(t *testing.T, tool, debian string) {
	t.Helper()
	if _, err := exec.LookPath(tool); err != nil {
		t.Skipf("SKIPPED: %s is missing (Debian: apt-get install %s)", tool, debian)
	}
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// trains trains the tiny job with a program in a root folder that has no other files. If the test runs as root, it
// changes to that root folder.
func trains(t *testing.T, root, program string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Join(root, "job"), 0o755); err != nil {
		t.Fatal(err)
	}
	j := workertest.Job{Dir: filepath.Join(root, "job")}
	workertest.CopyFolder(t, workertest.New(t).Dir, j.Dir)
	var line []string
	if os.Geteuid() == 0 {
		for _, dir := range []string{"proc", "tmp"} {
			if err := os.MkdirAll(filepath.Join(root, dir), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		line = []string{"unshare", "--pid", "--fork", "--mount-proc=" + filepath.Join(root, "proc"), "chroot", root, program, "train", "-f", "/job/job.yaml", "-o", "json"}
	} else {
		line = []string{filepath.Join(root, program), "train", "-f", j.File(), "-o", "json"}
	}
	cmd := exec.Command(line[0], line[1:]...)
	cmd.Env = []string{"HOME=/tmp", "PATH=" + os.Getenv("PATH")}
	var errs bytes.Buffer
	cmd.Stderr = &errs
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v, %s", line, err, errs.String())
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	var done struct {
		Event       string
		WeightsHash string
	}
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &done); err != nil || done.Event != "done" || done.WeightsHash == "" {
		t.Fatalf("the last line of the training is %s (%v)", lines[len(lines)-1], err)
	}
	if _, err := os.Stat(j.Path("trained/model.safetensors")); err != nil {
		t.Error(err)
	}
}

// whole checks that a package has all files besides the program.
func whole(t *testing.T, root, prefix string) {
	t.Helper()
	for _, name := range []string{
		"share/man/man1/skein.1.gz", "share/man/man1/skein-coordinator-backup.1.gz", "share/bash-completion/completions/skein",
		"share/zsh/site-functions/_skein", "share/fish/vendor_completions.d/skein.fish", "share/doc/skein/copyright",
		"share/doc/skein/THIRD-PARTY-LICENSES", "share/doc/skein/CHANGELOG.md", "lib/systemd/system/skein-worker.service",
		"lib/systemd/system/skein-coordinator.service", "lib/systemd/system/skein-serve.service", "lib/sysusers.d/skein.conf", "share/doc/skein/gpu.conf", "share/doc/skein/UPGRADING.md",
	} {
		if info, err := os.Stat(filepath.Join(root, prefix, name)); err != nil || info.Size() == 0 {
			t.Errorf("%s is empty or not there: %v", name, err)
		}
	}
}

func TestADebianPackageIsInstalledUpgradedAndRemoved(t *testing.T) {
	file := made(t, "*_"+runtime.GOARCH+".deb")
	need(t, "dpkg", "dpkg")
	root := t.TempDir()
	for _, dir := range []string{"info", "updates"} {
		if err := os.MkdirAll(filepath.Join(root, "var/lib/dpkg", dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	settings := filepath.Join(root, "etc/skein/worker.env")
	if err := os.WriteFile(filepath.Join(root, "var/lib/dpkg/status"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	dpkg := func(args ...string) {
		t.Helper()
		run(t, "dpkg", append([]string{"--root=" + root, "--log=" + filepath.Join(root, "log"), "--force-not-root", "--force-script-chrootless", "--force-confold"}, args...)...)
	}
	dpkg("-i", file)
	whole(t, root, "usr")
	trains(t, root, "/usr/bin/skein")
	if _, err := exec.LookPath("systemd-sysusers"); err == nil {
		if users, err := os.ReadFile(filepath.Join(root, "etc/passwd")); err != nil || !strings.Contains(string(users), "skein:") {
			t.Errorf("the user of the services was not made: %q, %v", users, err)
		}
	}
	if err := os.WriteFile(settings, []byte("FLAGS=mine\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	dpkg("-i", file)
	if text, err := os.ReadFile(settings); err != nil || string(text) != "FLAGS=mine\n" {
		t.Errorf("after an upgrade the user's settings are %q, %v", text, err)
	}
	dpkg("-r", "skein")
	if _, err := os.Stat(filepath.Join(root, "usr/bin/skein")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the program is still there: %v", err)
	}
	if _, err := os.Stat(settings); err != nil {
		t.Errorf("the settings are to stay until the package is purged: %v", err)
	}
	dpkg("-P", "skein")
	if _, err := os.Stat(settings); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the purged settings are still there: %v", err)
	}
}

func TestAnRPMIsInstalledAndVerified(t *testing.T) {
	file := made(t, "*."+map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]+".rpm")
	need(t, "rpm", "rpm")
	root := t.TempDir()
	run(t, "rpm", "--root", root, "--initdb")
	// The new root has no shell that could run scripts, and no packages on which others may depend.
	run(t, "rpm", "--root", root, "-i", "--noscripts", "--force-debian", file)
	if changed := run(t, "rpm", "--root", root, "-V", "--nouser", "--nogroup", "skein"); changed != "" {
		t.Errorf("files are not as the package has them:\n%s", changed)
	}
	whole(t, root, "usr")
	trains(t, root, "/usr/bin/skein")
}

func TestAnArchiveIsUnpackedAnywhere(t *testing.T) {
	root := t.TempDir()
	prefix := filepath.Join(root, "opt/skein")
	if err := os.MkdirAll(prefix, 0o755); err != nil {
		t.Fatal(err)
	}
	run(t, "tar", "-xzf", made(t, "*_linux_"+runtime.GOARCH+".tar.gz"), "--strip-components=1", "-C", prefix)
	whole(t, root, "opt/skein")
	trains(t, root, "/opt/skein/bin/skein")
}

// unpacked writes the files of an image to a folder.
func unpacked(t *testing.T, archive, root string) {
	t.Helper()
	parts := t.TempDir()
	run(t, "tar", "-xf", archive, "-C", parts)
	var manifest []struct{ Layers []string }
	b, err := os.ReadFile(filepath.Join(parts, "manifest.json"))
	if err != nil || json.Unmarshal(b, &manifest) != nil || len(manifest) != 1 {
		t.Fatalf("%s: %v, %s", archive, err, b)
	}
	for _, layer := range manifest[0].Layers {
		run(t, "tar", "-xzf", filepath.Join(parts, layer), "-C", root)
	}
}

func TestAnImageHoldsAllThatItsProgramNeeds(t *testing.T) {
	root := t.TempDir()
	unpacked(t, made(t, "skein-image_*_"+runtime.GOARCH+".tar"), root)
	if _, err := os.Stat(filepath.Join(root, "licences/THIRD-PARTY-LICENSES")); err != nil {
		t.Error(err)
	}
	trains(t, root, "/skein")
}

// programOf returns the program in an archive.
func programOf(t *testing.T, archive string) []byte {
	t.Helper()
	f, err := os.Open(archive)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err != nil {
			t.Fatalf("%s has no bin/skein: %v", archive, err)
		}
		if strings.HasSuffix(h.Name, "/bin/skein") {
			b, err := io.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			return b
		}
	}
}

func TestTheProgramTakesAtMostFortyMegabytes(t *testing.T) {
	if size := len(programOf(t, made(t, "*_linux_"+runtime.GOARCH+".tar.gz"))); size > 40_000_000 {
		t.Errorf("skein has %d bytes; `go list -deps ./cmd/skein` shows what it links", size)
	}
}

func TestEachProcessorGetsItsProgram(t *testing.T) {
	made(t, "SHA256SUMS")
	archives, err := filepath.Glob(filepath.Join(os.Getenv("SKEIN_PACKAGES"), "*_linux_*.tar.gz"))
	if err != nil || len(archives) == 0 {
		t.Fatal(archives, err)
	}
	for _, archive := range archives {
		f, err := elf.NewFile(bytes.NewReader(programOf(t, archive)))
		if err != nil {
			t.Fatal(err)
		}
		want := elf.EM_X86_64
		if strings.Contains(archive, "arm64") {
			want = elf.EM_AARCH64
		}
		if f.Machine != want {
			t.Errorf("%s holds a program for %s", archive, f.Machine)
		}
	}
}

func TestTheSBOMIsThatOfThePackagedProgram(t *testing.T) {
	text, err := os.ReadFile(made(t, "skein_*_linux_"+runtime.GOARCH+".cdx.json"))
	if err != nil {
		t.Fatal(err)
	}
	sum := sha256.Sum256(programOf(t, made(t, "*_linux_"+runtime.GOARCH+".tar.gz")))
	for _, want := range []string{hex.EncodeToString(sum[:]), "pkg:golang/github.com/hashicorp/raft@v"} {
		if !bytes.Contains(text, []byte(want)) {
			t.Errorf("it lacks %s", want)
		}
	}
}

func TestTheUnitsAndPagesAreWellFormed(t *testing.T) {
	root := t.TempDir()
	run(t, "tar", "-xzf", made(t, "*_linux_"+runtime.GOARCH+".tar.gz"), "--strip-components=1", "-C", root)
	t.Run("pages", func(t *testing.T) {
		need(t, "man", "man-db")
		pages, _ := filepath.Glob(filepath.Join(root, "share/man/man1/*"))
		for _, page := range pages {
			cmd := exec.Command("man", "--warnings", "-l", page)
			var errs bytes.Buffer
			cmd.Stderr = &errs
			if text, err := cmd.Output(); err != nil || errs.Len() > 0 || len(text) == 0 {
				t.Errorf("%s: %v, %s", filepath.Base(page), err, errs.String())
			}
		}
	})
	t.Run("units", func(t *testing.T) {
		need(t, "systemd-analyze", "systemd")
		for _, unit := range []string{"skein-coordinator.service", "skein-worker.service", "skein-serve.service"} {
			text, err := os.ReadFile(filepath.Join(root, "lib/systemd/system", unit))
			if err != nil {
				t.Fatal(err)
			}
			// The program is in the folder of the unpacked archive, so the unit needs its path.
			path := filepath.Join(root, unit)
			if err := os.WriteFile(path, []byte(strings.Replace(string(text), "ExecStart=skein", "ExecStart="+root+"/bin/skein", 1)), 0o644); err != nil {
				t.Fatal(err)
			}
			if said := run(t, "systemd-analyze", "verify", "--man=no", path); strings.Contains(said, unit) {
				t.Errorf("%s", said)
			}
		}
	})
}
