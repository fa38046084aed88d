package render

import (
	"bufio"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Table formats aligned columns under a header. It can be written incrementally, in which case
// columns may widen but never shrink. Table does not escape its cells, so callers must pass keys,
// values and other user data through humanize.Printable to keep control characters away from the
// terminal.
type Table struct {
	header []string
	// rows holds the rows that have been added but not yet written.
	rows [][]string
	// widths holds the width of each column in runes: that of the widest cell written so far.
	widths []int
	// rightAligned holds the indexes of the right-aligned columns.
	rightAligned map[int]bool
	// headerWritten is set once the header has been written.
	headerWritten bool
}

// NewTable returns an empty table with the given column names.
func NewTable(header ...string) *Table {
	return &Table{header: header, widths: make([]int, len(header)), rightAligned: make(map[int]bool)}
}

// AlignRight right-aligns the columns with the given indexes, and returns t.
func (t *Table) AlignRight(columns ...int) *Table {
	for _, c := range columns {
		t.rightAligned[c] = true
	}
	return t
}

// Add appends a row, formatting each cell with fmt.Sprint. The row must not be longer than the
// header.
func (t *Table) Add(cells ...any) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = fmt.Sprint(cell)
	}
	t.rows = append(t.rows, row)
}

// NumPendingRows returns the number of rows that have been added but not yet written.
func (t *Table) NumPendingRows() int { return len(t.rows) }

// Write writes the rows added since the previous call, and the header before the first row. If
// style is not nil, Write calls it to decorate each padded cell below the header, for example with
// a color. style must not change the cell's visible width. The row index that style receives counts
// from 0 in each call to Write.
func (t *Table) Write(w *bufio.Writer, style func(row, column int, cell string) string) {
	if len(t.rows) == 0 {
		return
	}
	lines, first := t.rows, 0
	if !t.headerWritten {
		lines, first = append([][]string{t.header}, t.rows...), 1
	}
	for _, row := range lines {
		for i, cell := range row {
			t.widths[i] = max(t.widths[i], utf8.RuneCountInString(cell))
		}
	}
	for i, row := range lines {
		var styleRow func(column int, cell string) string
		if style != nil && i >= first {
			styleRow = func(column int, cell string) string { return style(i-first, column, cell) }
		}
		// Write errors are reported when the writer is flushed.
		_, _ = w.WriteString(t.formatRow(row, styleRow) + "\n")
	}
	t.rows, t.headerWritten = nil, true
}

func (t *Table) formatRow(row []string, style func(column int, cell string) string) string {
	var b strings.Builder
	for i, cell := range row {
		fill := strings.Repeat(" ", t.widths[i]-utf8.RuneCountInString(cell))
		padded := cell + fill
		if t.rightAligned[i] {
			padded = fill + cell
		}
		if style != nil {
			padded = style(i, padded)
		}
		if i > 0 {
			b.WriteString("  ")
		}
		b.WriteString(padded)
	}
	return strings.TrimRight(b.String(), " ")
}
