package admit

import (
	"fmt"

	"github.com/skein-ml/skein/jobspec"
	"github.com/skein-ml/skein/model/adapter"
	"github.com/skein-ml/skein/model/config"
	"github.com/skein-ml/skein/model/peft"
	"github.com/skein-ml/skein/model/weights"
)

// PromptOf is how many virtual tokens a valid job trains before those of each document; 0 if its method is another.
func PromptOf(job *jobspec.Job) int {
	if !job.Method.Precedes() {
		return 0
	}
	return job.Adapter.VirtualTokens
}

// addPrompt puts the prompt with which the training begins before the base model, if the job trains one.
func (a *ResolvedJob) addPrompt(job *jobspec.Job) error {
	if a.Base.Config().VirtualTokens > 0 {
		return fmt.Errorf("model.base: %s is a prompt or prefix over a model, and no training goes on from one; name the model", job.Model.Base)
	}
	if PromptOf(job) == 0 {
		return nil
	}
	if err := peft.CheckPrompt(ConfigOf(a.Base.Config(), job)); err != nil {
		return fmt.Errorf("method: %w", err)
	}
	if job.Method == jobspec.MethodPrefix {
		if err := a.Base.Config().CheckPrefix(); err != nil {
			return fmt.Errorf("method: %w", err)
		}
		a.Base.Model = adapter.NewPrefix(a.Base.Model, PromptOf(job), job.Train.Seed)
	} else {
		a.Base.Model = adapter.NewPrompt(a.Base.Model, PromptOf(job), job.Train.Seed)
	}
	return nil
}

// Plain is the base model's weights without a prompt before them.
func (a *ResolvedJob) Plain() weights.Model { return adapter.WithoutPrompt(a.Base.Model) }

// ConfigOf is a model's configuration as a job trains it.
func ConfigOf(c config.Config, job *jobspec.Job) config.Config {
	c.VirtualTokens, c.Prefix = PromptOf(job), job.Method == jobspec.MethodPrefix
	return c
}
