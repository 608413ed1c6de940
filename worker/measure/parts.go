package measure

import "math"

// DocumentParts is into how many parts the held-out documents are divided to compare jobs. Unlike the parts that compare
// the steps of one job, they do not depend on the micro-batch.
const DocumentParts = 64

// document is the loss of one held-out document.
type document struct {
	Part    int    `json:"part"`
	Loss    uint64 `json:"loss"` // a sum, as bits
	Targets int64  `json:"targets"`
}

// documents adds up the losses of the rows of batch i, for each document that has targets. A document belongs to the part
// of the data in which it begins.
func (q *Sequences) documents(i int, rows []float32) (list []document) {
	cuts, before, all := q.batch.CuDocs, int64(i*q.Rows*q.SeqLen), q.Data.Len()*int64(q.SeqLen)
	for d := 0; d+1 < len(cuts); d++ {
		var sum float64
		var targets int64
		for r := cuts[d]; r < cuts[d+1]; r++ {
			if q.batch.Targets[r] >= 0 {
				sum, targets = sum+float64(rows[r]), targets+1
			}
		}
		if targets > 0 {
			list = append(list, document{int((before + int64(cuts[d])) * DocumentParts / all), math.Float64bits(sum), targets})
		}
	}
	return list
}

// addDocuments adds losses to their parts, in the order of the data.
func (e *Evaluation) addDocuments(list []document) {
	for _, d := range list {
		if e.Documents == nil {
			e.Documents = make([]part, DocumentParts)
		}
		p := &e.Documents[min(max(d.Part, 0), DocumentParts-1)]
		p.Loss, p.Targets = math.Float64bits(math.Float64frombits(p.Loss)+math.Float64frombits(d.Loss)), p.Targets+d.Targets
	}
}

// DocumentPart is the summed loss and the targets of one of the [DocumentParts]; zero unless [Sequences.ByDocument] was set.
func (e *Evaluation) DocumentPart(i int) (loss float64, targets int64) {
	if i >= len(e.Documents) {
		return 0, 0
	}
	return math.Float64frombits(e.Documents[i].Loss), e.Documents[i].Targets
}
