package rows

import (
	"bytes"
	"errors"
	"io"
	"slices"
)

// lookaheadBuffer lets the parser peek at lines of a CSV or TSV file before consuming them. Offsets
// are relative to the first unconsumed byte. The buffer blocks only until the requested line has
// arrived, so it also works on a pipe that stays open.
type lookaheadBuffer struct {
	r   io.Reader
	buf []byte
	err error // the first error that r returned, including io.EOF
	// crEndsLine makes a carriage return end a line even if no line feed follows.
	crEndsLine bool
	// consumedLines is the number of lines before buf.
	consumedLines int
}

// peekLine returns the line at off without its terminator, and the offset of the next line. It
// returns io.EOF if off is the end of the file. The text is valid until the next call of consume.
func (w *lookaheadBuffer) peekLine(off int) (text []byte, next int, err error) {
	terminators := "\n"
	if w.crEndsLine {
		terminators = "\r\n"
	}
	for scanned := off; ; {
		if i := bytes.IndexAny(w.buf[scanned:], terminators); i >= 0 {
			next = scanned + i + 1
			if w.buf[next-1] == '\r' && (next < len(w.buf) || w.fill()) && w.buf[next] == '\n' {
				next++
			}
			break
		}
		if scanned = len(w.buf); scanned-off > maxRowBytes {
			return nil, 0, errRowTooLong
		}
		if !w.fill() {
			if !errors.Is(w.err, io.EOF) || scanned == off {
				return nil, 0, w.err
			}
			next = scanned
			break
		}
	}
	// CR CR LF is a terminator too: it results from writing CR LF in text mode on Windows.
	return bytes.TrimRight(w.buf[off:next], "\r\n"), next, nil
}

// fill reads more input into the buffer and reports whether it added any bytes.
func (w *lookaheadBuffer) fill() bool {
	if w.err != nil {
		return false
	}
	if len(w.buf) == cap(w.buf) {
		w.buf = slices.Grow(w.buf, 64<<10)
	}
	var n int
	n, w.err = io.ReadAtLeast(w.r, w.buf[len(w.buf):cap(w.buf)], 1)
	w.buf = w.buf[:len(w.buf)+n]
	return n > 0
}

// endsLine reports whether a line terminator precedes offset end, which peekLine has returned.
func (w *lookaheadBuffer) endsLine(end int) bool {
	return w.buf[end-1] == '\n' || w.buf[end-1] == '\r'
}

// consume discards the given number of lines, which end at offset end.
func (w *lookaheadBuffer) consume(end, lines int) {
	w.buf, w.consumedLines = w.buf[end:], w.consumedLines+lines
}

// dialect describes how a table separates and quotes its fields.
type dialect struct {
	delimiter string
	// quoted enables the quoting of RFC 4180, with the character in quote. Otherwise that character is
	// ordinary text.
	quoted bool
	quote  string
	// trimLeadingSpaces makes the spaces before a field part of the delimiter.
	trimLeadingSpaces bool
	// escaped makes a backslash protect the next character. Fields retain their escapes.
	escaped bool
	// rowTerminators is set for a dump without quotes, whose rows continue past escaped or other line breaks.
	rowTerminators []string
}

// maxColumns limits the fields of a record, because an empty field takes one byte in a file but many in
// memory.
const maxColumns = 1 << 17

// record is one row of a table, split into fields.
type record struct {
	fields []string
	// isQuoted has an element for each field.
	isQuoted []bool
	// unterminated is set if the file ends before the record's line terminator.
	unterminated bool
	// tooWide is set if more than maxColumns fields were found. The others are dropped.
	tooWide bool
	// end is the buffer offset just past the record. numLines is the number of lines that it spans.
	end, numLines int
	// malformed is set if a quoted field is not closed, or if text follows its closing quote. The
	// record then ends with the line on which that became apparent.
	malformed bool
	// hasQuotedField is set if a field is quoted, hasEscapedQuote if a quoted field contains a
	// doubled quote, and hasBareQuote if an unquoted field contains a quote.
	hasQuotedField, hasEscapedQuote, hasBareQuote bool
	// In an escaped dialect, hasBareBackslash is set if an unquoted field contains \\. Among the
	// quoted fields without a delimiter or line break, quotedForBackslash is set if one contains \\, and
	// quotedNeedlessly if one has no backslash.
	hasBareBackslash, quotedForBackslash, quotedNeedlessly bool
}

// peekRecord parses the record at off without consuming it. It stops looking for a closing quote
// after limit bytes. Unlike encoding/csv, it preserves CR LF in a quoted field.
func (w *lookaheadBuffer) peekRecord(off int, d dialect, limit int) (record, error) {
	rest, end, err := w.peekLine(off)
	if err != nil {
		return record{}, err
	}
	r := record{end: end, numLines: 1, unterminated: !w.endsLine(end)}
	if d.rowTerminators != nil {
		if rest, err = w.extendToTerminator(&r, off, d.rowTerminators); err != nil {
			return record{}, err
		}
	}
	delimiter, quote := []byte(d.delimiter), []byte(d.quote)
	for more := true; more; {
		if d.trimLeadingSpaces {
			rest = bytes.TrimLeft(rest, " ")
		}
		var field []byte
		isQuoted := d.quoted && bytes.HasPrefix(rest, quote)
		if isQuoted {
			if field, rest, err = w.readQuotedField(&r, d, rest[1:], off, limit); err != nil || r.malformed {
				return r, err
			}
			if rest, more = bytes.CutPrefix(rest, delimiter); !more && len(rest) > 0 {
				r.malformed = true
				return r, nil
			}
			r.hasQuotedField = true
			if d.escaped && !bytes.ContainsAny(field, d.delimiter+"\r\n") {
				r.quotedForBackslash = r.quotedForBackslash || bytes.Contains(field, []byte(`\\`))
				r.quotedNeedlessly = r.quotedNeedlessly || !bytes.Contains(field, []byte(`\`))
			}
		} else {
			field, rest, more = d.cut(rest, delimiter)
			if _, _, found := d.cut(field, quote); found {
				r.hasBareQuote = true
			}
			if d.escaped && bytes.Contains(field, []byte(`\\`)) {
				r.hasBareBackslash = true
			}
		}
		if len(r.fields) == maxColumns {
			r.tooWide = true
			continue
		}
		r.fields, r.isQuoted = append(r.fields, string(field)), append(r.isQuoted, isQuoted)
	}
	return r, nil
}

// readQuotedField reads one quoted field of record r, which starts at offset off. text is the
// remainder of the current line after the opening quote. If the field spans lines, r is extended to
// include them. rest is the text between the closing quote and the end of its line.
func (w *lookaheadBuffer) readQuotedField(
	r *record, d dialect, text []byte, off, limit int,
) (field, rest []byte, err error) {
	quote := []byte(d.quote)
	for lineStart := off; ; {
		part, after, found := d.cut(text, quote)
		field = append(field, part...)
		switch {
		case found && bytes.HasPrefix(after, quote):
			field, text, r.hasEscapedQuote = append(field, quote...), after[1:], true
			continue
		case found:
			return field, after, nil
		}
		// The line terminator is part of the field.
		line := w.buf[lineStart:r.end]
		field = append(field, line[len(bytes.TrimRight(line, "\r\n")):]...)
		var next int
		if text, next, err = w.peekLine(r.end); errors.Is(err, io.EOF) || next-off > limit {
			r.malformed = true
			return nil, nil, nil
		} else if err != nil {
			return nil, nil, err
		}
		lineStart, r.end, r.numLines = r.end, next, r.numLines+1
		r.unterminated = !w.endsLine(next)
	}
}
