package router

import (
	"github.com/prometheus/client_golang/prometheus"
)

// metrics are the router's own. Those of the engines are at each replica.
type metrics struct {
	all                             []prometheus.Collector
	requests, retries, cut, choices *prometheus.CounterVec
	firstToken                      *prometheus.HistogramVec
	inFlight, waiting               *prometheus.GaugeVec
}

func newMetrics(t *table) *metrics {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, []string{"service"})
	}
	m := &metrics{
		requests: counter("skein_router_requests_total", "Requests for a service that have ended, by status.", "service", "version", "code"),
		retries:  counter("skein_router_retries_total", "Times that a replica did not answer a request of which the client had nothing yet.", "service", "reason"),
		cut:      counter("skein_router_answers_cut_total", "Answers that had begun when their replica was lost.", "service", "version"),
		choices:  counter("skein_router_choices_total", "Replicas that were chosen, by prefix or by load.", "service", "by"),
		firstToken: prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: "skein_router_time_to_first_token_seconds", Help: "From a request to the first token of its stream.",
			Buckets: prometheus.ExponentialBuckets(0.005, 2, 16)}, []string{"service", "version"}),
		inFlight: gauge("skein_router_requests_running", "Requests that a replica has."),
		waiting:  gauge("skein_router_requests_waiting", "Requests for which there is no replica."),
	}
	m.all = []prometheus.Collector{m.requests, m.retries, m.cut, m.choices, m.firstToken, m.inFlight, m.waiting, readyReplicas{t}}
	return m
}

// readyReplicas counts the replicas of a table when it is scraped.
type readyReplicas struct{ table *table }

var readyDesc = prometheus.NewDesc("skein_router_replicas_ready", "Replicas that are ready, and answer this router.", []string{"service"}, nil)

// Describe implements prometheus.Collector.
func (readyReplicas) Describe(to chan<- *prometheus.Desc) { to <- readyDesc }

// Collect implements prometheus.Collector.
func (r readyReplicas) Collect(to chan<- prometheus.Metric) {
	for service, n := range r.table.ready() {
		to <- prometheus.MustNewConstMetric(readyDesc, prometheus.GaugeValue, float64(n), service)
	}
}

func (t *table) ready() map[string]int {
	t.mu.Lock()
	defer t.mu.Unlock()
	counts := map[string]int{}
	for _, to := range t.now.targets {
		if to.name != to.service {
			continue
		}
		counts[to.service] = 0
		for _, e := range to.endpoints {
			if len(e.loaded) > 0 && e.failed.IsZero() {
				counts[to.service]++
			}
		}
	}
	return counts
}
