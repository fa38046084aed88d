package rows

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
)

// A dump is a table in the text format of PostgreSQL's COPY or of MySQL's SELECT INTO OUTFILE.
const (
	// nullMarker represents a null if it is a whole field.
	nullMarker = `\N`
	// endMarker ends the data of a PostgreSQL dump if it is a whole line.
	endMarker = `\.`
)

// controlCharacters maps the character after a backslash to the one that it represents.
var controlCharacters = map[EscapeMode]map[byte]byte{
	EscapesPostgres: {'b': '\b', 'f': '\f', 'n': '\n', 'r': '\r', 't': '\t', 'v': '\v'},
	EscapesMySQL:    {'0': 0, 'b': '\b', 'n': '\n', 'r': '\r', 't': '\t', 'Z': 0x1a},
}

func (m EscapeMode) isDump() bool { return m == EscapesPostgres || m == EscapesMySQL }

// unescapeDump decodes a field of a dump. A character that starts no escape represents itself after a
// backslash.
func (m EscapeMode) unescapeDump(field string) (string, error) {
	var b strings.Builder
	for {
		text, rest, found := strings.Cut(field, `\`)
		if !found {
			return b.String() + text, nil
		}
		if rest == "" {
			return "", errLastBackslash
		}
		c, size := rest[0], 1
		if control, ok := controlCharacters[m][c]; ok {
			c = control
		} else if m == EscapesPostgres {
			c, size = parseByteCode(rest)
		}
		b.WriteString(text)
		b.WriteByte(c)
		field = rest[size:]
	}
}

// parseByteCode decodes up to three octal digits, or x and up to two hexadecimal digits, at the start of s.
// Without digits, it returns the first byte.
func parseByteCode(s string) (c byte, size int) {
	start, base := 0, 8
	if s[0] == 'x' {
		start, base = 1, 16
	}
	for end := min(3, len(s)); end > start; end-- {
		if code, err := strconv.ParseUint(s[start:end], base, 16); err == nil {
			return byte(code), end
		}
	}
	return s[0], 1
}

// cutTerminator is like bytes.CutSuffix, but ignores an escaped terminator.
func cutTerminator(text []byte, terminator string) ([]byte, bool) {
	row, found := bytes.CutSuffix(text, []byte(terminator))
	if backslashes := len(row) - len(bytes.TrimRight(row, `\`)); !found || backslashes%2 == 1 {
		return text, false
	}
	return row, true
}

// extendToTerminator adds lines to r, which starts at off, until it ends with one of the terminators or with
// the file. It returns the text of r without the terminator.
func (w *lookaheadBuffer) extendToTerminator(r *record, off int, terminators []string) ([]byte, error) {
	for {
		for _, terminator := range terminators {
			if text, found := cutTerminator(w.buf[off:r.end], terminator); found {
				return text, nil
			}
		}
		switch _, next, err := w.peekLine(r.end); {
		case errors.Is(err, io.EOF):
			r.unterminated = true
			return w.buf[off:r.end], nil
		case err != nil:
			return nil, err
		case next-off > maxRowBytes:
			return nil, errRowTooLong
		default:
			r.end, r.numLines = next, r.numLines+1
		}
	}
}

// decideMySQLTerminator chooses between LF and CR LF. MySQL escapes only the first character of its
// terminator, so a value can hold a bare CR in the first case, and a bare LF in the second.
func (t *tableReader) decideMySQLTerminator() {
	if t.escapes != EscapesMySQL || t.dialect.quoted || t.input.crEndsLine {
		return
	}
	t.dialect.rowTerminators = []string{"\n"}
	if t.rowsEndWithCRLF() {
		t.dialect.rowTerminators = []string{"\r\n"}
		t.warn("the rows end with CR LF, so that CR is not read as part of the last field")
	}
}

// rowsEndWithCRLF reports whether the next formatDetectionBytes bytes have a CR LF, and no bare LF that
// must end a row.
func (t *tableReader) rowsEndWithCRLF() bool {
	var sawCRLF, afterBareLF bool
	numDelimiters := 0 // since the last CR LF
	for off := 0; off < formatDetectionBytes; {
		r, err := t.input.peekRecord(off, t.dialect, maxRowBytes)
		if err != nil { // readRow will hit the same error
			return sawCRLF && !afterBareLF
		}
		numDelimiters += len(r.fields) - 1
		if afterBareLF && numDelimiters >= 2*(len(t.columns)-1) {
			return false // CR LF would merge two complete rows
		}
		text := t.input.buf[off:r.end]
		_, isCRLF := cutTerminator(text, "\r\n")
		if isCRLF {
			sawCRLF, numDelimiters = true, 0
		}
		afterBareLF = !isCRLF && bytes.HasSuffix(text, []byte("\n"))
		off = r.end
	}
	return sawCRLF
}

// emptyLineIsData reports whether the empty line that ends at offset end is a row's only field, or the start
// of its first one.
func (t *tableReader) emptyLineIsData(end int) bool {
	if t.escapes.isDump() && len(t.columns) == 1 {
		return true
	}
	return slices.Equal(t.dialect.rowTerminators, []string{"\r\n"}) && string(t.input.buf[:end]) == "\n"
}

// suspectMixedLineEnds warns once about a CR before the LF that ends a row of a MySQL dump.
func (t *tableReader) suspectMixedLineEnds(r record, line int) {
	keepsCR := slices.Equal(t.dialect.rowTerminators, []string{"\n"})
	if keepsCR && !t.warnedMixedEnds && bytes.HasSuffix(t.input.buf[:r.end], []byte("\r\n")) {
		t.warnedMixedEnds = true
		t.warn(fmt.Sprintf("line %d: only some rows end with CR LF, so that CR is read as part of the last field", line))
	}
}

// finishAtEndMarker ends the table at the marker, whose line ends at offset end. It reads the whole file,
// because the checksum of a compressed file is at its end.
func (t *tableReader) finishAtEndMarker(end int) error {
	problem := fmt.Sprintf("line %d has the end marker %s, so the text after it is not imported",
		t.input.consumedLines+1, endMarker)
	result := io.EOF
	for sawText := false; ; {
		t.input.consume(end, 1)
		text, next, err := t.input.peekLine(0)
		if errors.Is(err, io.EOF) {
			return result
		}
		if err != nil {
			return err
		}
		if len(text) > 0 && !sawText {
			sawText = true
			// The script of pg_dump continues with an SQL comment. Any other text could be more rows.
			if string(text) == "--" || t.allowPartial {
				t.warn(problem)
			} else {
				result = &IncompleteError{problem + "; remove the marker, or add --allow-partial to ignore that text"}
			}
		}
		end = next
	}
}
