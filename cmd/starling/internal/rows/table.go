package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"
)

var errMalformedQuotes = errors.New("a quoted field must end with its closing quote, " +
	"and quotes inside it must be doubled; " +
	"use --quotes none if quotation marks are part of the text")

var errTooWide = fmt.Errorf("the row has more than %d fields", maxColumns)

// tableReader reads the rows of a CSV or TSV file.
type tableReader struct {
	input     *lookaheadBuffer
	dialect   dialect
	columns   []column
	rowNumber int
	// headerless is true if --columns named the columns.
	headerless bool
	// detectQuoting is true if the reader must infer whether quotation marks enclose fields. It
	// decides once for the whole file, at the first quotation mark. quotingUndecided is true until
	// then.
	detectQuoting, quotingUndecided bool
	// quotesUnset is true if no option says whether quotation marks enclose fields.
	quotesUnset bool
	// mayBeEnclosed is true for a MySQL dump until an option or a row shows whether it has ENCLOSED BY.
	mayBeEnclosed bool
	// sawQuotedField is set once quotation marks have been removed from a row.
	sawQuotedField bool
	// null is the text of an unquoted field that represents a null, or nil.
	null *string
	// suspicions look for signs that the options do not match the file. Each is removed once it has warned.
	suspicions []suspicion
	// expectsTerminator is true if the options show that a database wrote the file, and thus ended every row.
	expectsTerminator bool
	allowPartial      bool
	// warnedMixedEnds is set after suspectMixedLineEnds has warned.
	warnedMixedEnds bool
	// escapes starts as the value of --escapes. decideEscapes and suspectEscapes replace an open choice.
	escapes EscapeMode
	// warnings are returned with the next row.
	warnings []string
	// err is the error, such as io.EOF, that ended the table.
	err error
}

// openTable reads the header of a CSV or TSV file.
func openTable(w *lookaheadBuffer, o Options) (*Reader, error) {
	if o.QuoteChar != "" {
		o.Quotes = QuotesCSV
	}
	if o.Escapes == EscapesPostgres && o.Quotes == QuotesCSV {
		return nil, errors.New("PostgreSQL's text format has no quotes: omit --quotes and --quote-char, " +
			"or use " + postgresCSVFlags + " for its CSV format")
	}
	reader := &Reader{Format: o.Format, next: func() (Row, error) { return Row{}, io.EOF }}
	delimiter, err := findHeader(w, o)
	if o.Format == Auto {
		if reader.Format = CSV; delimiter == "\t" {
			reader.Format = TSV
		}
	}
	if errors.Is(err, io.EOF) {
		return reader, nil
	}
	if err != nil {
		return nil, err
	}
	fromCassandra := o.Escapes == EscapesCassandra || o.Escapes == EscapesDouble // it always quotes as in CSV
	detect := reader.Format == TSV && o.Quotes == QuotesAuto && !fromCassandra && !o.Escapes.isDump()
	t := &tableReader{
		input: w, dialect: o.dialect(delimiter), escapes: o.Escapes, headerless: len(o.Columns) > 0,
		detectQuoting: detect, quotingUndecided: detect, quotesUnset: o.Quotes == QuotesAuto,
		null: o.nullText(), allowPartial: o.AllowPartial,
		mayBeEnclosed: o.Escapes == EscapesMySQL && o.Quotes == QuotesAuto,
		suspicions:    suspicionsFor(o, delimiter), expectsTerminator: o.Escapes.decodes() || o.Null != nil,
	}
	if t.headerless {
		err = t.useColumns(o)
	} else {
		err = t.readHeader(o.KeyFields)
	}
	if err != nil {
		return nil, err
	}
	t.decideMySQLTerminator()
	reader.next = t.nextRow
	return reader, nil
}

// warn adds a warning, unless it is empty, to the next row.
func (t *tableReader) warn(warning string) {
	if warning != "" {
		t.warnings = append(t.warnings, warning)
	}
}

// nextRow returns the next row with the pending warnings. If no row is left, the warnings precede the
// error, which they may explain.
func (t *tableReader) nextRow() (Row, error) {
	var row Row
	if t.err == nil {
		row, t.err = t.readRow()
	}
	if len(t.warnings) == 0 {
		return row, t.err
	}
	row.Warning, t.warnings = strings.Join(t.warnings, "\n"), nil
	return row, nil
}

