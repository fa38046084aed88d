// Package rows reads import files and converts each row to a JSON object. It supports JSON Lines,
// JSON arrays, and CSV or TSV. Open detects the format, gzip or zstd compression, and
// the encoding (UTF-8 or UTF-16).
package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/transform"

	"github.com/starling-db/starling/internal/encoding/stablejson"
)

// Format identifies a file format.
type Format string

// The supported formats. Auto detects the format from the content.
const (
	Auto      Format = ""
	JSONLines Format = "jsonl" // a JSON object on each line
	JSON      Format = "json"  // an array or a sequence of objects, which may span lines
	CSV       Format = "csv"   // delimited by commas, semicolons, tabs or pipes, as in the header
	TSV       Format = "tsv"   // tab-delimited, with a header
)

var formats = []Format{JSONLines, JSON, CSV, TSV}

// ParseFormat parses a format name. The empty string means Auto.
func ParseFormat(s string) (Format, error) {
	if f := Format(s); s == "" || slices.Contains(formats, f) {
		return f, nil
	}
	return Auto, fmt.Errorf("invalid format %q: must be jsonl, json, csv or tsv", s)
}

// Row is one row of a file.
type Row struct {
	// Number is the 1-based row number, counting empty rows. In JSON Lines it counts lines.
	Number int
	// Line is the line on which the row begins, or 0 if unknown.
	Line int
	// File is the path of the row's file. Only a Reader from OpenFiles sets it.
	File string
	// RowsBeforeFile is the number of rows in the files that precede File.
	RowsBeforeFile int
	// EndOffset is the byte offset of the end of the row, or 0 if the Reader is not Seekable.
	EndOffset int64
	// Value is the row as JSON, and is empty for an empty row. A JSON Lines row is returned
	// verbatim and may not be a valid object. The caller owns the bytes.
	Value []byte
	// Err is set if this row is invalid. Later rows can still be read.
	Err error
	// Warning points out text that the user may have meant differently, such as the word NULL. A warning
	// that concerns no particular row has the Number 0. Several warnings are on separate lines.
	Warning string
}

// Reader reads the rows of one file, or of several; see OpenFiles.
type Reader struct {
	// Format is the specified or detected format.
	Format Format
	// Seekable is true if each row is a line of the file as stored, without decompression or
	// conversion. Row.EndOffset is then a file offset from which Resume can continue.
	Seekable bool
	next     func() (Row, error)
	close    func() // may be nil
}

// Close releases the Reader's resources. It does not close a file that was passed to Open or Resume.
func (r *Reader) Close() {
	if r.close != nil {
		r.close()
	}
}

// IncompleteError takes the place of io.EOF if the rows that a Reader has returned may not be all rows of
// the table. The returned rows themselves are intact.
type IncompleteError struct{ message string }

func (e *IncompleteError) Error() string { return e.message }

// Next returns the next row. After the last row, it returns io.EOF or an *IncompleteError. Any other error
// is fatal.
func (r *Reader) Next() (Row, error) {
	row, err := r.next()
	if !r.Seekable {
		row.EndOffset = 0
	}
	return row, err
}

// Open detects the compression, encoding and format of a file, and reads its header. The caller must
// call Close.
func Open(file io.Reader, o Options) (*Reader, error) {
	return open(file, o, &tableChoice{target: o.DynamoDBTable})
}

