package device

// PageRows is the number of tokens whose keys and values a page of a KV cache holds.
const PageRows = 64

// PagesOf is the number of pages that so many tokens take.
func PagesOf(tokens int) int { return (tokens + PageRows - 1) / PageRows }

// PageBytes is the size of the part of a page that an attention of this shape uses. The part is [kvHeads][keys,
// values][PageRows][D].
func (a AttnShape) PageBytes(dt DType) int64 {
	return 2 * PageRows * int64(a.KVHeads) * int64(a.HeadDim) * dt.Size()
}

// Paged says which sequences the rows of AttentionPaged continue, and where their keys and values are. Its slices may
// change as soon as the call returns.
type Paged struct {
	Sequences []PagedSequence // their rows follow each other
	Offset    int64           // of this attention's part in every page; a multiple of 256 bytes
	// Decode says that each sequence has one row, after any number of tokens. Otherwise it has any number of rows, after a
	// multiple of PageRows tokens.
	Decode bool
}

// PagedSequence is a sequence that gets new tokens.
type PagedSequence struct {
	Before, Rows int   // tokens that it has, and new ones
	Pages        []Buf // enough for both; other sequences may have those that Before fills
}

// Pages is the number of pages that all sequences use, for [Shape].
func (p Paged) Pages() (n int) {
	for _, x := range p.Sequences {
		n += PagesOf(x.Before + x.Rows)
	}
	return n
}

// CheckAttentionPaged checks the operands of AttentionPaged.
func CheckAttentionPaged(o, lse, q, k, v Tensor, p Paged, a AttnShape) {
	c := check{"AttentionPaged"}
	c.heads(a)
	c.float("q", q, q.Rows, a.Heads*a.HeadDim)
	if !k.IsZero() || !v.IsZero() {
		c.attention(q, k, v, a, q.Rows)
	}
	c.tensor("o", o, q.DT, q.Rows, q.Cols)
	c.tensor("lse", lse, F32, a.Heads, q.Rows)
	rows, end := 0, p.Offset+a.PageBytes(q.DT)
	for _, x := range p.Sequences {
		if x.Before < 0 || x.Rows < 1 || p.Decode && x.Rows > 1 || !p.Decode && x.Before%PageRows != 0 || len(x.Pages) < PagesOf(x.Before+x.Rows) {
			c.fail("%d rows after %d in %d pages, decoding: %v", x.Rows, x.Before, len(x.Pages), p.Decode)
		}
		for _, page := range x.Pages {
			if p.Offset < 0 || p.Offset%256 != 0 || end > page.Bytes() {
				c.fail("bytes [%d, %d) of a page of %d", p.Offset, end, page.Bytes())
			}
		}
		rows += x.Rows
	}
	if rows != q.Rows {
		c.fail("the sequences have %d rows, q has %d", rows, q.Rows)
	}
}
