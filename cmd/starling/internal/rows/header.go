package rows

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// delimiters lists the field separators that can be detected automatically, most likely first.
var delimiters = []string{",", ";", "\t", "|"}

// dumpDelimiters has the same separators in the order for a dump.
var dumpDelimiters = []string{"\t", ",", ";", "|"}

// maxTitleLines is the number of lines to search for the header if the file starts with other text,
// such as a title.
const maxTitleLines = 50

// findHeader consumes the blank rows and Excel's delimiter declaration (such as "sep=;") that may
// precede the header, and returns the delimiter of the header. It returns io.EOF if the file has no
// header. With o.Columns, the first row takes the header's place.
func findHeader(w *lookaheadBuffer, o Options) (delimiter string, err error) {
	candidates, declared := delimiters, o.Format != Auto
	if o.Delimiter != "" {
		candidates, declared = []string{o.Delimiter}, true
	} else if o.Format == TSV {
		candidates = []string{"\t"}
	} else if o.Escapes.isDump() {
		candidates = dumpDelimiters
	}
	blank := ` "` + strings.Join(delimiters, "") + o.Delimiter
	if len(o.Columns) > 0 {
		blank = " " // a row of data can consist of punctuation
	}
	blankCanBeData := len(o.Columns) > 0 && o.Escapes.isDump()
	var first []byte
	for {
		var next int
		if first, next, err = w.peekLine(0); err != nil {
			return "", err
		}
		if sep, ok := bytes.CutPrefix(first, []byte("sep=")); ok && utf8.RuneCount(sep) == 1 {
			if declared = true; o.Format != TSV && o.Delimiter == "" {
				candidates = []string{string(sep)}
			}
		} else if blankCanBeData || len(bytes.Trim(first, blank)) > 0 {
			break
		}
		w.consume(next, 1)
	}
	if bytes.IndexByte(first, 0) >= 0 {
		return "", errors.New("the file is not text: its first line contains a NUL byte; " +
			"if the file is an archive, extract it first")
	}
	if err := rejectOtherOutput(w, o); err != nil {
		return "", err
	}
	if len(o.Columns) > 0 {
		return delimiterOfRows(w, first, candidates, o)
	}
	delimiter, columns, hasKeys := bestDelimiter(w, 0, candidates, o)
	if hasKeys {
		return delimiter, nil
	}
	if line := findLaterHeaderLine(w, candidates, o); line > 0 {
		return "", fmt.Errorf("line %d (%.40q) looks like a title, and the header with column %q is on line %d: "+
			"use --skip-rows %d; %s", w.consumedLines+1, first, o.KeyFields[0], line, line-1, ColumnsFlagHint)
	}
	if columns < 2 && !declared {
		return "", fmt.Errorf("cannot detect the format: %.40q is neither JSON nor a header with several columns; "+
			"use --skip-rows if that line is a title, or specify --format or --delimiter; %s", first, ColumnsFlagHint)
	}
	return delimiter, nil
}

// bestDelimiter picks the delimiter of the header line at offset off. If a candidate yields all of
// o.KeyFields, that candidate wins and hasKeys is true.
// Otherwise the candidate that yields the most columns wins.
func bestDelimiter(w *lookaheadBuffer, off int, candidates []string, o Options) (best string, columns int, hasKeys bool) {
	keys := o.KeyFields
	best = candidates[0]
	for _, delimiter := range candidates {
		r, err := w.peekRecord(off, dialect{delimiter: delimiter, quoted: true, quote: o.quote(), trimLeadingSpaces: true},
			formatDetectionBytes)
		if err == nil && r.malformed {
			r, err = w.peekRecord(off, dialect{delimiter: delimiter, quote: o.quote()}, formatDetectionBytes)
		}
		if err != nil {
			break // readHeader will hit the same error and report it
		}
		if _, missing := missingName(r.fields, keys); len(keys) > 0 && !missing {
			return delimiter, len(r.fields), true
		}
		if len(r.fields) > columns {
			best, columns = delimiter, len(r.fields)
		}
	}
	return best, columns, false
}

