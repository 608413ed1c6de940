package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/console"
)

func newDeployList(std streams) *cobra.Command {
	var cfg deployConfig
	c := &cobra.Command{
		Use:     "list",
		Short:   "List a cluster's services",
		Long:    `List services, with their ready replicas and the sequences that these run and queue.`,
		Example: `  skein deploy list`,
		Args:    args(),
		RunE: func(c *cobra.Command, _ []string) error {
			if err := checkList(cfg.output); err != nil {
				return err
			}
			return cfg.cluster.with(c.Context(), std, func(ctx context.Context, c *client.Client) error {
				got, err := c.Services(ctx)
				if err != nil {
					return err
				}
				var all []client.Service
				for _, s := range got {
					all = append(all, client.ViewService(s))
				}
				return list(std, cfg.output, all, func() string { return serviceTable(all) })
			})
		},
	}
	cfg.cluster.add(c)
	listFlag(c, &cfg.output)
	return c
}

func serviceTable(all []client.Service) string {
	if len(all) == 0 {
		return "no services; make one with `skein deploy NAME=PATH`\n"
	}
	var rows [][]string
	for _, s := range all {
		running, waiting := 0, 0
		for _, r := range s.Replicas {
			running, waiting = running+r.Running, waiting+r.Waiting
		}
		rows = append(rows, []string{s.Name, fmt.Sprintf("%d/%d", s.Ready, s.Wanted), s.InUse, fmt.Sprint(s.Priority), fmt.Sprint(running), fmt.Sprint(waiting), s.Reason})
	}
	return console.Table([]string{"SERVICE", "READY", "IN USE", "PRIORITY", "RUNNING", "WAITING", "REASON"}, rows)
}

func replicaTable(s client.Service) string {
	if len(s.Replicas) == 0 {
		return ""
	}
	var rows [][]string
	for _, r := range s.Replicas {
		state := r.State
		if r.Outdated {
			state += ", outdated"
		}
		rows = append(rows, []string{fmt.Sprint(r.Number), r.Worker, state, strings.Join(r.Loaded, ", "), fmt.Sprint(r.Running), fmt.Sprint(r.Waiting), r.URL})
	}
	return console.Table([]string{"REPLICA", "WORKER", "STATE", "LOADED", "RUNNING", "WAITING", "URL"}, rows)
}

func newDeployDescribe(std streams) *cobra.Command {
	var cfg deployConfig
	c := &cobra.Command{
		Use:     "describe SERVICE",
		Short:   "Show a service's replicas and events",
		Long:    `Show a service: its settings, each replica with its URL, and why each was placed or drained.`,
		Example: `  skein deploy describe support`,
		Args:    args("SERVICE"),
		RunE: func(c *cobra.Command, args []string) error {
			if err := checkList(cfg.output); err != nil {
				return err
			}
			return cfg.cluster.with(c.Context(), std, func(ctx context.Context, c *client.Client) error {
				got, err := c.Service(ctx, args[0])
				if err != nil {
					return err
				}
				s := client.ViewService(got)
				return one(std, cfg.output, s, func() string { return describeService(s) })
			})
		},
	}
	cfg.cluster.add(c)
	listFlag(c, &cfg.output)
	return c
}

func describeService(s client.Service) string {
	place := "a worker for each replica"
	if s.Shared {
		place = "beside training"
	}
	text := fmt.Sprintf("service     %s\nreplicas    %s\npriority    %d, %s\nsettings    %s\n", s.Name, s.Summary(), s.Priority, place, s.Settings)
	if c := s.Canary; c != nil {
		text += fmt.Sprintf("canary      %s, %v%% of the conversations\n", c.Version, c.Percent)
	}
	if len(s.Replicas) > 0 {
		text += "\n" + replicaTable(s)
	}
	var events [][]string
	for _, e := range s.Events {
		events = append(events, []string{e.At.Local().Format(time.DateTime), e.Kind, e.Text})
	}
	return text + "\n" + console.Table([]string{"TIME", "EVENT", "WHY"}, events)
}

func newDeployScale(std streams) *cobra.Command {
	var cfg deployConfig
	var replicas int32
	c := &cobra.Command{
		Use:     "scale SERVICE --replicas N",
		Short:   "Set a service's number of replicas",
		Long:    `Set a service's number of replicas. Those that go finish their requests first. With 0 the service stays, and has no worker.`,
		Example: `  skein deploy scale support --replicas 1`,
		Args:    args("SERVICE"),
		RunE: func(c *cobra.Command, args []string) error {
			if !c.Flags().Changed("replicas") {
				return usageError{errors.New("to how many? give --replicas N")}
			}
			if err := checkList(cfg.output); err != nil {
				return err
			}
			return cfg.cluster.with(c.Context(), std, func(ctx context.Context, c *client.Client) error {
				if err := c.ScaleService(ctx, args[0], replicas); err != nil {
					return err
				}
				return showSettled(ctx, std, c, args[0], cfg.wait, cfg.output)
			})
		},
	}
	cfg.cluster.add(c)
	c.Flags().Int32Var(&replicas, "replicas", 0, "number of replicas")
	deployWaitFlag(c, &cfg.wait)
	listFlag(c, &cfg.output)
	return c
}

func newDeployRemove(std streams) *cobra.Command {
	var cfg deployConfig
	c := &cobra.Command{
		Use:     "remove SERVICE",
		Short:   "Remove a service",
		Long:    `Remove a service. Its replicas finish their requests, and give their workers back. No file is deleted.`,
		Example: `  skein deploy remove support`,
		Args:    args("SERVICE"),
		RunE: func(c *cobra.Command, args []string) error {
			return cfg.cluster.with(c.Context(), std, func(ctx context.Context, c *client.Client) error {
				if err := c.RemoveService(ctx, args[0]); err != nil {
					return err
				}
				state, err := awaitRemoval(ctx, c, args[0], cfg.wait)
				if err == nil {
					_, err = fmt.Fprintf(std.out, "%s  %s\n", args[0], state)
				}
				return err
			})
		},
	}
	cfg.cluster.add(c)
	deployWaitFlag(c, &cfg.wait)
	return c
}

// awaitRemoval waits for a while until a service is gone, and says whether it is.
func awaitRemoval(ctx context.Context, c *client.Client, name string, wait time.Duration) (string, error) {
	for deadline := time.Now().Add(wait); ; time.Sleep(serviceLook) {
		s, err := c.Service(ctx, name)
		switch {
		case client.NotFound(err):
			return "removed", nil
		case err != nil:
			return "", err
		case !s.GetRemoved():
			return "", fmt.Errorf("%s was deployed again while its replicas drained", name)
		case time.Now().After(deadline):
			return "removed; its replicas drain", nil
		}
	}
}
