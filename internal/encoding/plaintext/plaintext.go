// Package plaintext decides which stored bytes are text, and which of its characters are unsafe to
// display. The CLI and the web console share these rules.
//
// The rules list the exceptions. unicode.IsPrint would also reject the joiners and spaces that Persian,
// Hindi, Japanese and emoji need, and every character that is newer than the compiler.
package plaintext

import (
	"bytes"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// isUnsafe reports whether r can control a terminal, break a line, reorder the text that follows it, or
// make two different keys look the same without being needed to spell a word.
func isUnsafe(r rune) bool {
	switch {
	case r < 0x2000:
		return unicode.IsControl(r)
	case r == 0x2028, r == 0x2029: // line and paragraph separators
	case 0x202a <= r && r <= 0x202e: // bidirectional embeddings and overrides
	case 0x2060 <= r && r <= 0x206f: // bidirectional isolates, the word joiner and invisible operators
	case r == 0x200b, r == 0xfeff: // zero-width spaces
	case 0xfff9 <= r && r <= 0xfffb: // interlinear annotations
	default:
		return false
	}
	return true
}

// IsText reports whether b is UTF-8 with no control characters other than white space. It may still
// need [Escape].
func IsText(b []byte) bool {
	return utf8.Valid(b) && !bytes.ContainsFunc(b, func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) })
}

// IsSafeLine reports whether b is text without tabs or line breaks that can be displayed as it is.
func IsSafeLine(b []byte) bool { return utf8.Valid(b) && !bytes.ContainsFunc(b, isUnsafe) }

// IsBlank reports whether text has no visible character.
func IsBlank(text []byte) bool {
	return !bytes.ContainsFunc(text, func(r rune) bool { return !unicode.IsSpace(r) && !unicode.Is(unicode.Cf, r) })
}

// Escape replaces unsafe characters and invalid UTF-8 with escapes such as \x1b and \u202e. It keeps
// tabs, LF and CRLF. Compact JSON keeps its meaning, because the characters that it can contain
// unescaped get the form \uXXXX.
func Escape(text string) string {
	var out strings.Builder
	out.Grow(len(text))
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		isInvalid := r == utf8.RuneError && size == 1
		switch {
		case r == '\t', r == '\n', strings.HasPrefix(text, "\r\n"):
			out.WriteByte(text[0])
		case r < ' ', isInvalid:
			fmt.Fprintf(&out, `\x%02x`, text[0])
		case isUnsafe(r):
			fmt.Fprintf(&out, `\u%04x`, r)
		default:
			out.WriteString(text[:size])
		}
		text = text[size:]
	}
	return out.String()
}
