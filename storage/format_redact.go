package storage

import (
	"encoding/hex"
	"log/slog"
	"strings"

	"github.com/cockroachdb/errors/errbase"
	"github.com/cockroachdb/redact"
)

// LoggedKey is a database key in a log attribute. RedactKeys recognizes it by its type.
type LoggedKey []byte

// MarshalText encodes the key in hexadecimal.
func (k LoggedKey) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(k)), nil }

// redacted replaces sensitive text.
const redacted = "(redacted)"

// pebbleSourceAttr marks Pebble's own log messages, which may contain keys.
var pebbleSourceAttr = slog.String("source", "pebble")

// RedactKeys returns a copy of r that is safe to share for troubleshooting. It redacts everything
// that may contain a key: byte slices, key types, and Pebble's messages.
func RedactKeys(r slog.Record) slog.Record {
	out := slog.NewRecord(r.Time, r.Level, r.Message, 0)
	r.Attrs(func(a slog.Attr) bool {
		if a.Equal(pebbleSourceAttr) {
			out.Message = redacted
		}
		out.AddAttrs(redactAttr(a))
		return true
	})
	return out
}

func redactAttr(a slog.Attr) slog.Attr {
	switch v := a.Value.Resolve(); v.Kind() {
	case slog.KindGroup:
		attrs := make([]any, 0, len(v.Group()))
		for _, attr := range v.Group() {
			attrs = append(attrs, redactAttr(attr))
		}
		return slog.Group(a.Key, attrs...)
	case slog.KindAny:
		switch val := v.Any().(type) {
		case []byte, LoggedKey, Key, *Key:
			return slog.String(a.Key, redacted)
		case error:
			return slog.String(a.Key, redactError(val))
		}
	}
	return a
}

// shareableError marks an error that holds no user data, so that redactError keeps its message after Pebble has
// wrapped it.
type shareableError struct{ error }

func (e shareableError) Unwrap() error { return e.error }

// SafeFormatError implements errbase.SafeFormatter.
func (e shareableError) SafeFormatError(p errbase.Printer) (next error) {
	p.Print(redact.Safe(e.Error()))
	return nil
}

// redactError returns the message of err without user data. Pebble's errors mark which of their
// parts are user data.
func redactError(err error) string {
	if _, is := err.(errbase.SafeFormatter); is {
		return string(redact.Sprint(err).Redact().StripMarkers())
	}
	text := err.Error()
	if _, is := err.(*FailedError); is { // already redacted
		return text
	}
	var wrapped []error
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		wrapped = []error{e.Unwrap()}
	case interface{ Unwrap() []error }:
		wrapped = e.Unwrap()
	}
	for _, e := range wrapped {
		if e == nil {
			continue
		}
		if original, is := e.Error(), redactError(e); original != is {
			before, after, found := strings.Cut(text, original)
			// The outer error's message does not quote the wrapped error verbatim, so the sensitive
			// part cannot be located.
			if !found {
				return redacted
			}
			text = before + is + after
		}
	}
	return text
}
