package main

import (
	"fmt"
	"syscall"
	"time"

	"github.com/skein-ml/skein/client"
)

// stormService is the service of a long run of faults. It runs beside the job, and has all its replicas again after each fault.
const stormService = "tiny"

// ofServices are the faults that are aimed at it.
var ofServices = []fault{
	{"replica killed", (*storm).killReplica, false, false},
	{"replica leaves", (*storm).drainReplica, false, true},
	{"service scaled", (*storm).scaleService, false, false},
	{"service changed", (*storm).changeService, false, false},
}

func (s *storm) deploy(more ...string) {
	s.Helper()
	s.must(append([]string{"deploy", stormService + "=./model", "--shared"}, more...)...)
	s.deployed = true
}

// replicaHost draws a worker that runs a replica.
func (s *storm) replicaHost() string {
	replicas := s.settled(stormService).Replicas
	return replicas[s.rng.IntN(len(replicas))].Worker
}

func (s *storm) killReplica(client.Job) string {
	victim := s.replicaHost()
	s.kill(victim)
	time.Sleep(s.upTo(1500 * time.Millisecond))
	s.restart(victim)
	return victim
}

func (s *storm) drainReplica(client.Job) string {
	victim := s.replicaHost()
	s.signal(victim, syscall.SIGTERM)
	if status := s.processes[victim].wait(s.T); status != exitOK {
		s.Fatalf("%s leaves with status %d\n%s", victim, status, s.logs())
	}
	s.restart(victim)
	return victim
}

func (s *storm) scaleService(client.Job) string {
	n := fmt.Sprint(1 + s.rng.IntN(faultWorkers-1))
	s.must("deploy", "scale", stormService, "--replicas", n)
	return "to " + n + " replicas"
}

func (s *storm) changeService(client.Job) string {
	s.deploy("--at-once", fmt.Sprint(1+s.rng.IntN(64)))
	return stormService
}
