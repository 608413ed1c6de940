package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skein-ml/skein/client"
	skeinv1 "github.com/skein-ml/skein/proto/skein/v1"
	"github.com/skein-ml/skein/registry"
)

// canaryFlags make a promotion a canary.
type canaryFlags struct {
	share string
	registry.Canary
}

func (f *canaryFlags) add(c *cobra.Command) {
	c.Flags().StringVar(&f.share, "canary", "", "give the version only this share of the conversations at skein router, such as 10%; it is returned if it fails more or is slower")
	c.Flags().Float64Var(&f.SlowdownMax, "max-slowdown", 2, "how many times as long a canary's median answer may take; 0 is any")
	c.PreRunE = func(c *cobra.Command, _ []string) (err error) {
		if !c.Flags().Changed("canary") {
			if c.Flags().Changed("max-slowdown") {
				return usageError{errors.New("--max-slowdown is for a canary; add --canary 10%")}
			}
			return nil
		}
		number, percent := strings.CutSuffix(f.share, "%")
		if f.Percent, err = strconv.ParseFloat(number, 64); err != nil || !percent {
			return usageError{fmt.Errorf("--canary is %q; give a share such as 10%%", f.share)}
		}
		f.ID = rand.Text()
		if err := f.Validate(); err != nil {
			return usageError{err}
		}
		return nil
	}
}

// startCanary makes the version of a promotion a canary, and ends that if a replica cannot load it.
func (p *promoteConfig) startCanary(ctx context.Context, std streams, c *client.Client, m *registry.Model) error {
	r, canary := p.request, p.canary.Canary
	canary.Version, canary.Revision = int(r.GetVersion()), m.Revision
	if err := c.StartCanary(ctx, &skeinv1.StartCanaryRequest{Model: m.Name, Version: r.GetVersion(), Revision: m.Revision, Id: canary.ID,
		Percent: canary.Percent, SlowdownMax: canary.SlowdownMax, Anyway: r.GetAnyway(), By: r.GetBy(), Why: r.GetWhy()}); err != nil {
		return err
	}
	title := m.Title(canary.Version)
	failure, err := p.loaded(ctx, c, m.Name, title)
	if err != nil {
		return err
	}
	if failure != "" {
		why := fmt.Sprintf("%.900s", strings.Join(strings.Fields(failure), " "))
		if err := c.EndCanary(ctx, &skeinv1.EndCanaryRequest{Model: m.Name, Id: canary.ID, By: r.GetBy(), Why: why}); err != nil {
			return fmt.Errorf("%s; the canary is not ended: %w", failure, err)
		}
		return fmt.Errorf("%s; the canary is ended", failure)
	}
	return std.report(p.output, canary, fmt.Sprintf("%s  gets %v%% of the conversations; `skein promote %[1]s` puts it into use, `skein rollback %[3]s` ends the canary\n", title, canary.Percent, m.Name))
}

// endCanary is the rollback of a model that has a canary.
func (p *promoteConfig) endCanary(ctx context.Context, std streams, c *client.Client, m *registry.Model) error {
	r, canary := p.request, m.RunningCanary()
	if err := c.EndCanary(ctx, &skeinv1.EndCanaryRequest{Model: m.Name, Id: canary.ID, By: r.GetBy(), Why: r.GetWhy()}); err != nil {
		return err
	}
	return std.report(p.output, registry.Change{From: m.InUse, To: m.InUse}, fmt.Sprintf("%s  is no canary any more; %s stays in use\n", m.Title(canary.Version), m.Title(m.InUse)))
}
