package device

// ExpertBiases add a vector of each expert to the results of its slots, see [Routing]. bias is [E, cols], F32 or BF16. With
// weighted set, it is multiplied by the slot's share first.
type ExpertBiases interface {
	// BiasEach: y [S, cols] += the bias of each slot's expert, in F32 and rounded once.
	BiasEach(s Stream, y, bias Tensor, r Routing, weighted bool)
	// BiasEachGrad: dBias [E, cols] F32 += the sums of dy over each expert's slots, by blocks of the rows that the slots are
	// of, in sequences of seq rows; zero Tensor: not wanted. dShares [1, S] F32 += the sum of dy·bias over each slot; it is the
	// zero Tensor exactly if the bias was not weighted.
	BiasEachGrad(s Stream, dBias, dShares, dy, bias Tensor, r Routing, seq int)
}

// CheckBiasEach checks the operands of BiasEach.
func CheckBiasEach(y, bias Tensor, r Routing) { check{"BiasEach"}.biasEach(y, bias, r) }

// CheckBiasEachGrad checks the operands of BiasEachGrad.
func CheckBiasEachGrad(dBias, dShares, dy, bias Tensor, r Routing, seq int) {
	c := check{"BiasEachGrad"}
	c.biasEach(dy, bias, r)
	c.tensor("Rows", r.Rows, I32, 1, dy.Rows)
	if !dBias.IsZero() {
		c.tensor("dBias", dBias, F32, bias.Rows, bias.Cols)
	}
	if !dShares.IsZero() {
		c.tensor("dShares", dShares, F32, 1, dy.Rows)
	}
	if seq < 1 {
		c.fail("sequences of %d rows", seq)
	}
}

func (c check) biasEach(y, bias Tensor, r Routing) {
	c.float("y", y, y.Rows, y.Cols)
	c.float("bias", bias, bias.Rows, y.Cols)
	c.tensor("Starts", r.Starts, I32, 1, bias.Rows+1)
	c.tensor("Shares", r.Shares, F32, 1, y.Rows)
}
