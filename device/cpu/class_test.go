package cpu_test

import (
	"cmp"
	"testing"

	"github.com/skein-ml/skein/device/devicetest"
)

// digests are the hashes of each numeric class's results for fixed data. A class never changes its bits. A change
// that needs another hash has to raise the revision in path.go, and add a line here.
var digests = map[string]string{
	"avx2 r3":             "e56599e46638fd9c93b19303",
	"avx512 r3":           "e56599e46638fd9c93b19303",
	"avx512-bf16 r4":      "d27aa544210eeca196bcf879",
	"avx512-bf16-high r3": "36ca23c31c35aaa7feb785f2",
	"amx-bf16-high r3":    "6577e40144abefcc3c252e32",
	"amx-bf16 r5":         "b108bdba70d227bac3d71d9b",
	"generic r1":          "ad73fe93e76de6445671ee8b",
	"avx2 r2":             "4da537c116849105de9f3b1b",
	"avx512 r2":           "4da537c116849105de9f3b1b",
	"avx512-bf16 r3":      "96f6b0f8de19aa16b7ef9feb",
	"avx512-bf16-high r2": "7ac9cf62a2174708490bd5ff",
	"amx-bf16-high r2":    "a5952b72e65d29f78ef13c41",
	"amx-bf16 r2":         "f51040c6b0a7c63f598a7f7e",
	"amx-bf16 r3":         "332a3d5a6c83524d3ab0869c",
	"amx-bf16 r4":         "332a3d5a6c83524d3ab0869c",
}

// plainDigests are hashes for operations that were added later. They did not raise a revision, because they changed
// no existing bits.
var plainDigests = map[string]string{
	"generic r1":          "0c32f019d7a987d69dcbf6c9",
	"avx2 r2":             "e57599d0f4cd05247b88f60c",
	"avx512 r2":           "e57599d0f4cd05247b88f60c",
	"avx512-bf16 r3":      "e57599d0f4cd05247b88f60c",
	"avx512-bf16-high r2": "e57599d0f4cd05247b88f60c",
	"amx-bf16-high r2":    "e57599d0f4cd05247b88f60c",
	"amx-bf16 r2":         "e57599d0f4cd05247b88f60c",
	"amx-bf16 r3":         "e57599d0f4cd05247b88f60c",
	"amx-bf16 r4":         "e57599d0f4cd05247b88f60c",
}

// familyDigests are hashes for operations that only some families need.
var familyDigests = map[string]string{
	"avx2 r3":             "c2d39aaa261ab6d27255df49",
	"avx512 r3":           "c2d39aaa261ab6d27255df49",
	"avx512-bf16 r4":      "30d93797d3f9170fd19d479f",
	"avx512-bf16-high r3": "16cdf4834aca70aefc4f48a7",
	"amx-bf16-high r3":    "2b3b52b39cdc6cc3d4a510b4",
	"amx-bf16 r5":         "e036768a901a249fe8963907",
	"amx-bf16 r2":         "d61d19a5fd1561d6c257228c",
	"amx-bf16 r3":         "cb6b0140e6fcf0a9f8e12d02",
	"amx-bf16 r4":         "cb6b0140e6fcf0a9f8e12d02",
	"avx512 r2":           "c67911279874c025b60cd8f4",
	"avx512-bf16 r3":      "8afb2e12b41b41852445c3bc",
	"avx2 r2":             "c67911279874c025b60cd8f4",
	"generic r1":          "951503b26aa1f2cbc40f3bc9",
	"amx-bf16-high r2":    "41d994a700ab87a15cfab9f5",
	"avx512-bf16-high r2": "02956713b1d9a35237ec9a16",
}

// expertDigests are hashes for mixtures of experts.
var expertDigests = map[string]string{
	"amx-bf16 r2":         "8a3181209008667dde6f33a9",
	"amx-bf16 r3":         "8a3181209008667dde6f33a9",
	"amx-bf16 r4":         "8a3181209008667dde6f33a9",
	"avx512 r2":           "00806180d1f22a152444f2eb",
	"avx512-bf16 r3":      "7accba132747e9ab0dde61e9",
	"avx2 r2":             "00806180d1f22a152444f2eb",
	"generic r1":          "9fffd57cd77992edf4e38fb5",
	"amx-bf16-high r2":    "a8bd61cf9cd9354b8aedf468",
	"avx512-bf16-high r2": "170bce883ce0f6b4e76f30e3",
}

// thinDigests are hashes for adapters beside a product.
var thinDigests = map[string]string{
	"avx2 r2":             "9f80a4ec2048efd9c5b4f6f7",
	"avx512 r2":           "9f80a4ec2048efd9c5b4f6f7",
	"avx512-bf16 r3":      "9f80a4ec2048efd9c5b4f6f7",
	"avx512-bf16-high r2": "177b88a3826aa86324b23bf5",
	"amx-bf16-high r2":    "09013d2ff9c6cb31e233065c",
	"amx-bf16 r2":         "9f80a4ec2048efd9c5b4f6f7",
	"amx-bf16 r3":         "9f80a4ec2048efd9c5b4f6f7",
	"amx-bf16 r4":         "ade126cfedad771a6e59a26e",
}

// trainsAs names, for revisions that changed nothing but decoding, the one before. Hashes without decoding stand under that one.
var trainsAs = map[string]string{
	"avx2 r3":             "avx2 r2",
	"avx512 r3":           "avx512 r2",
	"avx512-bf16 r4":      "avx512-bf16 r3",
	"avx512-bf16-high r3": "avx512-bf16-high r2",
	"amx-bf16-high r3":    "amx-bf16-high r2",
	"amx-bf16 r5":         "amx-bf16 r4",
}

// A coordinator refuses a worker that offers more.
func TestThereAreAtMostSixteenClasses(t *testing.T) {
	if n := len(allClasses()); n > 16 {
		t.Errorf("%d classes: drop the oldest revision", n)
	}
}

func TestAClassKeepsItsBits(t *testing.T) {
	for _, p := range allClasses() {
		t.Run(p.Class, func(t *testing.T) {
			if !p.Available {
				t.Skipf("SKIPPED: this machine lacks %s", p.Why)
			}
			d := opener(t, p.Class, 2)()
			defer d.Close()
			if got := devicetest.Digest(t, d); got != digests[p.Class] {
				t.Errorf("class %q has digest %s, want %s", p.Class, got, digests[p.Class])
			}
			if got := devicetest.FamilyDigest(t, d); got != familyDigests[p.Class] {
				t.Errorf("class %q has digest %s for single families, want %s", p.Class, got, familyDigests[p.Class])
			}
			training := cmp.Or(trainsAs[p.Class], p.Class)
			if got := devicetest.ExpertDigest(t, d); got != expertDigests[training] {
				t.Errorf("class %q has digest %s for experts, want %s", p.Class, got, expertDigests[training])
			}
			if got := devicetest.ThinDigest(t, d); got != thinDigests[training] {
				t.Errorf("class %q has digest %s for adapters, want %s", p.Class, got, thinDigests[training])
			}
			if got := devicetest.PlainDigest(t, d); got != plainDigests[training] {
				t.Errorf("class %q has digest %s for plain layers, want %s", p.Class, got, plainDigests[training])
			}
		})
	}
}
