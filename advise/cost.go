package advise

import (
	"github.com/skein-ml/skein/worker/forecast"
)

// Machine is where a job may run.
type Machine struct {
	Name  string
	Card  *forecast.Card // nil: this machine
	Price float64        // of an hour; 0: unknown
}

// Cost is what it takes to train on all rows.
type Cost struct {
	Way      Way     `json:"way"`
	Machine  string  `json:"machine"`
	Fits     bool    `json:"fits"`
	Measured bool    `json:"measured"` // whether the speed is that of a trial, and not of a model of the machine
	Hours    float64 `json:"hours"`
	Price    float64 `json:"pricePerHour"`
	Money    float64 `json:"money"`
}

const (
	// gpuBatch is the sequences of a step in a forecast.
	gpuBatch = 16
	// fewTokens is the most tokens of data that is read in several epochs.
	fewTokens = 2_000_000
)

// costs adds what a job on all rows takes on each machine, as an adapter and with all weights.
func (s *study) costs() {
	r, once := &s.report, s.rowTokens()*float64(s.distinct)
	r.Epochs = 1
	if once <= fewTokens {
		r.Epochs = trialEpochs
	}
	r.Tokens = int64(once) * int64(r.Epochs)
	for _, m := range s.Machines {
		for _, way := range []Way{WayAdapter, WayAllWeights} {
			c := Cost{Way: way, Machine: m.Name, Price: m.Price, Measured: m.Card == nil}
			rate, known := s.rates[way]
			if m.Card != nil {
				var err error
				if rate, err = s.forecast(way, *m.Card); err != nil {
					s.note("the costs on %s are not known (%s): %v", m.Name, way, err)
					continue
				}
			} else if !known {
				continue
			}
			if c.Fits = rate > 0; c.Fits {
				c.Hours = float64(r.Tokens) / rate / 3600
				c.Money = c.Hours * c.Price
			}
			r.Costs = append(r.Costs, c)
		}
	}
}

// forecast is the tokens a second of one GPU; 0: the job does not fit.
func (s *study) forecast(way Way, card forecast.Card) (float64, error) {
	job, err := s.job(way, gpuBatch)
	if err != nil {
		return 0, err
	}
	on := forecast.Cluster{Card: card, Nodes: 1, PerNode: 1, Network: 1, Share: forecast.DefaultShare, Ring: forecast.RingRate}
	r, err := forecast.Of(s.env.Device, s.shape, job, on)
	if err != nil || !r.Fits {
		return 0, err
	}
	return float64(r.Tokens) / r.Time.Step, nil
}