func (t *tableReader) readRow() (Row, error) {
	text, next, err := t.input.peekLine(0)
	for err == nil && len(text) == 0 && !t.emptyLineIsData(next) {
		t.input.consume(next, 1)
		text, next, err = t.input.peekLine(0)
	}
	if err != nil {
		return Row{}, err
	}
	if t.escapes == EscapesPostgres && string(text) == endMarker {
		return Row{}, t.finishAtEndMarker(next)
	}
	if row, isFooter := t.readFooter(text, next); isFooter {
		return row, nil
	}
	t.rowNumber++
	row := Row{Number: t.rowNumber, Line: t.input.consumedLines + 1}
	if t.quotingUndecided && bytes.IndexByte(text, '"') >= 0 {
		if err := t.decideQuotes(); err != nil {
			return Row{}, err
		}
	}
	t.warn(t.suspectEscapes(text))
	r, err := t.input.peekRecord(0, t.dialect, maxRowBytes)
	if err != nil {
		return Row{}, err
	}
	mayBeCutOff := t.mayBeCutOff(r)
	if mayBeCutOff {
		t.warn(fmt.Sprintf("line %d: the last row does not end with a line break, so the file may have been cut off",
			row.Line))
	}
	if err := t.checkQuotes(r, row.Line); err != nil {
		return Row{}, err
	}
	if t.escapes == EscapesCassandra && dependsOnEscapeLevels(r) {
		if err := t.decideEscapes(); err != nil {
			return Row{}, err
		}
	}
	t.checkSuspicions(r, row.Line)
	t.suspectMixedLineEnds(r, row.Line)
	t.input.consume(r.end, r.numLines)
	t.sawQuotedField = t.sawQuotedField || r.hasQuotedField
	t.mayBeEnclosed = t.mayBeEnclosed && r.hasUnquoted(fitsEnclosedRow)
	row.Value, row.Err = t.toJSONObject(r)
	if mayBeCutOff && row.Err == nil && !t.allowPartial {
		return Row{}, &IncompleteError{fmt.Sprintf("line %d may have been cut off, so it was not imported; "+
			"export the table again, or add --allow-partial to import that row as it is", row.Line)}
	}
	return row, nil
}

// mayBeCutOff reports whether r is a last row that should have had a line terminator. Editors and spreadsheets
// often omit the terminator, so a complete row is suspect only if a database wrote the file.
func (t *tableReader) mayBeCutOff(r record) bool {
	return r.unterminated && (t.expectsTerminator || r.malformed || len(r.fields) < len(t.columns) && !allBlank(r.fields))
}

func (t *tableReader) decideQuotes() error {
	evidence, err := gatherQuoteEvidence(t.input, t.dialect, len(t.columns))
	if err != nil {
		return err
	}
	t.quotingUndecided = false
	t.dialect.quoted, err = evidence.decide()
	return err
}

// checkQuotes returns an error if the quotation marks of r, which starts on line first, call the whole file's
// quoting into question. In particular, a stray quotation mark can merge several rows into one record.
func (t *tableReader) checkQuotes(r record, first int) error {
	last := first + r.numLines - 1
	switch {
	case t.mayBeEnclosed && r.hasUnquoted(isEnclosedBy('"')):
		return ambiguousQuotesError(first)
	case r.numLines == 1:
		return nil
	case r.malformed:
		return fmt.Errorf("line %d: a quoted field is not properly closed (read up to line %d): %w",
			first, last, t.malformedQuotesError())
	case t.detectQuoting && countCompleteLines(t.input, 0, r.end, len(t.columns)) > 1:
		return fmt.Errorf("lines %d to %d are ambiguous: they could be one quoted row or several rows; %s",
			first, last, quotesFlagHint)
	}
	return nil
}

// fitsEnclosedRow reports whether a field is quoted or null. With ENCLOSED BY, MySQL quotes every string, so each
// row of a table that has strings has such a field.
func fitsEnclosedRow(field string) bool {
	return strings.HasPrefix(field, `"`) || field == nullWord || field == nullMarker
}

