package device

// choices checks those tensors of r that an operation on rows reads, and returns K.
func (c check) choices(r Routing, rows, experts int) int {
	n := r.Slots.Cols
	if rows > 0 && (n%rows != 0 || n/rows < 1 || n/rows > experts) {
		c.fail("%d slots for %d rows and %d experts", n, rows, experts)
	}
	c.tensor("Slots", r.Slots, I32, 1, n)
	c.tensor("Starts", r.Starts, I32, 1, experts+1)
	c.tensor("Rows", r.Rows, I32, 1, n)
	c.tensor("Shares", r.Shares, F32, 1, n)
	return n / max(rows, 1)
}

// CheckRoute checks the operands of Route and returns K.
func CheckRoute(r Routing, p Tensor, how Router) int {
	c := check{"Route"}
	c.tensor("p", p, F32, p.Rows, p.Cols)
	k := c.choices(r, p.Rows, p.Cols)
	if !how.Bias.IsZero() {
		c.tensor("Bias", how.Bias, F32, 1, p.Cols)
	}
	if n := how.Groups; n > 1 && (n > GroupsMax || p.Cols%n != 0 || how.RowGroups > n || how.RowGroups*(p.Cols/n) < max(k, 1) || how.Pairs && p.Cols == n) {
		c.fail("%d of %d experts from %d of %d groups", k, p.Cols, how.RowGroups, n)
	}
	return k
}

// CheckRouteGrad checks the operands of RouteGrad and returns K.
func CheckRouteGrad(dLogits, dShares, p Tensor, r Routing) int {
	c := check{"RouteGrad"}
	c.tensor("p", p, F32, p.Rows, p.Cols)
	c.float("dLogits", dLogits, p.Rows, p.Cols)
	c.tensor("dShares", dShares, F32, 1, r.Slots.Cols)
	return c.choices(r, p.Rows, p.Cols)
}

// each panics unless all weights have one shape, and starts has their number.
func (c check) each(w []Weight, starts Tensor, form Forms) (out, in int, dt DType) {
	if len(w) == 0 {
		c.fail("there are no weights")
	}
	out, in, dt = c.weight(w[0], form)
	for i, x := range w[1:] {
		if o, n, t := c.weight(x, form); o != out || n != in || t != dt {
			c.fail("weight %d is %v[%d, %d], the first %v[%d, %d]", i+1, t, o, n, dt, out, in)
		}
	}
	c.tensor("starts", starts, I32, 1, len(w)+1)
	return out, in, dt
}

// CheckLinearEach checks the operands of LinearEach.
func CheckLinearEach(y, x Tensor, w []Weight, starts Tensor) {
	c := check{"LinearEach"}
	out, in, dt := c.each(w, starts, FormForward)
	c.tensor("x", x, dt, x.Rows, in)
	c.float("y", y, x.Rows, out)
}

// CheckLinearDXEach checks the operands of LinearDXEach.
func CheckLinearDXEach(dx, dy Tensor, w []Weight, starts Tensor) {
	c := check{"LinearDXEach"}
	out, in, dt := c.each(w, starts, FormDX)
	c.tensor("dy", dy, dt, dy.Rows, out)
	c.float("dx", dx, dy.Rows, in)
}

// CheckLinearDWEach checks the operands of LinearDWEach.
func CheckLinearDWEach(dw, dy, x Tensor, r Routing, seq int) {
	c := check{"LinearDWEach"}
	experts := r.Starts.Cols - 1
	c.tensor("Starts", r.Starts, I32, 1, experts+1)
	c.tensor("Rows", r.Rows, I32, 1, x.Rows)
	c.float("x", x, x.Rows, x.Cols)
	c.tensor("dy", dy, x.DT, x.Rows, dy.Cols)
	c.tensor("dw", dw, F32, experts*dy.Cols, x.Cols)
	if seq <= 0 {
		c.fail("sequences of %d rows", seq)
	}
}

// CheckScaleRows checks the operands of ScaleRows.
func CheckScaleRows(y, x, shares Tensor) {
	c := check{"ScaleRows"}
	c.float("x", x, x.Rows, x.Cols)
	c.tensor("y", y, x.DT, x.Rows, x.Cols)
	c.tensor("shares", shares, F32, 1, x.Rows)
}

// CheckScaleRowsGrad checks the operands of ScaleRowsGrad.
func CheckScaleRowsGrad(dx, dShares, dy, x, shares Tensor) {
	c := check{"ScaleRowsGrad"}
	c.float("x", x, x.Rows, x.Cols)
	c.tensor("dx", dx, x.DT, x.Rows, x.Cols)
	c.tensor("dy", dy, x.DT, x.Rows, x.Cols)
	c.tensor("shares", shares, F32, 1, x.Rows)
	c.tensor("dShares", dShares, F32, 1, x.Rows)
}

// CheckSumSlots checks the operands of SumSlots.
func CheckSumSlots(y, x, slots, add Tensor) {
	c := check{"SumSlots"}
	c.float("y", y, y.Rows, y.Cols)
	c.tensor("x", x, y.DT, x.Rows, y.Cols)
	c.tensor("slots", slots, I32, 1, x.Rows)
	if y.Rows > 0 && x.Rows%y.Rows != 0 {
		c.fail("%d slots for %d rows", x.Rows, y.Rows)
	}
	if !add.IsZero() {
		c.tensor("add", add, y.DT, y.Rows, y.Cols)
	}
}
