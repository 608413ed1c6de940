package web

import "github.com/prometheus/client_golang/prometheus"

// A run has the metrics that a coordinator has of a job, see docs/METRICS.md.
var (
	descStep  = prometheus.NewDesc("skein_job_step", "The last decided step of a running job.", []string{"job"}, nil)
	descSpeed = prometheus.NewDesc("skein_job_tokens_per_second", "Tokens that a running job trains on a second.", []string{"job"}, nil)
	descHeld  = prometheus.NewDesc("skein_job_validation_loss", "The held-out loss of a running job, as it was measured last.", []string{"job"}, nil)
	descLoss  = prometheus.NewDesc("skein_worker_loss", "Loss of the last step, mean over its target tokens.", nil, nil)
)

// Describe implements prometheus.Collector.
func (*Runs) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descStep, descSpeed, descHeld, descLoss} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (r *Runs) Collect(to chan<- prometheus.Metric) {
	runs, _ := r.all()
	for _, run := range runs {
		run.collect(to, len(runs) == 1)
	}
}

// collect shows a run. The loss has no label, so it is there for a run that is alone.
func (r *Run) collect(to chan<- prometheus.Metric, alone bool) {
	r.mu.Lock()
	job, p := r.job.ID, r.job.Progress
	step := r.job.Step
	r.mu.Unlock()
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	gauge(descStep, float64(step), job)
	if p == nil {
		return
	}
	gauge(descSpeed, p.TokensPerSecond, job)
	if alone {
		gauge(descLoss, p.Loss)
	}
	if p.Validation != nil {
		gauge(descHeld, *p.Validation, job)
	}
}
