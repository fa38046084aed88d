// Package humanize formats cluster states, sizes, durations and topology changes for display. The
// CLI and the web console share it so that their wording matches.
package humanize

import (
	"bytes"
	"fmt"
	"strconv"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/starling-db/starling/internal/encoding/plaintext"
)

// Printable makes user data safe to print on one line. It returns b unchanged if b is ordinary text,
// which may contain tabs. Any other b is returned as a quoted Go string, so that it cannot inject
// escape sequences or line breaks.
func Printable(b []byte) string {
	isSafe := plaintext.IsSafeLine(bytes.ReplaceAll(b, []byte("\t"), []byte(" ")))
	if isSafe && !plaintext.IsBlank(b) {
		return string(b)
	}
	return StablePrintable(b)
}

// StablePrintable is like Printable, but also quotes text with any character that unicode.IsPrint
// rejects. It is for output that programs read, whose format must not change.
func StablePrintable(b []byte) string {
	if !utf8.Valid(b) || bytes.ContainsFunc(b, func(r rune) bool { return !unicode.IsPrint(r) && r != '\t' }) {
		return strconv.Quote(string(b))
	}
	return string(b)
}

// Time formats t for JSON and tables, as RFC 3339 in UTC with millisecond precision.
func Time(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.000Z07:00") }

// Hex formats v as 16 hexadecimal digits.
func Hex(v uint64) string { return fmt.Sprintf("%016x", v) }

// Bytes formats a size with a binary unit, such as "1.5 MiB".
func Bytes(n uint64) string {
	const units = "KMGTPE"
	if n < 1024 {
		return strconv.FormatUint(n, 10) + " B"
	}
	f, unit := float64(n)/1024, 0
	for f >= 1024 && unit < len(units)-1 {
		f /= 1024
		unit++
	}
	return fmt.Sprintf("%.1f %ciB", f, units[unit])
}

// Plural formats n followed by the singular or plural form of a noun.
func Plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return strconv.Itoa(n) + " " + many
}

// Duration formats d, rounded to 1ms below a second, to 100ms below a minute, and to 1s above that.
// It returns "" if d is not positive.
func Duration(d time.Duration) string {
	switch {
	case d <= 0:
		return ""
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < time.Minute:
		return d.Round(100 * time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}
