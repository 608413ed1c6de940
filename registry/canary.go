package registry

import (
	"errors"
	"fmt"
	"math"
)

// Canary is a version that answers a share of a model's conversations beside the one in use.
type Canary struct {
	ID          string  `json:"id"`
	Version     int     `json:"version"`
	Revision    uint64  `json:"revision"` // of the model; the next promotion or rollback ends the canary
	Percent     float64 `json:"percent"`
	SlowdownMax float64 `json:"slowdownMax,omitempty"` // of its median answer against that of the version in use; 0: any
	Ended       string  `json:"ended,omitempty"`       // why it was ended before the next change
}

// Validate refuses a canary that routers cannot run.
func (c Canary) Validate() error {
	switch {
	case !(c.Percent > 0 && c.Percent < 100):
		return fmt.Errorf("a canary of %v%%: give more than 0%% and less than 100%%", c.Percent)
	case c.SlowdownMax != 0 && !(c.SlowdownMax >= 1) || math.IsInf(c.SlowdownMax, 0):
		return fmt.Errorf("a slowdown of %v: give a factor of at least 1, or 0 for any", c.SlowdownMax)
	case c.ID == "" || c.Ended != "":
		return errors.New("a canary needs an id, and has not ended when it starts")
	}
	return CheckText(c.ID)
}

// RunningCanary is the model's canary unless that is over; else nil.
func (m *Model) RunningCanary() *Canary {
	if c := m.Canary; c != nil && c.Ended == "" && c.Revision == m.Revision && m.Version(c.Version) != nil {
		return c
	}
	return nil
}
