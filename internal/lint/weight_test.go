package lint

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// heavy lists libraries that skein does not link, directly or through others, and what stands in their place. Each
// would add megabytes to the program and many seconds to every first build.
var heavy = map[string]string{
	"k8s.io/":                  "k8s/access asks kubectl, and k8s/convention has the names",
	"sigs.k8s.io/":             "k8s/access asks kubectl, and k8s/convention has the names",
	"github.com/minio/":        "checkpoint/store/s3 speaks the protocol itself",
	"github.com/goccy/go-json": "with the tag tinygo, Arrow takes encoding/json",
}

func TestTheProgramLinksNoHeavyLibrary(t *testing.T) {
	cmd := exec.Command("go", "list", "-deps", "-tags", "tinygo,grpcnotrace", "-f", "{{.ImportPath}} {{join .Imports \" \"}}", "./cmd/skein")
	cmd.Dir, cmd.Stderr = root, os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	for line := range strings.Lines(string(out)) {
		words := strings.Fields(line)
		for library, instead := range heavy {
			for _, imported := range words[1:] {
				if strings.HasPrefix(imported, library) && !strings.HasPrefix(words[0], library) {
					t.Errorf("cmd/skein links %s, which %s imports; %s", imported, words[0], instead)
				}
			}
		}
	}
}
