package device

// Sinks are the operations of attention sinks. A head's sink is one more score of each query, which takes its share of the
// softmax and brings no value. sinks is [1, heads], F32 or BF16.
type Sinks interface {
	// AddSinks turns o and lse of an attention without sinks into those with them, in place: lse' = log(e^lse + e^sink) and
	// o' = o·e^(lse − lse'). With these and [AttnShape].Sinks, AttentionGrad computes the gradients of q, k and v.
	AddSinks(s Stream, o, lse, sinks Tensor)
	// SinksGrad: dRows [rows, heads] F32 = −e^(sink − lse)·(do·o), each row's part of the gradient of the sinks. o and lse
	// are those that AddSinks left.
	SinksGrad(s Stream, dRows, do, o, lse, sinks Tensor)
	// AddColumnSums: sums [1, cols] += the column sums of x, both F32, by blocks of BlockRows within sequences of seq rows.
	AddColumnSums(s Stream, sums, x Tensor, seq int)
}

// CheckAddSinks checks the operands of AddSinks.
func CheckAddSinks(o, lse, sinks Tensor) { check{"AddSinks"}.sinks(o, lse, sinks) }

// CheckSinksGrad checks the operands of SinksGrad.
func CheckSinksGrad(dRows, do, o, lse, sinks Tensor) {
	c := check{"SinksGrad"}
	c.sinks(o, lse, sinks)
	c.tensor("do", do, o.DT, o.Rows, o.Cols)
	c.tensor("dRows", dRows, F32, o.Rows, sinks.Cols)
}

func (c check) sinks(o, lse, sinks Tensor) {
	c.float("o", o, o.Rows, o.Cols)
	c.float("sinks", sinks, 1, sinks.Cols)
	c.tensor("lse", lse, F32, sinks.Cols, o.Rows)
	if sinks.Cols < 1 || o.Cols%sinks.Cols != 0 {
		c.fail("sinks is %v, o %v: not whole heads", sinks, o)
	}
}

// CheckAddColumnSums checks the operands of AddColumnSums.
func CheckAddColumnSums(sums, x Tensor, seq int) {
	c := check{"AddColumnSums"}
	c.tensor("x", x, F32, x.Rows, x.Cols)
	c.tensor("sums", sums, F32, 1, x.Cols)
	c.seq(x.Rows, seq)
}
