package rows

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
)

// QuoteMode specifies how quotation marks are interpreted in a CSV or TSV file.
type QuoteMode string

const (
	// QuotesAuto uses QuotesCSV for a CSV file, and detects the quoting of a TSV file from its
	// content.
	QuotesAuto QuoteMode = ""
	// QuotesCSV is the quoting of RFC 4180, which spreadsheets also use for TSV.
	QuotesCSV QuoteMode = "csv"
	// QuotesNone treats quotation marks as ordinary text.
	QuotesNone QuoteMode = "none"
)

// ParseQuoteMode parses the value of --quotes.
func ParseQuoteMode(s string) (QuoteMode, error) {
	if q := QuoteMode(s); q == QuotesAuto || q == QuotesCSV || q == QuotesNone {
		return q, nil
	}
	return QuotesAuto, fmt.Errorf("invalid quoting style %q: must be csv or none", s)
}

const quotesFlagHint = "use --quotes csv if the fields are enclosed in quotation marks, " +
	"or --quotes none if quotation marks are part of the text"

// quoteEvidence collects the clues to whether the quotation marks in a TSV file enclose fields or
// are ordinary text. Each field is the number of the first line that shows the clue, or 0.
type quoteEvidence struct {
	// quotedFieldLine is the first line with a field in well-formed quotes.
	quotedFieldLine int
	// escapedQuoteLine is the first line with a quoted field that contains a doubled quote.
	escapedQuoteLine int
	// needsQuotingLine is the first line whose row has the right number of fields only if quotes
	// are treated as enclosing fields.
	needsQuotingLine int
	// brokenByQuotingLine is the first line whose row becomes malformed, or gets the wrong number
	// of fields, if quotes are treated as enclosing fields.
	brokenByQuotingLine int
	// bareQuoteLine is the first line with an unquoted field that contains a quote, which a
	// spreadsheet would have escaped.
	bareQuoteLine int
	// mergedRowsLine is the first line with a quoted field that spans several lines, although those
	// lines would each be a complete row if the quotes were ignored.
	mergedRowsLine int
}

// gatherQuoteEvidence examines how quotation marks are used in the next formatDetectionBytes bytes of a
// TSV file, without consuming them.
func gatherQuoteEvidence(w *lookaheadBuffer, d dialect, columns int) (quoteEvidence, error) {
	var e quoteEvidence
	d.quoted = true
	for off, line := 0, w.consumedLines+1; off < formatDetectionBytes; {
		r, err := w.peekRecord(off, d, maxRowBytes)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return e, err
		}
		observe := func(first *int, seen bool) {
			if seen && *first == 0 {
				*first = line
			}
		}
		complete := countCompleteLines(w, off, r.end, columns)
		fits, fitsAsText := len(r.fields) == columns, complete == r.numLines
		observe(&e.brokenByQuotingLine, r.malformed || !fits && fitsAsText)
		if !r.malformed {
			observe(&e.quotedFieldLine, r.hasQuotedField)
			observe(&e.bareQuoteLine, r.hasBareQuote)
			observe(&e.mergedRowsLine, complete > 1)
			observe(&e.escapedQuoteLine, r.hasEscapedQuote && complete <= 1)
			observe(&e.needsQuotingLine, fits && !fitsAsText && complete <= 1)
		}
		off, line = r.end, line+r.numLines
	}
	return e, nil
}

// countCompleteLines counts the lines between offsets off and end that look like complete TSV rows.
// Such a line has exactly one field per column when quotation marks are treated as ordinary text.
func countCompleteLines(w *lookaheadBuffer, off, end, columns int) (n int) {
	for off < end {
		text, next, err := w.peekLine(off)
		if err != nil {
			break
		}
		if len(text) > 0 && bytes.Count(text, []byte("\t")) == columns-1 {
			n++
		}
		off = next
	}
	return n
}

// decide reports whether the quotation marks in the rest of a TSV file enclose fields, as in a spreadsheet.
// It returns an error if the two interpretations give different values and the evidence rules out neither.
func (e quoteEvidence) decide() (quoted bool, _ error) {
	plain := cmp.Or(e.brokenByQuotingLine, e.bareQuoteLine) > 0
	switch {
	case e.needsQuotingLine > 0 && e.brokenByQuotingLine > 0:
		return false, fmt.Errorf("the quotation marks are ambiguous: "+
			"line %d is valid only if they enclose fields, "+
			"but line %d is valid only if they are literal text; %s",
			e.needsQuotingLine, e.brokenByQuotingLine, quotesFlagHint)
	case e.needsQuotingLine > 0, e.escapedQuoteLine > 0 && !plain:
		return true, nil
	case e.quotedFieldLine == 0:
		return false, nil
	}
	return false, ambiguousQuotesError(cmp.Or(e.mergedRowsLine, e.quotedFieldLine))
}

func ambiguousQuotesError(line int) error {
	return fmt.Errorf("line %d: the quotation marks are ambiguous; %s", line, quotesFlagHint)
}
