package scheduler

import (
	"cmp"
	"strconv"
	"testing"
	"time"

	"github.com/skein-ml/skein/coordinator/fsm"
	"github.com/skein-ml/skein/coordinator/fsm/fsmtest"
)

// serviceCommand plays: offers w1 … · deploy name replicas=2 priority=10 shared=1 settings=x · undeploy name ·
// replica 1 … is=ready · leaves w1 at=1s. It tells whether the command is one of these.
func serviceCommand(t *testing.T, s *fsmtest.Story, cmd fsmtest.Command, seen *Replicas) bool {
	number := func(text string) int {
		n, err := strconv.Atoi(cmp.Or(text, "0"))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if seen.Health == nil {
		*seen = Replicas{Health: map[uint64]Health{}, Kinds: map[string][]string{}, FailedOn: map[string]map[string]bool{}, Draining: map[string]time.Time{}}
	}
	switch cmd.Word {
	case "offers":
		for _, w := range cmd.Args {
			seen.Kinds[w] = []string{"model"}
		}
	case "deploy":
		s.Apply(t, &fsm.Deploy{Name: cmd.Args[0], Type: "model", Replicas: number(cmd.Keys["replicas"]), Priority: number(cmd.Keys["priority"]),
			Shared: cmd.Keys["shared"] != "", Settings: []byte(cmd.Keys["settings"])})
		seen.FailedOn[cmd.Args[0]] = map[string]bool{}
	case "undeploy":
		s.Apply(t, &fsm.Undeploy{Service: cmd.Args[0]})
	case "replica":
		for _, text := range cmd.Args {
			n := uint64(number(text))
			seen.Health[n] = map[string]Health{"starting": Starting, "ready": Ready, "failed": Failed, "stopped": Stopped}[cmd.Keys["is"]]
			for _, v := range s.State.Services {
				if r := v.Replica(n); r != nil && seen.Health[n] == Failed {
					seen.FailedOn[v.Name][r.Worker] = true
				}
			}
		}
	case "leaves":
		w := s.State.Workers[cmd.Args[0]]
		s.Apply(t, &fsm.Drain{Worker: w.Name, Incarnation: w.Incarnation})
		seen.Draining[w.Name] = cmd.At()
	default:
		return false
	}
	return true
}
