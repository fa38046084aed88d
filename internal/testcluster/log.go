package testcluster

import (
	"log/slog"
	"strings"
	"sync"
)

// maxLogBytes is the maximum size of a node's log in bytes. On overflow, the older half is dropped.
const maxLogBytes = 1 << 20

// logBuffer retains a node's log across restarts.
type logBuffer struct {
	mu   sync.Mutex
	text []byte
}

func (b *logBuffer) logger(name string) *slog.Logger {
	return slog.New(slog.NewTextHandler(b, &slog.HandlerOptions{Level: slog.LevelInfo})).With("node", name)
}

// Write implements io.Writer for slog.
func (b *logBuffer) Write(line []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.text)+len(line) > maxLogBytes {
		b.text = append([]byte(nil), b.text[len(b.text)/2:]...)
	}
	b.text = append(b.text, line...)
	return len(line), nil
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return string(b.text)
}

func (b *logBuffer) tail(lines int) string {
	all := strings.Split(strings.TrimSpace(b.String()), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
