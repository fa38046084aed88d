package telemetry

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

func TestLogBuffer(t *testing.T) {
	c := config.Default()
	c.Name = "n1"
	var fullLog bytes.Buffer
	log, buffer := WithLogBuffer(NewLogger(&fullLog, c), c)
	read := func() string {
		w := httptest.NewRecorder()
		buffer.ServeHTTP(w, httptest.NewRequest("GET", "/debug/log", nil))
		return w.Body.String()
	}
	key := storage.LoggedKey("planted")
	log.With("first", key).WithGroup("in").Error("damaged", "key", key, "error",
		&storage.CorruptRecordError{Key: key, RecordKind: "item", Err: errors.New("torn")})
	log.Debug("not of this level")
	if hex := fmt.Sprintf("%x", "planted"); strings.Count(fullLog.String(), hex) != 2 ||
		strings.Contains(read(), hex) || strings.Count(read(), "(redacted)") != 2 {
		t.Errorf("log %s, kept %s", fullLog.String(), read())
	}
	if got := read(); !strings.Contains(got, "server=n1") || !strings.Contains(got, "torn") || strings.Count(got, "\n") != 1 {
		t.Error(got)
	}
	for i := range maxBufferedLines + 10 {
		log.Info("line", "number", i)
	}
	if got := read(); strings.Count(got, "\n") != maxBufferedLines || !strings.Contains(got, "number=10\n") || strings.Contains(got, "number=9\n") {
		t.Errorf("%d lines from %.100s", strings.Count(got, "\n"), got)
	}
	for range 20 {
		log.Info(strings.Repeat("l", 100<<10))
	}
	if got := read(); len(got) > maxBufferedBytes || len(got) < maxBufferedBytes/2 {
		t.Errorf("%d bytes are kept", len(got))
	}
	if !log.Enabled(t.Context(), slog.LevelInfo) || log.Enabled(t.Context(), slog.LevelDebug) {
		t.Error("the buffered logger's level differs from the underlying logger's")
	}
}
