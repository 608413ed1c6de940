package finetuning

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skein-ml/skein/internal/console"
	"github.com/skein-ml/skein/internal/vfs"
	"github.com/skein-ml/skein/model/hf"
	"github.com/skein-ml/skein/worker/admit"
	"github.com/skein-ml/skein/worker/publish"
)

// metricsEventsMax is about the most steps of a job that get an event. The result file has all.
const metricsEventsMax = 2000

// training is one run of the trainer on a job.
type training struct {
	*Service
	job    *job   // guarded by the service's lock
	record record // as the run began
	ctx    context.Context
	steps  int64
}

// outcome is what a finished job has made beside its model.
type outcome struct {
	file   *file // its content is written
	last   checkpoint
	tokens int64
}

func (t *training) path(name string) string { return t.jobPath(t.record.ID, name) }

// run trains the job, unless an earlier server has exported it.
func (t *training) run() (outcome, error) {
	exported, err := vfs.Exists(vfs.OS, t.path(modelName))
	if err != nil {
		return outcome{}, err
	}
	if !exported {
		spec, err := t.jobFile(t.record)
		if err != nil {
			return outcome{}, err
		}
		if t.Cluster != nil {
			err = t.onCluster(spec)
		} else {
			err = t.Train(t.ctx, spec, t.path(cacheName), t.take)
		}
		if err != nil {
			return outcome{}, err
		}
	}
	return t.conclude()
}

// take turns an event of the trainer into one of the job.
func (t *training) take(e console.Event) {
	switch e := e.(type) {
	case console.Note:
		if t.ctx.Err() == nil {
			t.report(event{Level: levelWarn, Type: typeMessage, Message: t.forClients(t.record, e.Text)})
		}
	case console.Started:
		t.steps = e.Steps
		if e.From == 0 {
			t.report(event{Level: levelInfo, Type: typeMessage, Message: "Fine-tuning job started"})
			return
		}
		t.report(event{Level: levelInfo, Type: typeMessage, Message: fmt.Sprintf("Fine-tuning job continues from step %d", e.From)})
		t.saved(e.From, false) // the last server may have ended before it served this one
	case console.Step:
		t.steps = e.Steps
		t.mu.Lock()
		t.job.estimate = time.Now().Unix() + int64(e.ETASeconds)
		t.mu.Unlock()
		if loss := finite(e.Loss); loss != nil && (e.Step%ceilDiv(e.Steps, metricsEventsMax) == 0 || e.Step == e.Steps) {
			t.report(event{Level: levelInfo, Type: typeMetrics, Message: fmt.Sprintf("Step %d/%d: training loss=%.2f", e.Step, e.Steps, e.Loss),
				Data: &metrics{Step: e.Step, TotalSteps: e.Steps, TrainLoss: loss}})
		}
	case console.Evaluated:
		t.report(event{Level: levelInfo, Type: typeMessage, Message: fmt.Sprintf("Step %d/%d: full validation loss=%.2f", e.Step, t.steps, e.Loss),
			Data: &metrics{Step: e.Step, TotalSteps: t.steps, ValidLoss: finite(e.Loss), FullValidLoss: finite(e.Loss)}})
	case console.Published:
		if e.Step > 0 {
			t.saved(e.Step, true)
		}
	case console.Done:
		if e.Doubt != "" {
			t.report(event{Level: levelWarn, Type: typeMessage, Message: t.forClients(t.record, e.Doubt)})
		}
	}
}

func (t *training) report(e event) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addEvent(t.job, e)
}

// saved serves a step that the trainer has in its store, if that ends an epoch or the job was paused there.
func (t *training) saved(step int64, progress bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	j := t.job
	if progress && j.Attempts > 1 {
		t.advance(j, func(r *record) { r.Attempts = 1 })
	}
	due := j.Status == statusPaused || j.Status != statusCancelled && step%j.EpochSteps == 0
	if !due || step == t.steps || slices.ContainsFunc(j.Checkpoints, func(c checkpoint) bool { return c.Metrics.Step == step }) {
		return
	}
	var c checkpoint
	var err error
	t.unlocked(func() { c, err = t.export(step) })
	if err != nil {
		t.log(j, levelWarn, t.forClients(t.record, fmt.Sprintf("There is no checkpoint of step %d: %v", step, err)))
		return
	}
	t.addCheckpoint(j, c, func(*record) {})
	t.log(j, levelInfo, fmt.Sprintf("Checkpoint created at step %d", step))
}

// export writes the adapter of a step.
func (t *training) export(step int64) (checkpoint, error) {
	all, _, err := t.history()
	if err != nil {
		return checkpoint{}, err
	}
	if step > int64(len(all)) {
		return checkpoint{}, errors.New("the job's record does not have it")
	}
	c := checkpoint{Metrics: all[step-1], Created: time.Now().Unix()}
	if err := os.RemoveAll(t.path(c.folder())); err != nil { // of a server that ended before it recorded it
		return c, err
	}
	_, err = publish.ExportCheckpoint(context.WithoutCancel(t.ctx), admit.Env{FS: vfs.OS}, t.store(), step, t.path(c.folder()), hf.Options{})
	return c, err
}

// history has the metrics of every step from 1 on, and the tokens that were trained, by the trainer's own record.
func (t *training) history() (all []metrics, tokens int64, err error) {
	lineage, _, err := publish.HistoryIn(vfs.OS, t.store())
	if err != nil {
		return nil, 0, err
	}
	for _, s := range lineage.Steps {
		all = append(all, metrics{Step: s.Step, TrainLoss: finite(float64(s.Loss))})
	}
	if len(all) == 0 {
		return nil, 0, errors.New("the job's record has no steps")
	}
	for _, m := range publish.MeasuredOf(lineage.Results) {
		if m.Step >= 1 && m.Step <= int64(len(all)) {
			all[m.Step-1].ValidLoss, all[m.Step-1].FullValidLoss = finite(m.Loss), finite(m.Loss)
		}
	}
	return all, publish.CountsOf(lineage.Results).Tokens, nil
}

// conclude writes the result file. It has OpenAI's columns; those of token accuracy, which is not measured, are empty.
func (t *training) conclude() (outcome, error) {
	all, tokens, err := t.history()
	if err != nil {
		return outcome{}, err
	}
	cell := func(x *float64) string {
		if x == nil {
			return ""
		}
		return strconv.FormatFloat(*x, 'f', 5, 64)
	}
	table := bytes.NewBufferString("step,train_loss,train_accuracy,valid_loss,valid_mean_token_accuracy\n")
	for _, m := range all {
		fmt.Fprintf(table, "%d,%s,,%s,\n", m.Step, cell(m.TrainLoss), cell(m.ValidLoss))
	}
	now, id := time.Now().Unix(), strings.Replace(t.record.ID, "ftjob-", "file-", 1) // the same if it is written again
	f := &file{header: header{formatFile, formatVersion, id, t.record.Owner, now}, Name: "step_metrics.csv", Purpose: purposeResults, Bytes: int64(table.Len())}
	err = vfs.ReplaceFile(vfs.OS, t.contentPath(id), table.Bytes())
	return outcome{f, checkpoint{Metrics: all[len(all)-1], Created: now, Last: true}, tokens}, vfs.AdviseOnSpace(err)
}
