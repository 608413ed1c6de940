package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/skein-ml/skein/device/cuda"
	"github.com/skein-ml/skein/internal/machine"
)

// runWorkers runs a worker process for each GPU that --gpus names, until all have ended. One that fails leaves the
// others alone.
func runWorkers(c *cobra.Command, std streams, cfg workerConfig) error {
	workers, err := gpuWorkers(std, cfg.gpus)
	if err != nil {
		return err
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	for i, w := range workers {
		args, err := argsForGPU(c.Flags(), cfg, i, w.gpu, len(workers))
		if err != nil {
			return usageError{err}
		}
		workers[i].command = append([]string{self}, args...)
	}
	lifeline(std, cfg.untilStop)
	var all sync.WaitGroup
	failed := make([]error, len(workers))
	for i, w := range workers {
		all.Go(func() {
			if err := w.supervise(c.Context(), std); err != nil {
				failed[i] = fmt.Errorf("the worker of GPU %d: %w", w.gpu, err)
				fmt.Fprintf(std.err, "skein: %v\n", failed[i])
			}
		})
	}
	all.Wait()
	return errors.Join(failed...)
}

// gpuWorker is the worker of one GPU. Its process sees only that GPU, and by its UUID: numbers change when a GPU falls off the bus.
type gpuWorker struct {
	gpu     int
	uuid    string
	command []string
}

// gpuWorkers has a worker for each GPU that text names. "all" leaves out those that are too old or out of order, and says so.
func gpuWorkers(std streams, text string) ([]gpuWorker, error) {
	m, err := cuda.List()
	if err != nil {
		return nil, startError(fmt.Errorf("--gpus: %w", err))
	}
	for _, uuid := range m.Hidden {
		m.GPUs = append(m.GPUs, cuda.GPU{UUID: uuid})
	}
	var workers []gpuWorker
	if text == "all" {
		for n, g := range m.GPUs {
			if g.Problem != "" && !g.Busy {
				fmt.Fprintf(std.err, "skein: left out: %s\n", g.Problem)
				continue
			}
			workers = append(workers, gpuWorker{gpu: n, uuid: g.UUID})
		}
		if len(workers) == 0 {
			return nil, usageError{errors.New("--gpus: no GPU of this machine can be used")}
		}
		return workers, nil
	}
	used := map[int]bool{}
	for part := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(part)
		if err != nil || n < 0 || n >= len(m.GPUs) || used[n] {
			return nil, usageError{fmt.Errorf("--gpus is %q; give all, or different numbers below %d, such as 0,1", text, len(m.GPUs))}
		}
		used[n] = true
		workers = append(workers, gpuWorker{gpu: n, uuid: m.GPUs[n].UUID})
	}
	return workers, nil
}

// argsForGPU is the command line of worker i of n: that of all of them, with a name, a folder, ports and a share of the
// threads of its own.
func argsForGPU(given *pflag.FlagSet, cfg workerConfig, i, gpu, n int) ([]string, error) {
	threads := cfg.Threads
	if threads == 0 {
		threads = machine.Look(".").Threads()
	}
	own := map[string]string{"gpus": "", "gpu": "0", "name": fmt.Sprintf("%s-gpu%d", cfg.Name, gpu), "threads": strconv.Itoa(max(1, threads/n)),
		"until-stdin-ends": "true"}
	if cfg.Dir != "" {
		own["dir"] = fmt.Sprintf("%s-gpu%d", cfg.Dir, gpu)
	}
	var err error
	given.Visit(func(f *pflag.Flag) {
		switch f.Name {
		case "ring-listen", "ring-advertise", "stream-listen", "stream-advertise", "serve-listen", "serve-advertise", "monitor", "gossip-listen", "gossip-advertise":
			moved, e := laterPort(f.Value.String(), i)
			own[f.Name], err = moved, errors.Join(err, e)
		}
	})
	args := []string{"worker"}
	given.Visit(func(f *pflag.Flag) {
		if _, changed := own[f.Name]; changed {
			return
		}
		text := f.Value.String()
		if list, ok := f.Value.(pflag.SliceValue); ok {
			text = strings.Join(list.GetSlice(), ",")
		}
		args = append(args, "--"+f.Name+"="+text)
	})
	for _, name := range []string{"gpu", "name", "threads", "until-stdin-ends", "dir", "ring-listen", "ring-advertise", "stream-listen", "stream-advertise", "serve-listen", "serve-advertise",
		"monitor", "gossip-listen", "gossip-advertise"} {
		if text, ok := own[name]; ok {
			args = append(args, "--"+name+"="+text)
		}
	}
	return args, err
}

// laterPort is address with a port that is i higher. A port that is 0 stays: any free one.
func laterPort(address string, i int) (string, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", err
	}
	n, err := strconv.Atoi(port)
	if err != nil || n == 0 {
		return address, err
	}
	return net.JoinHostPort(host, strconv.Itoa(n+i)), nil
}

// The pause before a worker is started again doubles from the first to the longest, until a process lives longer than that.
const (
	restartPause    = time.Second
	restartPauseMax = time.Minute
)

// supervise runs the worker, and starts it again for as long as a new process may do better.
func (w gpuWorker) supervise(ctx context.Context, std streams) error {
	for pause := restartPause; ; pause = min(2*pause, restartPauseMax) {
		began := time.Now()
		err := w.run(ctx, std)
		settled := time.Since(began) > restartPauseMax
		if !restartHelps(err, settled) {
			return err
		} else if ctx.Err() != nil { // it was starting, or had failed, when the end came
			return nil
		}
		if settled {
			pause = restartPause
		}
		fmt.Fprintf(std.err, "skein: the worker of GPU %d has ended (%v), and starts again in %v\n", w.gpu, err, pause)
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
	}
}

// restartHelps tells by the end of a worker's process whether to start another one: after a GPU's fault, a signal, or a crash. A
// crash has the status of a wrong command line, but comes when the process has settled.
func restartHelps(err error, settled bool) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && (exit.ExitCode() == exitRestart || !exit.Exited() || exit.ExitCode() == exitUsage && settled)
}

// run runs one process of the worker, and asks it to drain when ctx ends.
func (w gpuWorker) run(ctx context.Context, std streams) error {
	cmd := exec.Command(w.command[0], w.command[1:]...)
	cmd.Stdout, cmd.Stderr = std.out, std.err
	cmd.Env = append(os.Environ(), cuda.VisibleVariable+"="+w.uuid)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C reaches it once: a second signal would end it without draining
	rope, err := cmd.StdinPipe()                          // the worker ends when this pipe does
	if err != nil {
		return err
	}
	defer rope.Close()
	if err := cmd.Start(); err != nil {
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(syscall.SIGTERM) }) // it has ended, if this fails
	defer stop()
	return cmd.Wait()
}
