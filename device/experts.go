package device

// Routing says which experts compute each row: K of E. A slot is one row at one expert. There are S = rows·K slots,
// sorted by expert and, for each expert, by row.
type Routing struct {
	Rows   Tensor // [1, S] I32: the row of each slot
	Starts Tensor // [1, E+1] I32: expert e has slots [Starts[e], Starts[e+1])
	Slots  Tensor // [1, S] I32: the K slots of row 0, the best expert's first, then those of row 1, …
	Shares Tensor // [1, S] F32: the factor on each slot's result
}

// GroupsMax is the most groups into which a [Router] divides the experts.
const GroupsMax = 64

// Router says how Route turns logits into choices and shares. The zero value takes the largest of their softmax.
type Router struct {
	Sigmoid bool    // an expert's score is the sigmoid of its logit; else the scores are the softmax of a row
	Bias    Tensor  // [1, E] F32, added to the scores for the choice alone; zero Tensor: none
	Normed  bool    // shares are the chosen scores divided by their sum, or by 1e-20 if that is less; else the scores
	Factor  float32 // on the shares; 0: none

	// With Groups above 1, the experts form so many groups of neighbours, and a row chooses among those of its RowGroups
	// best groups. A group counts as its largest score with the bias or, with Pairs, as the sum of its two largest.
	Groups, RowGroups int
	Pairs             bool
}

// Scale is the factor on the shares.
func (r Router) Scale() float32 {
	if r.Factor == 0 {
		return 1
	}
	return r.Factor
}

// Experts are the operations of a mixture of experts, which has many weights of one shape, of which each row uses a
// few. The slots' rows of x are gathered by Rows, see [Tokens.Embed].
type Experts interface {
	// Route: p [rows, E] F32 holds logits and becomes their scores, row by row. Each row goes to the K best experts; of
	// equal experts or groups, the first is chosen.
	Route(s Stream, r Routing, p Tensor, how Router)
	// RouteGrad: dLogits [rows, E] from dShares [1, S] F32, where p and r are what Route left.
	RouteGrad(s Stream, dLogits, dShares, p Tensor, r Routing, how Router)

	// LinearEach: y [S, out] = x [S, in] · Wᵀ, where slots [starts[e], starts[e+1]) meet w[e]. All w have one shape.
	LinearEach(s Stream, y, x Tensor, w []Weight, starts Tensor, ws Buf)
	// LinearDXEach: dx [S, in] = dy [S, out] · W.
	LinearDXEach(s Stream, dx, dy Tensor, w []Weight, starts Tensor, ws Buf)
	// LinearDWEach: dw [E·out, in] F32, expert after expert, += dyᵀ·x of each one's slots, by blocks of the rows that
	// the slots are of, in sequences of seq rows. Its workspace is that of LinearDW with one block of rows.
	LinearDWEach(s Stream, dw, dy, x Tensor, r Routing, seq int, ws Buf)

	// ScaleRows: y = x, each row times its share, of [1, rows] F32; y may be x.
	ScaleRows(s Stream, y, x, shares Tensor)
	// ScaleRowsGrad: dx = dy times the row's share; dShares [1, rows] F32 = the sum of dy·x over the row. dx may be dy.
	ScaleRowsGrad(s Stream, dx, dShares, dy, x, shares Tensor)
	// SumSlots: y [rows, cols] = the sum of each row's slots of x [S, cols], in the order of slots [1, S] I32, + add, in
	// F32 and rounded once. y may be add, which may be the zero Tensor.
	SumSlots(s Stream, y, x, slots, add Tensor)
}
