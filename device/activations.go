package device

// Activations are the activation functions that have parameters.
type Activations interface {
	// XIELU: y = a₊·x² + β·x where x > 0, else a₋·(e^min(x, ε) − 1 − x) + β·x, with a₊ = softplus(α₊) and a₋ = β +
	// softplus(α₋). p [1, 4] F32 is α₊, α₋, β, ε. (Huang and Schlag, "Deriving Activation Functions Using Integration", 2024.)
	XIELU(s Stream, y, x, p Tensor)
	// XIELUGrad: dx from dy and x, which it may be; dRows [rows, 2] F32 = each row's part of the gradients of α₊ and α₋.
	XIELUGrad(s Stream, dx, dRows, dy, x, p Tensor)
	// ClampedGLU: y [rows, f] = g·σ(Alpha·g)·(u + 1), with g = min(gate, Limit) and u = up clamped to ±Limit. In gateUp
	// [rows, 2f], gate and up alternate.
	ClampedGLU(s Stream, y, gateUp Tensor, c Clamp)
	// ClampedGLUGrad: dGateUp from dy and gateUp, which it may be.
	ClampedGLUGrad(s Stream, dGateUp, dy, gateUp Tensor, c Clamp)
}

// Clamp has the constants of ClampedGLU.
type Clamp struct{ Alpha, Limit float32 }

// XIELUParams is the number of parameters of XIELU.
const XIELUParams = 4

// CheckXIELU checks the operands of XIELU.
func CheckXIELU(y, x, p Tensor) {
	c := check{"XIELU"}
	c.float("x", x, x.Rows, x.Cols)
	c.tensor("y", y, x.DT, x.Rows, x.Cols)
	c.tensor("p", p, F32, 1, XIELUParams)
}

// CheckXIELUGrad checks the operands of XIELUGrad.
func CheckXIELUGrad(dx, dRows, dy, x, p Tensor) {
	c := check{"XIELUGrad"}
	c.float("x", x, x.Rows, x.Cols)
	c.tensor("dx", dx, x.DT, x.Rows, x.Cols)
	c.tensor("dy", dy, x.DT, x.Rows, x.Cols)
	c.tensor("dRows", dRows, F32, x.Rows, 2)
	c.tensor("p", p, F32, 1, XIELUParams)
}

// CheckClampedGLU checks the operands of ClampedGLU.
func CheckClampedGLU(y, gateUp Tensor) {
	c := check{"ClampedGLU"}
	c.float("y", y, y.Rows, y.Cols)
	c.tensor("gateUp", gateUp, y.DT, y.Rows, 2*y.Cols)
}

// CheckClampedGLUGrad checks the operands of ClampedGLUGrad.
func CheckClampedGLUGrad(dGateUp, dy, gateUp Tensor) {
	c := check{"ClampedGLUGrad"}
	c.float("dy", dy, dy.Rows, dy.Cols)
	c.tensor("gateUp", gateUp, dy.DT, dy.Rows, 2*dy.Cols)
	c.tensor("dGateUp", dGateUp, dy.DT, dy.Rows, 2*dy.Cols)
}