func open(file io.Reader, o Options, choice *tableChoice) (*Reader, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	text, changed, err := decodeText(bufio.NewReaderSize(file, formatDetectionBytes), 0, maxZstdWindow)
	if err != nil {
		return nil, err
	}
	bareCR := endsLinesWithCR(peekHead(text), o.quote()[0])
	if o.Escapes.isDump() && bytes.IndexByte(peekHead(text), '\n') >= 0 {
		bareCR = false // a dump can have a carriage return in an unquoted field
	}
	if err := skipLines(text, o.SkipLines, bareCR); err != nil {
		return nil, err
	}
	if len(o.KeyFields) == 0 && startsWithEnvelope(text, choice.target) {
		if o.DynamoDBTable == "" {
			return nil, ErrNeedsTable
		}
		return openEnvelopes(text, choice, o.AllowPartial), nil
	}
	format := o.Format
	if format == Auto {
		format = detectJSON(text)
		if len(o.Columns) > 0 && !startsWithJSONLine(peekHead(text)) {
			format = Auto
		}
	}
	if format == Auto && o.DynamoDBTable != "" {
		format = JSONLines
	}
	if format != JSONLines && format != JSON {
		return openTable(&lookaheadBuffer{r: text, crEndsLine: bareCR, consumedLines: o.SkipLines}, o)
	}
	return openJSON(text, format, o, changed, bareCR)
}

// openJSON returns a Reader for the format JSON or JSONLines. changed is true if text differs from the
// file's bytes, and bareCR if a carriage return ends its lines.
func openJSON(text *bufio.Reader, format Format, o Options, changed, bareCR bool) (*Reader, error) {
	if flag := o.tableFlag(); flag != "" && len(peekHead(text)) > 0 {
		return nil, fmt.Errorf("%s applies only to CSV and TSV, but the file is JSON; use --format csv if it is not", flag)
	}
	reader := &Reader{Format: format}
	detector := newEscapedJSONDetector(peekHead(text), o)
	if o.Escapes.isDump() {
		changed = true
		text = bufio.NewReaderSize(transform.NewReader(text, &jsonUnescaper{}), formatDetectionBytes)
	}
	if format == JSON {
		reader.next = detector.watch(newJSONReader(text).nextRow)
		return reader, nil
	}
	if bareCR {
		text = bufio.NewReaderSize(transform.NewReader(text, crToLF{}), formatDetectionBytes)
	}
	l := newLineReader(text, 0, 0)
	l.skippedLines = o.SkipLines
	reader.Seekable, reader.next = !changed && !bareCR && o.SkipLines == 0, detector.watch(l.nextRow)
	return reader, nil
}

// Resume continues reading a JSON Lines file after a row that an earlier, Seekable Reader returned.
// line and offset are that row's Number and EndOffset. The caller must first seek the file to
// offset.
func Resume(file io.Reader, line int, offset int64) *Reader {
	return &Reader{
		Format: JSONLines, Seekable: true,
		next: newLineReader(bufio.NewReaderSize(file, formatDetectionBytes), line, offset).nextRow,
	}
}

// formatDetectionBytes is the size of the prefix that format detection examines.
const formatDetectionBytes = 1 << 20

// peekHead returns the buffered input, reading until it includes the first nonblank line or
// formatDetectionBytes bytes. It waits for no more input, because a pipe may stay open
// indefinitely.
func peekHead(text *bufio.Reader) []byte {
	for n := 1; ; {
		head, err := text.Peek(n)
		if err == nil {
			head, err = text.Peek(text.Buffered())
		}
		if err != nil || len(head) >= formatDetectionBytes ||
			bytes.IndexByte(bytes.TrimLeft(head, " \t\r\n"), '\n') >= 0 {
			return head
		}
		n = len(head) + 1
	}
}

// detectJSON returns JSONLines or JSON if the text starts like one of them, and Auto otherwise.
func detectJSON(text *bufio.Reader) Format {
	head := bytes.TrimSpace(peekHead(text))
	first := head
	if end := bytes.IndexAny(head, "\r\n"); end >= 0 {
		first = head[:end]
	}
	switch {
	case len(head) == 0:
		return JSONLines
	case head[0] == '[':
		return JSON
	case head[0] != '{':
		return Auto
	case json.Valid(first):
		return JSONLines
	}
	// The first line is either malformed or the start of an object that spans lines.
	head, _ = text.Peek(formatDetectionBytes) // a read error recurs when the rows are read
	if json.NewDecoder(bytes.NewReader(head)).Decode(new(json.RawMessage)) == nil {
		return JSON
	}
	return JSONLines
}

