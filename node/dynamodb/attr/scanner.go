package attr

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// ErrMalformed matches errors in JSON syntax, JSON types, UTF-8 and base64.
var ErrMalformed = errors.New("malformed DynamoDB JSON")

// maxStringBytes is the length of the largest binary value in base64.
const maxStringBytes = (MaxItemBytes + 2) / 3 * 4

// In JSON, a backslash followed by escapeLetters[i] represents escapedBytes[i].
var (
	escapeLetters = []byte(`"\/bfnrt`)
	escapedBytes  = []byte("\"\\/\b\f\n\r\t")
)

// needsEscape marks the bytes that cannot appear literally in a JSON string.
var needsEscape = func() (table [256]bool) {
	for c := range table {
		table[c] = c < ' ' || c == '"' || c == '\\'
	}
	return table
}()

// scanner reads JSON tokens. Unlike encoding/json, it rejects invalid UTF-8 and unpaired surrogates
// instead of replacing them. After the first error, it keeps that error and skips the remaining
// input.
type scanner struct {
	data    []byte
	offset  int
	scratch []byte // reused for strings with escapes
	err     error
}

// recordError records err if it is the first error.
func (s *scanner) recordError(err error) {
	if err != nil && s.err == nil {
		s.err, s.offset = err, len(s.data)
	}
}

// failMalformed records an ErrMalformed at the current offset, unless there already is an error.
func (s *scanner) failMalformed(problem string) {
	if s.err == nil {
		s.recordError(fmt.Errorf("%w: %s at offset %d", ErrMalformed, problem, s.offset))
	}
}

func (s *scanner) skipSpace() {
	for ; s.offset < len(s.data); s.offset++ {
		if c := s.data[s.offset]; c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return
		}
	}
}

// acceptExact advances past literal if it starts at the current offset.
func (s *scanner) acceptExact(literal string) bool {
	rest := s.data[s.offset:]
	if len(rest) < len(literal) || rest[0] != literal[0] || string(rest[:len(literal)]) != literal {
		return false
	}
	s.offset += len(literal)
	return true
}

// accept is like acceptExact, but skips white space first.
func (s *scanner) accept(token string) bool {
	s.skipSpace()
	return s.acceptExact(token)
}

func (s *scanner) expect(token string) {
	if !s.accept(token) {
		s.failMalformed("expected '" + token + "'")
	}
}

// beginElements consumes the start of an array or object and reports whether an element follows.
func (s *scanner) beginElements(opening, closing string) bool {
	s.expect(opening)
	return s.err == nil && !s.accept(closing)
}

// nextElement consumes the comma or closing bracket after an element and reports whether another
// element follows.
func (s *scanner) nextElement(closing string) bool {
	if s.accept(",") {
		return true
	}
	s.expect(closing)
	return false
}

// finish requires the end of the input and returns the first error.
func (s *scanner) finish() error {
	if s.skipSpace(); s.offset < len(s.data) {
		s.failMalformed("trailing data")
	}
	return s.err
}

func (s *scanner) readBool() bool {
	if s.accept("true") {
		return true
	}
	if !s.accept("false") {
		s.failMalformed("expected true or false")
	}
	return false
}

// readString reads and unescapes a string. The result is valid until the next call.
func (s *scanner) readString() []byte {
	if !s.accept(`"`) {
		s.failMalformed("expected a string")
	}
	text := s.readUnescapedRun(maxStringBytes)
	if s.acceptExact(`"`) {
		return text
	}
	s.scratch = append(s.scratch[:0], text...)
	for s.acceptExact(`\`) {
		s.scratch = utf8.AppendRune(s.scratch, s.readEscape())
		s.scratch = append(s.scratch, s.readUnescapedRun(maxStringBytes-len(s.scratch))...)
	}
	if !s.acceptExact(`"`) {
		s.failMalformed("unterminated string or unescaped control character")
	}
	return s.scratch
}

// readUnescapedRun reads up to the next quote, backslash or control character, and fails if that takes
// more than limit bytes.
func (s *scanner) readUnescapedRun(limit int) []byte {
	text := s.data[s.offset:]
	text = text[:min(len(text), maxStringBytes+1)]
	for i, c := range text {
		if needsEscape[c] {
			text = text[:i]
			break
		}
	}
	if len(text) > limit {
		s.recordError(ErrTooLarge)
		return nil
	}
	if !utf8.Valid(text) {
		s.failMalformed("invalid UTF-8")
		return nil
	}
	s.offset += len(text)
	return text
}

// readEscape reads the part of an escape sequence that follows the backslash.
func (s *scanner) readEscape() rune {
	if s.offset < len(s.data) {
		if i := slices.Index(escapeLetters, s.data[s.offset]); i >= 0 {
			s.offset++
			return rune(escapedBytes[i])
		}
	}
	r := s.readUTF16Unit()
	if !utf16.IsSurrogate(r) {
		return r
	}
	if s.acceptExact(`\`) {
		if r = utf16.DecodeRune(r, s.readUTF16Unit()); r != utf8.RuneError {
			return r
		}
	}
	s.failMalformed("unpaired surrogate")
	return 0
}

// readUTF16Unit reads a UTF-16 code unit of the form uXXXX.
func (s *scanner) readUTF16Unit() rune {
	if s.acceptExact("u") && s.offset+4 <= len(s.data) {
		if unit, err := strconv.ParseUint(string(s.data[s.offset:s.offset+4]), 16, 16); err == nil {
			s.offset += 4
			return rune(unit)
		}
	}
	s.failMalformed("invalid escape sequence")
	return 0
}