// toJSONObject converts a record to a JSON object. It returns nil for a blank record.
func (t *tableReader) toJSONObject(r record) ([]byte, error) {
	switch {
	case r.malformed:
		return nil, t.malformedQuotesError()
	case r.tooWide:
		return nil, errTooWide
	case allBlank(r.fields) && (!t.escapes.isDump() || len(r.fields) != len(t.columns)):
		return nil, nil
	}
	nulls := t.extractNulls(r)
	if err := t.decodeFields(r); err != nil {
		return nil, err
	}
	if err := t.checkFields(r); err != nil {
		return nil, err
	}
	value := []byte{'{'}
	for i, field := range r.fields {
		c := t.columns[i]
		if c.title == "" && field == "" {
			continue
		}
		if len(value) > 1 {
			value = append(value, ',')
		}
		quoted, err := encodeJSONString(field)
		if err != nil && t.escapes == EscapesMySQL {
			err = fmt.Errorf("%w; export a binary column with HEX(), and text with --default-character-set=utf8mb4", err)
		}
		if err != nil {
			return nil, fmt.Errorf("column %s: %w", c.jsonName, err)
		}
		if nulls != nil && nulls[i] {
			quoted = []byte("null")
		}
		value = append(append(append(value, c.jsonName...), ':'), quoted...)
	}
	return append(value, '}'), nil
}

// extractNulls empties the fields of r that represent a null, and marks them in its result. It returns nil
// if there are none.
func (t *tableReader) extractNulls(r record) (nulls []bool) {
	for i, field := range r.fields {
		isMarker := t.dialect.escaped && t.escapes != EscapesDouble && field == nullMarker
		if isMarker || t.null != nil && field == *t.null && !r.isQuoted[i] {
			if nulls == nil {
				nulls = make([]bool, len(r.fields))
			}
			nulls[i], r.fields[i] = true, ""
		}
	}
	return nulls
}

// malformedQuotesError explains a malformed row. Only a file without a header can come from INTO OUTFILE.
func (t *tableReader) malformedQuotesError() error {
	err := errMalformedQuotes
	if t.null != nil && *t.null == "" {
		err = fmt.Errorf("%w; for PostgreSQL's COPY, omit ESCAPE", err)
	}
	if t.headerless && t.escapes != EscapesCassandra {
		err = fmt.Errorf("%w; for MySQL's INTO OUTFILE, omit ESCAPED BY and use --escapes mysql", err)
	}
	return err
}

// checkFields returns an error if a record is not a data row of this table.
func (t *tableReader) checkFields(r record) error {
	got, want := len(r.fields), len(t.columns)
	isTitle := func(field string, c column) bool { return strings.Trim(field, " \ufeff") == c.title }
	if want > 1 && slices.EqualFunc(r.fields, t.columns, isTitle) {
		return errors.New("the row repeats the header")
	}
	// A header with trailing delimiters, such as "a,b,,", ends in untitled columns. A row may omit
	// those columns.
	if got <= want && !slices.ContainsFunc(t.columns[got:], func(c column) bool { return c.title != "" }) {
		return nil
	}
	err := fmt.Errorf("wrong number of fields: expected %d, found %d", want, got)
	switch {
	case got > want && allBlank(r.fields[want:]):
		// Reject the row instead of dropping its blank extra fields. They could also result from an
		// unquoted delimiter inside a value, which shifts the remaining fields.
		name := delimiterName(t.dialect.delimiter)
		if t.headerless {
			return fmt.Errorf("%w: --columns must name every field, even an empty one after a trailing %s", err, name)
		}
		return fmt.Errorf("%w: the row has a trailing %s; remove that delimiter, "+
			"or add one to the end of the header line", err, name)
	case got == 1 && t.rowNumber == 1 && t.headerless:
		return fmt.Errorf("%w: use --delimiter if the delimiter is not %q", err, t.dialect.delimiter)
	case r.hasBareQuote && !t.dialect.quoted && t.escapes != EscapesPostgres:
		return fmt.Errorf("%w: use --quotes csv if the fields are enclosed in quotation marks", err)
	}
	return err
}

func allBlank(fields []string) bool {
	return !slices.ContainsFunc(fields, func(f string) bool { return strings.TrimSpace(f) != "" })
}

func delimiterName(delimiter string) string {
	if name, ok := map[string]string{",": "comma", ";": "semicolon", "\t": "tab"}[delimiter]; ok {
		return name
	}
	return fmt.Sprintf("%q", delimiter)
}

// encodeJSONString encodes s as a JSON string.
func encodeJSONString(s string) ([]byte, error) {
	if !utf8.ValidString(s) {
		return nil, fmt.Errorf("%.40q is not UTF-8: save the file as UTF-8, or convert it with iconv", s)
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	if err := e.Encode(s); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}
