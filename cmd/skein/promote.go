package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	"github.com/skein-ml/skein/internal/vfs"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/registry"
	"github.com/skein-ml/skein/registry/folder"
)

// promoteConfig is skein promote and skein rollback.
type promoteConfig struct {
	modelFlags
	request *skeinv1.PromoteRequest
	from    int
	wait    time.Duration
	canary  canaryFlags
}

func (p *promoteConfig) add(c *cobra.Command, std streams) {
	p.modelFlags.add(c)
	c.Flags().StringVar(&p.request.Why, "why", "", "the reason, for the model's history")
	c.Flags().IntVar(&p.from, "from", 0, "change nothing unless this version is in use")
	deployWaitFlag(c, &p.wait)
	c.RunE = func(c *cobra.Command, args []string) error {
		return p.with(c.Context(), std, args[0], !p.request.GetRollback(), func(ctx context.Context, c *client.Client, m *registry.Model, v *registry.Version) error {
			return p.run(ctx, std, c, m, v)
		})
	}
}

func newPromote(std streams) *cobra.Command {
	cfg := promoteConfig{request: &skeinv1.PromoteRequest{}}
	c := &cobra.Command{
		Use:   "promote NAME@N",
		Short: "Put a version of a model into use",
		Long: `Put a version into use, and wait until the model's replicas have loaded it. They keep the
version before it loaded. If one cannot load the new version, it is rolled back.

The gate refuses a version that is significantly worse than the one in use on questions
that both have answered, or that cannot be compared with it. See docs/REGISTRY.md.`,
		Example: `  skein promote pronounce@1 --why "the first version"
  skein promote pronounce@2 --anyway`,
		Args: args("NAME@N"),
	}
	cfg.add(c, std)
	cfg.canary.add(c)
	c.Flags().BoolVar(&cfg.request.Anyway, "anyway", false, "promote although the gate refuses; the history says so")
	return c
}

func newRollback(std streams) *cobra.Command {
	cfg := promoteConfig{request: &skeinv1.PromoteRequest{Rollback: true}}
	c := &cobra.Command{
		Use:   "rollback NAME",
		Short: "Go back to the version that was in use before",
		Long: `Undo the last promotion, without the gate. Replicas still have that version loaded, so it
answers at once. Another rollback undoes the promotion before. While the model has a
canary, a rollback ends that alone, unless --from names the version in use. With --from
and the canary's number, nothing changes if the canary has already ended.`,
		Example: `  skein rollback pronounce --why "answers in the wrong language"`,
		Args:    args("NAME"),
	}
	cfg.add(c, std)
	return c
}

func (p *promoteConfig) run(ctx context.Context, std streams, c *client.Client, m *registry.Model, v *registry.Version) error {
	r := p.request
	r.Model, r.Revision, r.By = m.Name, m.Revision, userName()
	switch {
	case r.GetRollback() && v != nil:
		return usageError{fmt.Errorf("a rollback takes no version: `skein rollback %s`, or `skein promote %s`", m.Name, m.Title(v.Number))}
	case r.GetRollback() && m.RunningCanary() != nil && (p.from == 0 || p.from == m.RunningCanary().Version):
		return p.endCanary(ctx, std, c, m)
	case p.from != 0 && p.from != m.InUse:
		return fmt.Errorf("%s is not in use, so nothing was changed; see `skein models show %s`", m.Title(p.from), m.Name)
	case r.GetRollback():
		v = m.Version(m.RollbackTarget())
	case v.Number == m.InUse && p.canary.ID == "":
		return std.report(p.output, registry.Change{From: v.Number, To: v.Number}, m.Title(v.Number)+"  is in use already\n")
	default:
		r.Version = int32(v.Number)
	}
	if v != nil {
		seen, err := folder.Look(vfs.OS, v)
		if err == nil && seen && !r.GetRollback() { // a rollback does not wait for hashes
			err = folder.Check(ctx, vfs.OS, v.Path, v.Files)
		}
		if err != nil && r.GetRollback() && v.Number == m.Previous { // replicas may still have it in memory
			fmt.Fprintf(std.err, "skein: warning: new replicas cannot load %s: %v\n", m.Title(v.Number), err)
		} else if err != nil {
			return fmt.Errorf("%s cannot be used: %w", m.Title(v.Number), err)
		}
	}
	if p.canary.ID != "" {
		return p.startCanary(ctx, std, c, m)
	}
	change, revision, err := c.Promote(ctx, r)
	if err != nil {
		return err
	}
	defer tellMLflow(ctx, std, c, m.Name)
	title := m.Title(change.To)
	failure, err := p.loaded(ctx, c, m.Name, title)
	switch {
	case err != nil:
		return err
	case failure != "" && r.GetRollback():
		return fmt.Errorf("%s is in use, but %s", title, failure)
	case failure != "":
		back := &skeinv1.PromoteRequest{Model: m.Name, Revision: revision, By: r.GetBy(), Why: fmt.Sprintf("%.900s", strings.Join(strings.Fields(failure), " ")), Rollback: true, Unload: true}
		if _, _, err := c.Promote(ctx, back); err != nil {
			return fmt.Errorf("%s; it is not rolled back: %w", failure, err)
		}
		return fmt.Errorf("%s; %s is in use again", failure, m.Title(change.From))
	}
	return std.report(p.output, change, strings.TrimSuffix(title+"  is in use; "+change.Gated(), "; ")+"\n")
}

// loaded waits until the ready replicas of a model's services have loaded a version, or one says that it cannot.
func (p *promoteConfig) loaded(ctx context.Context, c *client.Client, model, title string) (failure string, err error) {
	state := title + " is in use"
	if p.canary.ID != "" {
		state = title + " is a canary"
	}
	for deadline := time.Now().Add(p.wait); p.wait > 0; {
		services, err := c.ServicesOf(ctx, model)
		if err != nil {
			return "", fmt.Errorf("%s; its replicas are not known: %w", state, err)
		}
		lacking := ""
		for _, s := range services {
			for _, r := range s.Replicas {
				if s.InUse != title && (s.Canary == nil || s.Canary.Version != title) || r.State != "ready" || slices.Contains(r.Loaded, title) {
					continue
				}
				if lacking = s.Name; strings.Contains(r.Error, title+" cannot be loaded") {
					return fmt.Sprintf("replica %d on %s: %s", r.Number, r.Worker, r.Error), nil
				}
			}
		}
		if lacking == "" {
			break
		}
		if time.Now().After(deadline) {
			return "", fmt.Errorf("%s, but not loaded everywhere after %s; see `skein deploy describe %s`", state, p.wait, lacking)
		}
		select {
		case <-ctx.Done():
			return "", stoppedError{"stopped waiting; " + state, ctx.Err()}
		case <-time.After(serviceLook):
		}
	}
	return "", nil
}
