package advise

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode"
)

// The constants of BM25, as Lucene has them.
const (
	bm25K1 = 1.2
	bm25B  = 0.75
)

// index finds the texts that are most like another one, by BM25.
type index struct {
	postings map[string][]posting
	lengths  []float64 // terms of each text
	mean     float64
}

// posting says how often a text has a term.
type posting struct{ text, times int32 }

func newIndex(texts []string) *index {
	x := &index{postings: map[string][]posting{}}
	for i, text := range texts {
		list := terms(text)
		x.lengths, x.mean = append(x.lengths, float64(len(list))), x.mean+float64(len(list))/float64(len(texts))
		for _, term := range list {
			p := x.postings[term]
			if n := len(p); n > 0 && p[n-1].text == int32(i) {
				p[n-1].times++
			} else {
				x.postings[term] = append(p, posting{int32(i), 1})
			}
		}
	}
	return x
}

// terms are the words of a text in lower case. In scripts without spaces each character is one.
func terms(text string) (list []string) {
	var word strings.Builder
	end := func() {
		if word.Len() > 0 {
			list = append(list, word.String())
			word.Reset()
		}
	}
	for _, r := range text {
		switch {
		case unicode.In(r, unicode.Han, unicode.Hiragana, unicode.Katakana, unicode.Thai, unicode.Lao, unicode.Khmer, unicode.Myanmar):
			end()
			list = append(list, string(r))
		case unicode.IsLetter(r) || unicode.IsDigit(r) || unicode.IsMark(r):
			word.WriteRune(unicode.ToLower(r))
		default:
			end()
		}
	}
	end()
	return list
}

// nearest returns the numbers of the n texts that are most like the query, the best first.
func (x *index) nearest(query string, n int) []int {
	scores, order := make([]float64, len(x.lengths)), make([]int, len(x.lengths))
	for _, term := range slices.Compact(slices.Sorted(slices.Values(terms(query)))) {
		list := x.postings[term]
		rarity := math.Log(1 + (float64(len(scores)-len(list))+0.5)/(float64(len(list))+0.5))
		for _, p := range list {
			times := float64(p.times)
			scores[p.text] += rarity * times / (times + bm25K1*(1-bm25B+bm25B*x.lengths[p.text]/x.mean))
		}
	}
	for i := range order {
		order[i] = i
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(scores[b], scores[a]) })
	return order[:min(n, len(order))]
}
