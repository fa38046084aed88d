package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// ColumnsFlagHint is the advice for a file whose header may be a row of data.
const ColumnsFlagHint = "if the file has no header, name its columns with --columns"

// delimiterSampleRows is the number of rows that determine the delimiter of a file without a header.
const delimiterSampleRows = 50

// CheckColumns validates the value of --columns. keyFields must be among the names.
func CheckColumns(names, keyFields []string) error {
	if len(names) == 0 || slices.ContainsFunc(names, func(name string) bool { return strings.TrimSpace(name) == "" }) {
		return errors.New("a column name must not be empty")
	}
	if _, err := newColumns(names); err != nil {
		return err
	}
	if key, missing := missingName(names, keyFields); missing {
		return fmt.Errorf("the key field %q is not among the columns", key)
	}
	return nil
}

func sameName(a, b string) bool {
	return strings.EqualFold(strings.TrimSpace(a), strings.TrimSpace(b))
}

func hasName(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool { return sameName(n, name) })
}

// missingName returns the first of the wanted names that is not in names.
func missingName(names, wanted []string) (name string, missing bool) {
	for _, name := range wanted {
		if !hasName(names, name) {
			return name, true
		}
	}
	return "", false
}

// startsWithJSONLine reports whether the first line is JSON and nothing else. A row without a header
// can also begin with a bracket, if its first field is a collection.
func startsWithJSONLine(head []byte) bool {
	first, _, _ := bytes.Cut(bytes.TrimSpace(head), []byte("\n"))
	first = bytes.TrimSpace(first)
	return len(first) <= 1 || json.Valid(first)
}

// delimiterOfRows picks the delimiter of a file without a header, whose first line is first. The
// candidate that splits the most rows into the given columns wins. It returns an error if there is no clear winner.
func delimiterOfRows(w *lookaheadBuffer, first []byte, candidates []string, o Options) (best string, err error) {
	present := slices.DeleteFunc(slices.Clone(candidates), func(d string) bool { return !bytes.Contains(first, []byte(d)) })
	switch {
	case len(o.Columns) == 1 || len(candidates) == 1:
		return candidates[0], nil // any delimiter that the file lacks would fit, and hide further columns
	case len(present) == 1 && !o.Escapes.isDump(): // the first line of a dump can be part of a row
		return present[0], nil
	}
	mostRows := -1
	var rival string // the candidate so far that splits the most rows evenly, into any number of fields
	var rivalRows, rivalWidth int
	for _, delimiter := range candidates {
		rowsByWidth := countRowsByWidth(w, o.dialect(delimiter))
		switch n := rowsByWidth[len(o.Columns)]; {
		case n > mostRows:
			best, mostRows, err = delimiter, n, nil
			// The likelier delimiter may have lost because a name is missing. Values rarely contain tabs.
			if n > 0 && rivalRows >= n && delimiter != "\t" {
				err = fmt.Errorf("the delimiter seems to be %q, but %q would split the rows into %d fields; "+
					"name every column in --columns, or use --delimiter %[1]q", best, rival, rivalWidth)
			}
		case n == mostRows && n > 0 && (best != "\t" || !o.Escapes.isDump()):
			err = fmt.Errorf("the delimiter is ambiguous; use --delimiter %q or --delimiter %q", best, delimiter)
		}
		for _, width := range slices.Sorted(maps.Keys(rowsByWidth)) {
			if width > 1 && rowsByWidth[width] > rivalRows {
				rival, rivalRows, rivalWidth = delimiter, rowsByWidth[width], width
			}
		}
	}
	return best, err
}

// countRowsByWidth counts the first rows by their number of fields.
func countRowsByWidth(w *lookaheadBuffer, d dialect) map[int]int {
	counts := map[int]int{}
	for i, off := 0, 0; i < delimiterSampleRows && off < formatDetectionBytes; i++ {
		r, err := w.peekRecord(off, d, formatDetectionBytes)
		if err != nil {
			break // nextRow will hit the same error and report it
		}
		if !r.malformed {
			counts[len(r.fields)]++
		}
		off = r.end
	}
	return counts
}

// useColumns takes the column names from --columns, and checks whether the file has a header anyway.
func (t *tableReader) useColumns(o Options) (err error) {
	if t.columns, err = newColumns(o.Columns); err != nil {
		return err
	}
	r, err := t.input.peekRecord(0, t.dialect, maxRowBytes)
	if err != nil {
		return err
	}
	line := t.input.consumedLines + 1
	_, lacksColumn := missingName(r.fields, o.Columns)
	_, lacksKey := missingName(r.fields, o.KeyFields)
	switch {
	case slices.EqualFunc(r.fields, o.Columns, sameName):
		t.input.consume(r.end, r.numLines)
		t.warn(fmt.Sprintf("line %d repeats the names in --columns, so it is skipped as a header", line))
	case !lacksColumn:
		return fmt.Errorf("line %d is a header that differs from --columns: omit --columns to use that header, "+
			"or use --skip-rows %d to replace it", line, line)
	case !lacksKey && len(o.KeyFields) > 0 && !o.SkipLinesSet:
		return fmt.Errorf("line %d looks like a header; use --skip-rows %d to skip it, or --skip-rows %d if it is a row",
			line, line, o.SkipLines)
	}
	return nil
}

var (
	// valuePattern matches text that is more likely a value than a column name.
	valuePattern = regexp.MustCompile(`^(?:` + strings.Join([]string{
		`-?\d+(?:\.\d+)?(?:e[-+]?\d+)?`,
		`[[:xdigit:]]{8}(?:-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}`, // UUID
		`\d{4}-\d\d-\d\d(?:[ T]\d\d:.*)?`,
		`True|False`,
		`0x[[:xdigit:]]+`,
		`[^@\s]+@[^@\s]+\.[^@\s]+`,
		`\{.*\}|\['.*\]`, // CQL collection
	}, "|") + `)$`)
	// yearPattern matches the numbers that often name a column.
	yearPattern = regexp.MustCompile(`^(?:19|20)\d\d$`)
)

// suspectHeader returns a warning if the titles on the given line seem to be a row of data.
func suspectHeader(line int, titles, keyFields []string) string {
	for _, title := range titles {
		if valuePattern.MatchString(title) && (!yearPattern.MatchString(title) || hasName(keyFields, title)) {
			return fmt.Sprintf("line %d is read as the header, but %.40q looks like a value; %s",
				line, title, ColumnsFlagHint)
		}
	}
	return ""
}
