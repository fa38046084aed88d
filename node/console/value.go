package console

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/plaintext"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	// maxShownBytes is the maximum number of bytes shown of one value, and maxValueBytesPerPage is the
	// size budget for all values on a page. Complete values can be downloaded.
	maxShownBytes        = 64 << 10
	maxValueBytesPerPage = 120 << 10
	// maxShownVersions is the maximum number of siblings shown.
	maxShownVersions = 20
	// maxHexDumpBytes is the maximum number of bytes shown of a binary value, whose hex dump is
	// five times as large.
	maxHexDumpBytes = 8 << 10
	// maxPreviewBytes and maxKeyPreviewBytes are the number of bytes that a list shows of a text value
	// and of a text key. maxHexPreviewBytes applies to binary keys and values.
	maxPreviewBytes    = 140
	maxKeyPreviewBytes = 100
	maxHexPreviewBytes = 32
	// maxTracedVersions is the number of versions that a trace names for each replica.
	maxTracedVersions = 3
)

// formattedValue is a value formatted for display. Form is "JSON", "text" or "bytes" (a hex dump).
type formattedValue struct {
	Form, Text string
	Cut        bool // true if Text is truncated
}

// formatValue formats a value as JSON, text or a hex dump, using at most budget bytes of HTML.
func formatValue(value []byte, budget int) formattedValue {
	part := value[:min(len(value), maxShownBytes)]
	if len(part) < len(value) {
		part = trimPartialRune(part)
	}
	shown := formattedValue{Form: "text", Text: string(part)}
	switch {
	case isJSONDocument(value):
		shown = formattedValue{Form: "JSON", Text: indentJSON(part, budget)}
	case !plaintext.IsText(part):
		part = value[:min(len(value), maxHexDumpBytes, budget/6)] // a hex dump uses five characters per byte
		shown = formattedValue{Form: "bytes", Text: hex.Dump(part)}
	}
	shown.Text = plaintext.Escape(shown.Text)
	whole := len(shown.Text)
	shown.Text = truncateEscaped(shown.Text, budget)
	shown.Cut = len(part) < len(value) || len(shown.Text) < whole
	return shown
}

// trimPartialRune removes an incomplete UTF-8 sequence from the end of b.
func trimPartialRune(b []byte) []byte {
	for i := range min(utf8.UTFMax, len(b)) {
		if r, _ := utf8.DecodeLastRune(b[:len(b)-i]); r != utf8.RuneError {
			return b[:len(b)-i]
		}
	}
	return b
}

// truncateEscaped truncates text so that it occupies at most budget bytes after HTML escaping,
// which expands some characters to five bytes.
func truncateEscaped(text string, budget int) string {
	for i, r := range text {
		if strings.ContainsRune("\"'&<>+", r) {
			budget -= 5
		} else {
			budget -= utf8.RuneLen(r)
		}
		if budget < 0 {
			return text[:i]
		}
	}
	return text
}

// valuePreview returns a one-line preview of a value.
func valuePreview(value []byte) string { return preview(value, maxPreviewBytes, plaintext.IsText) }

// keyPreview returns a short form of a partition key or sort key. It is never blank, so it can be
// the text of a link.
func keyPreview(key []byte) string {
	if len(key) == 0 {
		return "(empty)"
	}
	return preview(key, maxKeyPreviewBytes, func(b []byte) bool {
		return utf8.Valid(b) && !bytes.ContainsFunc(b, unicode.IsControl) && !plaintext.IsBlank(b)
	})
}

// preview returns a copy of the start of b: up to limit bytes of text, or else hexadecimal digits.
func preview(b []byte, limit int, isText func([]byte) bool) string {
	part := b
	if len(b) > limit {
		part = trimPartialRune(b[:limit])
	}
	text := plaintext.Escape(string(part))
	if !isText(part) {
		part = b[:min(len(b), maxHexPreviewBytes)]
		text = "0x" + hex.EncodeToString(part)
	}
	if len(part) < len(b) {
		text += "…"
	}
	return text
}

// traceView is the template data for the timeline of a read's replica requests. By is the
// coordinator's name. Required is the number of responses that the read needed, and Asked is the
// number of replicas that were contacted.
type traceView struct {
	By, Took        string
	Required, Asked int
	Bars            []timelineBar
}

// timelineBar is one replica request on the timeline. From and Length position the bar, in
// thousandths of the total time. Answered is the time until the response, and Late is true if the
// response was still pending when the read completed.
type timelineBar struct {
	Node, Zone, Role, Action, Outcome, Answered string
	Versions                                    []string
	From, Length                                int
	Late                                        bool
	Class                                       string
}

func newTraceView(x *client.Explain) *traceView {
	t := &traceView{
		By: x.Coordinator, Took: x.Duration.Round(time.Microsecond).String(), Required: x.Required,
		Asked: len(x.Replicas),
	}
	whole := max(x.Duration, 1)
	for _, r := range x.Replicas {
		whole = max(whole, r.Answered)
	}
	for _, r := range x.Replicas {
		b := timelineBar{
			Node: r.Node, Zone: r.Zone, Role: humanize.ReplicaRole(r), Action: r.Action,
			Outcome:  humanize.ReplicaOutcome(r),
			Answered: r.Answered.String(), Class: classOK, Versions: tracedVersions(r),
		}
		end := r.Answered
		if end == 0 {
			end, b.Answered, b.Late, b.Class = whole, "pending", true, classWarning
		}
		b.From = int(1000 * r.Asked / whole)
		b.Length = max(int(1000*end/whole)-b.From, 8)
		if r.Outcome != "ok" && r.Outcome != "pending" {
			b.Class = classCritical
		}
		t.Bars = append(t.Bars, b)
	}
	return t
}

// tracedVersions names the newest versions that a replica returned or was sent.
func tracedVersions(r client.ReplicaTrace) (lines []string) {
	if len(r.Versions) == 0 && r.Action == "read" && r.Outcome == "ok" {
		return []string{"none"}
	}
	older := max(len(r.Versions)-maxTracedVersions, 0)
	for _, dot := range r.Versions[older:] {
		lines = append(lines, humanize.Dots([]client.Dot{dot}))
	}
	if older > 0 {
		lines = append(lines, fmt.Sprintf("and %d older", older))
	}
	return lines
}
