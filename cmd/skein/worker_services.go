package main

import (
	"cmp"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/machine"
	"github.com/skein-ml/skein/internal/vfs"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/serve"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/replica"
)

// serviceKinds are the kinds of service of which the worker runs replicas.
func (c *workerConfig) serviceKinds() map[string]replica.Kind {
	return map[string]replica.Kind{skeinv1.KindModel: serve.Replicas(c.replicaEnv)}
}

// replicaEnv opens the worker's device for a replica, which closes it.
func (c *workerConfig) replicaEnv(class string) (admit.Env, error) {
	dev, err := openDevice(cmp.Or(class, c.class), c.Threads, c.gpu)
	if err != nil {
		return admit.Env{}, err
	}
	free := memoryFor(dev, machine.Look(".").MemoryFree)
	if c.memory > 0 && (free == 0 || free > c.Memory) {
		free = c.Memory
	}
	return admit.Env{FS: vfs.OS, Device: dev, Program: version, MemoryFree: free, Emit: func(e console.Event) { c.Logger.Info(e.Name(), "text", e.Line()) }}, nil
}
