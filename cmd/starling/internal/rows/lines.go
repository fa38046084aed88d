package rows

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"
)

// maxRowBytes limits the size of a row. A larger row could not be imported anyway, because it would
// exceed the largest value that a node accepts.
const maxRowBytes = 64 << 20

var errNotUTF8 = errors.New("not UTF-8: save the file as UTF-8, or convert it with iconv")

// errRowTooLong is returned for a row that exceeds maxRowBytes.
var errRowTooLong = fmt.Errorf("row is longer than %d bytes", maxRowBytes)

// lineReader reads a JSON Lines file and tracks its position.
type lineReader struct {
	r *bufio.Reader
	// lineNumber is the number of the last line read, and offset is the byte offset of its end.
	lineNumber   int
	offset       int64
	maxLineBytes int
	// skippedLines is the number of lines that Options.SkipLines discarded at the start of the
	// file. lineNumber does not include them.
	skippedLines int
}

// newLineReader returns a lineReader that continues at r's current position. number is how many
// lines precede that position, and offset is how many bytes.
func newLineReader(r *bufio.Reader, number int, offset int64) *lineReader {
	return &lineReader{r: r, lineNumber: number, offset: offset, maxLineBytes: maxRowBytes}
}

// next returns the next line without its newline, or io.EOF after the last line. The caller owns
// the bytes. After errRowTooLong, reading resumes at the following line.
func (l *lineReader) next() ([]byte, error) {
	var line []byte
	size := 0
	for {
		part, err := l.r.ReadSlice('\n')
		size += len(part)
		l.offset += int64(len(part))
		if size <= l.maxLineBytes+1 {
			line = append(line, part...)
		}
		switch {
		case errors.Is(err, bufio.ErrBufferFull):
			continue
		case errors.Is(err, io.EOF) && size == 0:
			return nil, io.EOF
		case err != nil && !errors.Is(err, io.EOF):
			return nil, err
		}
		break
	}
	l.lineNumber++
	if n := len(line); n > 0 && line[n-1] == '\n' {
		line, size = line[:n-1], size-1
	}
	if size > l.maxLineBytes {
		return nil, errRowTooLong
	}
	return line, nil
}

// nextRow returns the next line as a Row. It accepts both LF and CR LF terminators.
func (l *lineReader) nextRow() (Row, error) {
	line, err := l.next()
	if err != nil && !errors.Is(err, errRowTooLong) {
		return Row{}, err
	}
	if err == nil && !utf8.Valid(line) {
		err = errNotUTF8
	}
	return Row{Number: l.lineNumber, Line: l.skippedLines + l.lineNumber, EndOffset: l.offset, Value: trimLine(line),
		Err: err}, nil
}

// trimLine removes a trailing carriage return. It returns nil for a blank line.
func trimLine(line []byte) []byte {
	if len(bytes.TrimSpace(line)) == 0 {
		return nil
	}
	return bytes.TrimSuffix(line, []byte("\r"))
}
