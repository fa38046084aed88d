package cmdenv

import (
	"bytes"
	"context"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/starling-db/starling/internal/encoding/plaintext"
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

// Redraw replaces the contents of the terminal with text, escaped and cropped to fit. ScreenSize must have
// reported a terminal.
func (env *Env) Redraw(text string) error {
	const home, eraseLine, eraseBelow = "\x1b[H", "\x1b[K", "\x1b[J"
	const wrapOff, wrapOn = "\x1b[?7l", "\x1b[?7h" // a line of double-width characters may still be too long
	columns, rows, _ := env.ScreenSize()
	lines := strings.Split(strings.TrimSuffix(plaintext.Escape(text), "\n"), "\n")
	var out strings.Builder
	out.WriteString(home + wrapOff)
	for _, line := range lines[:min(len(lines), rows-1)] {
		if runes := []rune(line); len(runes) > columns {
			line = string(runes[:columns-1]) + "…"
		}
		out.WriteString(eraseLine + line + "\r\n")
	}
	out.WriteString(wrapOn + eraseBelow)
	_, err := io.WriteString(env.outFilter.terminal, out.String())
	return err
}

// WithQuitKeys returns a context that is canceled when the user presses q or Ctrl-C. If stdin is a
// terminal, it stays in raw mode, without echo, until the caller calls restore. A pending read of stdin
// cannot be interrupted, so the command must exit afterward.
func (env *Env) WithQuitKeys(ctx context.Context) (_ context.Context, restore func()) {
	in, isFile := env.In.(*os.File)
	if !isFile {
		return ctx, func() {}
	}
	previous, err := term.MakeRaw(int(in.Fd()))
	if err != nil { // not a terminal
		return ctx, func() {}
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		keys := make([]byte, 64)
		for {
			n, err := in.Read(keys)
			if err != nil || bytes.ContainsAny(keys[:n], "q\x03") {
				return
			}
		}
	}()
	return ctx, func() {
		cancel()
		_ = term.Restore(int(in.Fd()), previous) // fails only if the terminal is gone
	}
}
