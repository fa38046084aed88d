package cmdenv

import (
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/starling-db/starling/internal/plaintext"
)

// ScreenSize returns the size of the terminal in characters. ok is false unless stdout is a terminal
// that supports Redraw.
func (env *Env) ScreenSize() (columns, rows int, ok bool) {
	if env.outFilter == nil || env.Getenv("TERM") == "dumb" {
		return 0, 0, false
	}
	if f, isFile := env.outFilter.terminal.(*os.File); isFile {
		if columns, rows, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 && rows > 0 {
			return columns, rows, true
		}
	}
	return 80, 24, true
}

// Redraw replaces the contents of the terminal with text, escaped and cropped to fit. It changes no
// terminal modes, so nothing needs to be restored. ScreenSize must have reported a terminal.
func (env *Env) Redraw(text string) error {
	const home, eraseLine, eraseBelow = "\x1b[H", "\x1b[K", "\x1b[J"
	columns, rows, _ := env.ScreenSize()
	lines := strings.Split(strings.TrimSuffix(plaintext.Escape(text), "\n"), "\n")
	var out strings.Builder
	out.WriteString(home)
	for _, line := range lines[:min(len(lines), rows-1)] {
		if runes := []rune(line); len(runes) > columns {
			line = string(runes[:columns-1]) + "…"
		}
		out.WriteString(eraseLine + line + "\n")
	}
	out.WriteString(eraseBelow)
	_, err := io.WriteString(env.outFilter.terminal, out.String())
	return err
}
