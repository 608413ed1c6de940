package data

// JSON writes an example as a row with the standard columns of its schema, which is read as the same example.
func (e Example) JSON() []byte { return rowOf(standardColumns(e)) }
