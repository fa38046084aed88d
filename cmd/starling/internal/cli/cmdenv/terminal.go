package cmdenv

import (
	"io"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/starling-db/starling/internal/encoding/plaintext"
)

var (
	// colorCode matches the escape sequences that Env.Colorize writes.
	colorCode = regexp.MustCompile("\x1b\\[(0|" + strings.Join([]string{Bold, Red, Green, Yellow, Cyan}, "|") + ")m")
	// partialSequence matches the start of a color code or of CRLF at the end of a text.
	partialSequence = regexp.MustCompile("(\r|\x1b(\\[\\d{0,2})?)$")
)

// terminalWriter escapes control characters on their way to a terminal, so that no command has to. It
// is safe for concurrent use.
type terminalWriter struct {
	terminal io.Writer
	// allowsColor is set once the command has colored its own output. No such command prints items.
	allowsColor atomic.Bool

	mu sync.Mutex
	// pending is the end of the last write, if it may be the start of a character or sequence.
	pending string
}

// Write implements io.Writer.
func (w *terminalWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	text := w.pending + string(p)
	end := completeLength(text)
	w.pending = strings.Clone(text[end:])
	w.mu.Unlock()
	if _, err := io.WriteString(w.terminal, w.escape(text[:end])); err != nil {
		return 0, err
	}
	return len(p), nil
}

// flush writes the pending bytes. It does nothing if w is nil.
func (w *terminalWriter) flush() error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	text := w.pending
	w.pending = ""
	w.mu.Unlock()
	if text == "" {
		return nil
	}
	_, err := io.WriteString(w.terminal, plaintext.Escape(text))
	return err
}

func (w *terminalWriter) escape(text string) string {
	if !w.allowsColor.Load() {
		return plaintext.Escape(text)
	}
	var out strings.Builder
	start := 0
	for _, code := range colorCode.FindAllStringIndex(text, -1) {
		out.WriteString(plaintext.Escape(text[start:code[0]]) + text[code[0]:code[1]])
		start = code[1]
	}
	return out.String() + plaintext.Escape(text[start:])
}

// completeLength returns the length of text without an incomplete character or sequence at its end.
func completeLength(text string) int {
	for i := max(len(text)-utf8.UTFMax, 0); i < len(text); i++ {
		at := partialSequence.FindStringIndex(text[i:])
		if !utf8.FullRuneInString(text[i:]) || at != nil && at[0] == 0 {
			return i
		}
	}
	return len(text)
}

// unfiltered returns the writer behind a terminalWriter, and any other writer itself.
func unfiltered(w io.Writer) io.Writer {
	if filter, ok := w.(*terminalWriter); ok {
		return filter.terminal
	}
	return w
}
