package rows

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/text/transform"
)

// PostgreSQL's COPY and mysql --batch escape a JSON value like any other text. The result is often valid
// JSON with other strings: a line feed, \n in JSON, becomes \\n.

const escapedJSONHint = "use --escapes postgres for JSON from COPY, or --escapes mysql for JSON from mysql without --raw"

var errNotEscapedJSON = errors.New("the backslashes of the JSON are not doubled, so omit --escapes")

// jsonUnescaper is a transformer that removes a dump's escapes from JSON. Escaped white space becomes a
// space, so that each value stays on its line.
type jsonUnescaper struct {
	// inString and afterBackslash describe the end of the output so far.
	inString, afterBackslash bool
}

// Reset implements transform.Transformer.
func (u *jsonUnescaper) Reset() { *u = jsonUnescaper{} }

// Transform implements transform.Transformer.
func (u *jsonUnescaper) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	for ; nSrc < len(src); nDst, nSrc = nDst+1, nSrc+1 {
		if nDst == len(dst) {
			return nDst, nSrc, transform.ErrShortDst
		}
		c := src[nSrc]
		if c == '\\' {
			switch {
			case nSrc+1 == len(src) && !atEOF:
				return nDst, nSrc, transform.ErrShortSrc
			case nSrc+1 == len(src): // the file was cut off, which the JSON parser reports
			case src[nSrc+1] == '\\':
				nSrc++
			case !u.inString && strings.IndexByte("nrt\n\r\t", src[nSrc+1]) >= 0:
				c, nSrc = ' ', nSrc+1
			default:
				return nDst, nSrc, errNotEscapedJSON
			}
		}
		dst[nDst] = c
		u.advance(c)
	}
	return nDst, nSrc, nil
}

func (u *jsonUnescaper) advance(c byte) {
	switch {
	case c == '\n':
		u.Reset() // an invalid line must not affect the next one
	case u.afterBackslash:
		u.afterBackslash = false
	case c == '\\':
		u.afterBackslash = true
	case c == '"':
		u.inString = !u.inString
	}
}

// unescapeJSON returns text without a dump's escapes, or nil if it cannot have come from a dump.
func unescapeJSON(text []byte) []byte {
	decoded := make([]byte, len(text))
	n, _, err := new(jsonUnescaper).Transform(decoded, text, true)
	if err != nil {
		return nil
	}
	return decoded[:n]
}

// isJSONRow reports whether line is a JSON object or an array of objects, with or without a dump's escapes.
func isJSONRow(line []byte) bool {
	return bytes.HasPrefix(bytes.TrimPrefix(line, []byte("[")), []byte(`{"`)) &&
		(json.Valid(line) || json.Valid(unescapeJSON(line)))
}

// windowsPathInJSON is like windowsPath, for a JSON string.
var windowsPathInJSON = regexp.MustCompile(`\b[A-Za-z]:\\\\[^\\]`)

// escapedJSONDetector explains the JSON rows that show signs of a database's client.
type escapedJSONDetector struct {
	// undecided is true until a row has shown whether the file may have escapes.
	undecided bool
	// headMayBeEscaped is true if the start of the file has backslashes, and all of them fit a dump.
	headMayBeEscaped bool
}

func newEscapedJSONDetector(head []byte, o Options) *escapedJSONDetector {
	// Without key fields, the file is an export of Starling or DynamoDB.
	if o.Escapes != EscapesUnset || len(o.KeyFields) == 0 {
		return &escapedJSONDetector{}
	}
	return &escapedJSONDetector{
		undecided: true, headMayBeEscaped: bytes.IndexByte(head, '\\') >= 0 && unescapeJSON(head) != nil,
	}
}

// watch returns a function that adds advice to the results of next.
func (d *escapedJSONDetector) watch(next func() (Row, error)) func() (Row, error) {
	return func() (Row, error) {
		row, err := next()
		if err != nil && d.headMayBeEscaped && errors.As(err, new(*json.SyntaxError)) {
			return row, fmt.Errorf("%w; %s", err, escapedJSONHint)
		}
		if isPSQLFooter(row.Value) {
			row.Value, row.Err = nil, errors.New("the line is the footer of psql: "+jsonExportHint)
		}
		if d.undecided && bytes.IndexByte(row.Value, '\\') >= 0 {
			d.undecided = false
			row.Warning = suspectEscapedJSON(row)
		}
		return row, err
	}
}

// suspectEscapedJSON returns a warning if a row that has a backslash is also valid as part of a dump.
func suspectEscapedJSON(row Row) string {
	// The limit bounds the memory for the copy.
	if len(row.Value) > formatDetectionBytes || !json.Valid(unescapeJSON(row.Value)) || windowsPathInJSON.Match(row.Value) {
		return ""
	}
	position := fmt.Sprintf("line %d", row.Line)
	if row.Line == 0 {
		position = fmt.Sprintf("value %d", row.Number)
	}
	return fmt.Sprintf("%s seems to have doubled backslashes, which are not decoded; %s; "+
		"use --escapes none if the JSON is correct", position, escapedJSONHint)
}
