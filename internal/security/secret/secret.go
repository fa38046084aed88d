// Package secret keeps passwords and tokens out of logs, errors and reports. A Text is redacted
// when it is formatted, logged or encoded as JSON.
package secret

import (
	"fmt"
	"io"
	"log/slog"
)

// redacted is printed in place of every secret.
const redacted = "[secret]"

// Text is a secret string. If a Text is an unexported field of another struct, package fmt cannot
// call Format and prints the field's contents instead. Text therefore holds a pointer, of which fmt
// prints only the address.
type Text struct{ text *string }

// New wraps text as a secret.
func New(text string) Text { return Text{&text} }

// Reveal returns the plaintext, which is empty for the zero Text.
func (t Text) Reveal() string {
	if t.text == nil {
		return ""
	}
	return *t.text
}

// String returns a placeholder.
func (Text) String() string { return redacted }

// Format writes a placeholder for every verb.
func (Text) Format(s fmt.State, _ rune) { _, _ = io.WriteString(s, redacted) }

// LogValue returns a placeholder.
func (Text) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalJSON encodes a placeholder.
func (Text) MarshalJSON() ([]byte, error) { return []byte(`"` + redacted + `"`), nil }