// ExplainTrailingComma adds an explanation to err if it is a JSON syntax error caused by a trailing
// comma. It returns other errors unchanged.
func ExplainTrailingComma(err error) error {
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		switch strings.TrimPrefix(syntax.Error(), "invalid character ") {
		case "',' after top-level value", "']' looking for beginning of value",
			"',' looking for beginning of value", "'}' looking for beginning of object key string":
			return fmt.Errorf("%w: JSON does not allow a trailing comma", err)
		}
	}
	return err
}

// jsonReader reads a sequence of JSON values or the elements of a JSON array.
type jsonReader struct {
	limiter   *rowSizeLimiter
	decoder   *stablejson.Decoder
	inArray   bool
	rowNumber int
}

func newJSONReader(text *bufio.Reader) *jsonReader {
	m := &rowSizeLimiter{r: text}
	return &jsonReader{limiter: m, decoder: stablejson.NewDecoder(m)}
}

func (v *jsonReader) nextRow() (Row, error) {
	v.limiter.bytesRead = 0
	if v.rowNumber == 0 && !v.inArray {
		if err := v.enterArray(); err != nil {
			return Row{}, err
		}
	}
	if v.inArray && !v.decoder.More() {
		if _, err := v.decoder.Token(); err != nil {
			return Row{}, v.explainError(err)
		}
		if _, err := v.decoder.Token(); !errors.Is(err, io.EOF) {
			if _, readErr := v.limiter.r.Peek(1); readErr != nil && errors.Is(err, readErr) {
				return Row{}, err
			}
			return Row{}, errors.New("unexpected data after the end of the JSON array; " +
				"if that is a footer such as (1 row), run psql with -At")
		}
		return Row{}, io.EOF
	}
	raw, err := v.value()
	if err != nil {
		return Row{}, v.explainError(err)
	}
	return v.newRow(raw)
}

// value reads the next value, which may have up to maxRowBytes.
func (v *jsonReader) value() (json.RawMessage, error) {
	v.limiter.bytesRead = 0
	raw, err := v.decoder.Value()
	// The limiter is inexact, because the decoder reads ahead by an amount that depends on the Go release.
	if len(raw) > maxRowBytes {
		return nil, errRowTooLong
	}
	return raw, err
}

// explainError adds the position to an error of the decoder, unless it is the normal end of the input.
func (v *jsonReader) explainError(err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return io.EOF
	case errors.Is(err, io.ErrUnexpectedEOF) && v.inArray:
		return fmt.Errorf("unterminated JSON array after value %d: %w", v.rowNumber, err)
	}
	return fmt.Errorf("value %d: %w", v.rowNumber+1, ExplainTrailingComma(err))
}

func (v *jsonReader) newRow(raw json.RawMessage) (Row, error) {
	v.rowNumber++
	if !utf8.Valid(raw) {
		return Row{Number: v.rowNumber, Err: errNotUTF8}, nil
	}
	var line bytes.Buffer
	if err := json.Compact(&line, raw); err != nil { // starling export writes one value per line
		return Row{}, fmt.Errorf("value %d: %w", v.rowNumber, err)
	}
	return Row{Number: v.rowNumber, Value: line.Bytes()}, nil
}

// enterArray skips leading white space and consumes the opening bracket, if there is one.
func (v *jsonReader) enterArray() error {
	for {
		b, err := v.limiter.r.Peek(1)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		switch b[0] {
		case ' ', '\t', '\r', '\n':
			if _, err := v.limiter.r.Discard(1); err != nil {
				return err
			}
			continue
		case '[':
			v.inArray = true
			_, err = v.decoder.Token()
			return err
		}
		return nil
	}
}

// rowSizeLimiter limits the bytes read for one row, because the JSON decoder buffers a whole row.
type rowSizeLimiter struct {
	r         *bufio.Reader
	bytesRead int
}

// Read implements io.Reader.
func (m *rowSizeLimiter) Read(p []byte) (int, error) {
	if m.bytesRead > maxRowBytes {
		return 0, errRowTooLong
	}
	n, err := m.r.Read(p)
	m.bytesRead += n
	return n, err
}