// findLaterHeaderLine looks for the header below the first line, in case that line is a title. It
// returns the number of the first line that has all key fields as column names, or 0 if there is none.
func findLaterHeaderLine(w *lookaheadBuffer, candidates []string, o Options) int {
	if len(o.KeyFields) == 0 {
		return 0
	}
	for n, off := 1, 0; n <= maxTitleLines && off <= formatDetectionBytes; n++ {
		var err error
		if _, off, err = w.peekLine(off); err != nil {
			break
		}
		if _, _, hasKeys := bestDelimiter(w, off, candidates, o); hasKeys {
			return w.consumedLines + n + 1
		}
	}
	return 0
}

// hasSpaceAfterDelimiters reports whether a space follows every delimiter of a header. If so, the
// spaces are part of the delimiter in all rows.
func hasSpaceAfterDelimiters(header []byte, delimiter string) bool {
	n := bytes.Count(header, []byte(delimiter))
	return n > 0 && n == bytes.Count(header, []byte(delimiter+" "))
}

// column is a column of a table.
type column struct {
	// title is the column's text in the header line. If both the title and a row's field are empty,
	// the row's JSON object omits the column.
	title string
	// jsonName is the field name as a JSON string.
	jsonName []byte
}

// columnNames returns the field names for the titles of a header. An untitled column is named by its position.
func columnNames(titles []string) []string {
	names := make([]string, len(titles))
	for i, title := range titles {
		if names[i] = strings.TrimSpace(title); names[i] == "" {
			names[i] = fmt.Sprintf("column %d", i+1)
		}
	}
	return names
}

func newColumns(titles []string) ([]column, error) {
	columns := make([]column, len(titles))
	seen := map[string]bool{}
	for i, name := range columnNames(titles) {
		if seen[name] {
			return nil, fmt.Errorf("duplicate column %q: column names must be unique", name)
		}
		seen[name] = true
		quoted, err := encodeJSONString(name)
		if err != nil {
			return nil, err
		}
		columns[i] = column{title: strings.TrimSpace(titles[i]), jsonName: quoted}
	}
	return columns, nil
}

// readHeader consumes the header line. In a TSV file, quotation marks may either enclose fields or
// be ordinary text. If the user did not set --quotes and the header contains quotation marks, their
// use in the header determines the quoting of the whole file.
func (t *tableReader) readHeader(keyFields []string) error {
	text, _, err := t.input.peekLine(0)
	if err != nil {
		return err
	}
	t.dialect.trimLeadingSpaces = !t.escapes.isDump() && hasSpaceAfterDelimiters(text, t.dialect.delimiter)
	r, err := t.input.peekRecord(0, t.dialect, maxRowBytes)
	if err == nil && t.detectQuoting && bytes.IndexByte(text, '"') >= 0 {
		t.quotingUndecided = false
		if r.malformed || r.hasBareQuote || countCompleteLines(t.input, 0, r.end, len(r.fields)) > 1 {
			t.dialect.quoted = false
			r, err = t.input.peekRecord(0, t.dialect, maxRowBytes)
		}
	}
	if err != nil {
		return fmt.Errorf("failed to read the header: %w", err)
	}
	if r.malformed {
		if hint := t.suspectEscapes(text); hint != "" {
			return fmt.Errorf("failed to read the header: %s; %s", hint, ColumnsFlagHint)
		}
		return fmt.Errorf("failed to read the header: %w", errMalformedQuotes)
	}
	if r.tooWide {
		return fmt.Errorf("failed to read the header: %w", errTooWide)
	}
	if err := t.decodeFields(r); err != nil {
		return fmt.Errorf("invalid header: %w; %s", err, ColumnsFlagHint)
	}
	line, names := t.input.consumedLines+1, columnNames(r.fields)
	if key, missing := missingName(names, keyFields); missing {
		return fmt.Errorf("line %d is read as the header, but has no column %q, only %.200q; %s",
			line, key, strings.Join(names, ", "), ColumnsFlagHint)
	}
	if suspicion := suspectHeader(line, names, keyFields); suspicion != "" {
		t.warn(suspicion)
		t.warn(t.suspectEscapes(text))
	}
	t.input.consume(r.end, r.numLines)
	if t.columns, err = newColumns(r.fields); err != nil {
		return fmt.Errorf("invalid header: %w; %s", err, ColumnsFlagHint)
	}
	return nil
}
