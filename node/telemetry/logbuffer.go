package telemetry

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"sync"

	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

// Limits of the in-memory log buffer.
const (
	maxBufferedLines = 2000
	maxBufferedBytes = 1 << 20
)

// LogBuffer holds the latest log lines, with item keys redacted so that they can be shared for
// debugging.
type LogBuffer struct {
	mu        sync.Mutex
	lines     [][]byte
	sizeBytes int
}

// WithLogBuffer returns a logger that writes to both log and the returned buffer.
func WithLogBuffer(log *slog.Logger, c config.Config) (*slog.Logger, *LogBuffer) {
	k := &LogBuffer{}
	handler := NewLogger(k, c).Handler()
	return slog.New(slog.NewMultiHandler(log.Handler(), redactingHandler{handler})), k
}

// redactingHandler redacts item keys from log records.
type redactingHandler struct{ slog.Handler }

func (h redactingHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.Handler.Handle(ctx, storage.RedactKeys(r))
}

func (h redactingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	r := slog.Record{}
	r.AddAttrs(attrs...)
	attrs = nil
	storage.RedactKeys(r).Attrs(func(a slog.Attr) bool { attrs = append(attrs, a); return true })
	return redactingHandler{h.Handler.WithAttrs(attrs)}
}

func (h redactingHandler) WithGroup(name string) slog.Handler {
	return redactingHandler{h.Handler.WithGroup(name)}
}

// Write appends one line.
func (k *LogBuffer) Write(line []byte) (int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lines = append(k.lines, bytes.Clone(line))
	k.sizeBytes += len(line)
	for len(k.lines) > maxBufferedLines || k.sizeBytes > maxBufferedBytes {
		k.sizeBytes -= len(k.lines[0])
		k.lines[0] = nil
		k.lines = k.lines[1:]
	}
	return len(line), nil
}

// ServeHTTP writes the lines, oldest first.
func (k *LogBuffer) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	k.mu.Lock()
	text := bytes.Join(k.lines, nil)
	k.mu.Unlock()
	setPlainTextHeaders(w)
	_, _ = io.Copy(w, bytes.NewReader(text))
}
