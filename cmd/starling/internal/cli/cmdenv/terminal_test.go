package cmdenv

import (
	"io"
	"strings"
	"testing"
)

// A buffer can end anywhere, also within a character or a color code.
func TestTerminalOutputDoesNotDependOnWriteBoundaries(t *testing.T) {
	const text = "é😀\r\n\u009b\x1b[8m\r\x1b[31mred\x1b[0m\xf0\x9f"
	for usesColor, want := range map[bool]string{
		false: "é😀\r\n" + `\u009b\x1b[8m\x0d\x1b[31mred\x1b[0m\xf0\x9f`,
		true:  "é😀\r\n" + `\u009b\x1b[8m\x0d` + "\x1b[31mred\x1b[0m" + `\xf0\x9f`,
	} {
		for split := range len(text) {
			var terminal strings.Builder
			env := New(Streams{Out: &terminal, Err: io.Discard, IsTerminal: func(w io.Writer) bool { return w == &terminal }})
			if usesColor {
				env.Colorize(Red, "red")
			}
			for _, part := range []string{text[:split], text[split:]} {
				_, _ = env.Stdout.WriteString(part) // Flush reports errors
				_ = env.Stdout.Flush()
			}
			if err := env.Flush(); err != nil || terminal.String() != want {
				t.Errorf("split at %d: got %q, %v; want %q", split, terminal.String(), err, want)
			}
		}
	}
}
