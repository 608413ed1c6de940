package config

import "math"

// A router's correction bias is added to the experts' scores when they are chosen. It has no gradient, and has to stay in fp32:
// in published models its numbers differ by less than bf16 resolves. Working weights have one type, so a model holds the bias as
// CorrectionTerms vectors, one after the other, that are exact in bf16 and add up to it. Files have the sum.

// CorrectionTerms is the number of terms of a tensor with the role [CorrectionBias].
const CorrectionTerms = 3

// CorrectionSuffix ends the name of such a tensor, in place of ".bias".
const CorrectionSuffix = ".e_score_correction_bias"

// SplitCorrection returns the terms of a correction bias.
func SplitCorrection(bias []float32) []float32 {
	terms := make([]float32, CorrectionTerms*len(bias))
	for e, rest := range bias {
		for i := e; i < len(terms); i += len(bias) {
			terms[i] = math.Float32frombits(math.Float32bits(rest) &^ 0xffff)
			rest -= terms[i]
		}
	}
	return terms
}

// JoinCorrection returns the correction bias that has these terms.
func JoinCorrection(terms []float32) []float32 {
	bias := make([]float32, len(terms)/CorrectionTerms)
	for i, x := range terms {
		bias[i%len(bias)] += x
	}
	return bias
}
