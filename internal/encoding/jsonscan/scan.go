// Package jsonscan inspects JSON text without decoding it, so that its memory use does not depend on the
// number of values. It does not validate syntax: for malformed text, the results are unspecified, and
// the caller must reject that text by other means.
package jsonscan

import (
	"bytes"
	"encoding/json"
	"iter"
	"strconv"
	"unicode/utf16"
	"unicode/utf8"
)

// TrimByteOrderMark removes the mark that some Windows programs put before UTF-8 text. Requests use it
// instead of package textfile, whose decoder copies the text and accepts UTF-16.
func TrimByteOrderMark(text []byte) []byte { return bytes.TrimPrefix(text, []byte("\ufeff")) }

// Members yields the quoted name and the value of each member of an object, and nothing for other
// values. Both alias text.
func Members(text []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		rest, more := cutByte(text, '{')
		for more {
			var name, value []byte
			name, rest = cutValue(rest)
			rest, more = cutByte(rest, ':')
			value, rest = cutValue(rest)
			if !more || len(value) == 0 || !yield(name, value) {
				return
			}
			rest, more = cutByte(rest, ',')
		}
	}
}

// Elements yields the index and the text of each element of an array, and nothing for other values.
func Elements(text []byte) iter.Seq2[int, []byte] {
	return func(yield func(int, []byte) bool) {
		rest, more := cutByte(text, '[')
		for i := 0; more; i++ {
			var value []byte
			value, rest = cutValue(rest)
			if len(value) == 0 || !yield(i, value) {
				return
			}
			rest, more = cutByte(rest, ',')
		}
	}
}

// Unquote returns the content of a JSON string. The result may alias quoted.
func Unquote(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return bytes.Trim(quoted, `"`)
	}
	var text string
	_ = json.Unmarshal(quoted, &text) // the result for malformed text is unspecified
	return []byte(text)
}

// HasUnpairedSurrogate reports whether a string in text escapes only half of a UTF-16 surrogate pair.
// encoding/json replaces such an escape with U+FFFD, so that different strings become equal.
func HasUnpairedSurrogate(text []byte) bool {
	for {
		i := bytes.IndexByte(text, '\\')
		if i < 0 || i+unicodeEscapeBytes > len(text) {
			return false
		}
		text = text[i:]
		first := escapedUnit(text)
		switch {
		case !utf16.IsSurrogate(first):
			text = text[2:]
		case utf16.DecodeRune(first, escapedUnit(text[unicodeEscapeBytes:])) == utf8.RuneError:
			return true
		default:
			text = text[2*unicodeEscapeBytes:]
		}
	}
}

const unicodeEscapeBytes = len(`\u0000`)

// escapedUnit returns the UTF-16 code unit that is escaped at the start of text, or 0 if there is none.
func escapedUnit(text []byte) rune {
	if len(text) < unicodeEscapeBytes || string(text[:2]) != `\u` {
		return 0
	}
	unit, _ := strconv.ParseUint(string(text[2:unicodeEscapeBytes]), 16, 16)
	return rune(unit)
}

func skipSpace(text []byte) []byte {
	for len(text) > 0 && text[0] <= ' ' {
		text = text[1:]
	}
	return text
}

// cutByte removes leading white space and c.
func cutByte(text []byte, c byte) (rest []byte, found bool) {
	text = skipSpace(text)
	if len(text) == 0 || text[0] != c {
		return nil, false
	}
	return text[1:], true
}

// cutValue splits text after its first value.
func cutValue(text []byte) (value, rest []byte) {
	text = skipSpace(text)
	depth := 0
	for i := 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			i = closingQuote(text, i)
		case '{', '[':
			depth++
		case '}', ']':
			if depth == 0 {
				return text[:i], text[i:]
			}
			depth--
		case ',', ':', ' ', '\t', '\r', '\n':
			if depth == 0 {
				return text[:i], text[i:]
			}
		}
	}
	return text, nil
}

// closingQuote returns the offset of the quote that matches the one at offset i, or len(text).
func closingQuote(text []byte, i int) int {
	for {
		distance := bytes.IndexByte(text[i+1:], '"')
		if distance < 0 {
			return len(text)
		}
		i += 1 + distance
		backslashes := 0
		for text[i-1-backslashes] == '\\' {
			backslashes++
		}
		if backslashes%2 == 0 {
			return i
		}
	}
}
