package router

import (
	"bufio"
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
)

// tableOf has so many replicas of s@1, and returns a function that places a prompt.
func tableOf(replicas int) (*table, func(prompt string) *lease) {
	s, t := service("s@1"), newTable()
	for i := range replicas {
		s.Replicas = append(s.Replicas, ready(uint64(i), fmt.Sprint("url", i), "s@1"))
	}
	t.replace([]*skeinv1.Service{s})
	return t, func(prompt string) *lease { return t.acquire(t.now.byName["s"], prefixHashes("", []byte(prompt)), nil) }
}

func TestConversationsStayWhereTheyBeganAndSpreadOverReplicas(t *testing.T) {
	table, place := tableOf(4)
	homes, used := map[int]uint64{}, map[uint64]bool{}
	for turn := range 5 {
		var running []*lease
		for c := range 12 {
			l := place(strings.Repeat(fmt.Sprintf("%200d", c*1000+7), 2+turn))
			if home, known := homes[c]; known && (l.number != home || !l.warm) {
				t.Errorf("conversation %d has moved from replica %d to %d", c, home, l.number)
			}
			homes[c], used[l.number], running = l.number, true, append(running, l)
		}
		for _, l := range running {
			table.release(l, false)
		}
	}
	if len(used) != 3 { // all begin with 128 spaces, so each replica takes four before the next gets one
		t.Errorf("they are on the replicas %v", used)
	}
}

func TestOneSystemPromptDoesNotFillOneReplica(t *testing.T) {
	for prompt, spread := range map[string]int{strings.Repeat("system ", 100): 6, "short": 0} {
		table, place := tableOf(4)
		for range 100 {
			place(prompt)
		}
		var loads []int
		for _, e := range table.endpoints {
			loads = append(loads, e.load())
		}
		if slices.Max(loads)-slices.Min(loads) > spread {
			t.Errorf("%.10s: %v", prompt, loads)
		}
	}
}

func TestAReplicaThatFailsIsTheLastResortUntilItAnswers(t *testing.T) {
	table, place := tableOf(2)
	failed := place("")
	table.release(failed, true)
	for range 5 {
		if place("").endpoint == failed.endpoint {
			t.Fatal("it gets requests that another can take")
		}
	}
	table.probed(failed.endpoint, nil, failed.failed, 0)
	if place("").endpoint != failed.endpoint {
		t.Error("it gets no request after a good probe")
	}
}

func TestPrefixesAreBounded(t *testing.T) {
	var p prefixes
	for h := range uint64(3 * prefixesMax) {
		p.add([]uint64{h}, 7)
	}
	_, first := p.longest([]uint64{0})
	if replica, recent := p.longest([]uint64{prefixesMax, 1 << 40}); first || !recent || replica != 7 || len(p.newer)+len(p.older) > 2*prefixesMax {
		t.Errorf("it has %d and %d; the first: %v, a recent one: %v", len(p.newer), len(p.older), first, recent)
	}
	if n := len(prefixHashes("", make([]byte, 1<<20))); n > 130 {
		t.Errorf("a megabyte has %d hashes", n)
	}
}

func FuzzEventsAreWholeAndLoseNoByte(f *testing.F) {
	f.Add([]byte("event: ping\ndata: {}\n\n: at work\n\ndata: [DONE]\n\ndata: {\"half"))
	f.Add([]byte("\n\n\n"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		from := bufio.NewReaderSize(bytes.NewReader(stream), 16)
		for {
			event, err := readEvent(from)
			want, rest, found := bytes.Cut(stream, []byte("\n\n"))
			if found != (err == nil) || found && string(event) != string(want)+"\n\n" {
				t.Fatalf("%q, %v of %q", event, err, stream)
			}
			if stream = rest; !found {
				return
			}
		}
	})
}
