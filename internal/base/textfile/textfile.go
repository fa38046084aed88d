// Package textfile decodes the text files that hold settings and secrets. Such a file is in UTF-8, or in UTF-16 with
// a byte order mark, as Windows PowerShell writes it.
package textfile

import (
	"bytes"
	"errors"
	"io"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Replacement is the character U+FFFD, which the decoder substitutes for invalid UTF-16.
const Replacement = "\ufffd"

// ErrInvalid means that UTF-16 text is truncated, has an unpaired surrogate, or contains Replacement.
var ErrInvalid = errors.New("invalid UTF-16: save the file as UTF-8")

// Decode returns a copy of raw without its byte order mark, and converts UTF-16 to UTF-8. It changes no other
// bytes, even if they are not valid UTF-8. Its only error is ErrInvalid.
func Decode(raw []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	converted := !bytes.HasSuffix(raw, text)
	if err != nil || converted && bytes.Contains(text, []byte(Replacement)) {
		return nil, ErrInvalid
	}
	return text, nil
}

// NewReader is like Decode for a stream. It does not fail on invalid UTF-16, so the caller must reject Replacement.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}
