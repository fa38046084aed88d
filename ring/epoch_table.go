package ring

// epochTable is a row-major table of epoch numbers with one row per partition. The caller supplies
// the number of columns. A nil table is all zeros. A table is immutable once it belongs to an
// epoch, so epochs can share it.
type epochTable []uint64

// cell returns the epoch number at index i, or 0 if the table is nil.
func (m epochTable) cell(i int) uint64 {
	if m == nil {
		return 0
	}
	return m[i]
}

// clone returns a writable copy with the given number of cells.
func (m epochTable) clone(cells int) epochTable {
	c := make(epochTable, cells)
	copy(c, m)
	return c
}

// split returns the table for a ring in which each partition is divided into the given number of
// parts. Each new partition gets a copy of the original partition's row.
func (m epochTable) split(parts, columns int) epochTable {
	if m == nil || parts == 1 {
		return m
	}
	s := make(epochTable, 0, len(m)*parts)
	for ; len(m) > 0; m = m[columns:] {
		for range parts {
			s = append(s, m[:columns]...)
		}
	}
	return s
}

// unsplit reverses split. If the parts of a partition have different epoch numbers, it keeps the
// latest, because a change to any part is a change to the whole partition.
func (m epochTable) unsplit(parts, columns int) epochTable {
	if m == nil || parts == 1 {
		return m
	}
	j := make(epochTable, len(m)/parts)
	for i, v := range m {
		merged := &j[i/columns/parts*columns+i%columns]
		*merged = max(*merged, v)
	}
	return j
}
