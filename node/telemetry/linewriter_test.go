package telemetry

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
)

func newTextLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

// Lines are written in order, and Close flushes the queue.
func TestLineWriterPreservesOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		l := NewLineWriter(&out, newTextLogger)
		var want strings.Builder
		for i := range 1000 {
			fmt.Fprintf(l, "line %d\n", i)
			fmt.Fprintf(&want, "line %d\n", i)
		}
		l.Close()
		l.Close()
		if _, err := l.Write([]byte("late\n")); err != nil || out.String() != want.String() {
			t.Errorf("%d bytes, want %d; %v", out.Len(), want.Len(), err)
		}
	})
}

// Logging does not block while the log's reader is stalled. Once the reader resumes, the log
// reports how many lines were dropped.
func TestLinesDroppedWhenBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		l := NewLineWriter(w, newTextLogger)
		const lines = 2 * lineQueueSize
		for range lines {
			fmt.Fprintln(l, "x")
		}
		synctest.Wait()
		var got bytes.Buffer
		read := make(chan struct{})
		go func() {
			defer close(read)
			_, _ = io.Copy(&got, r)
		}()
		synctest.Wait()
		fmt.Fprintln(l, "again")
		l.Close()
		_ = w.Close()
		<-read
		written := strings.Count(got.String(), "x\n")
		if want := fmt.Sprintf("the log output was blocked\" lines=%d", lines-written); written < lineQueueSize ||
			!strings.Contains(got.String(), want) ||
			!strings.HasSuffix(got.String(), "again\n") {
			t.Errorf("%d of %d lines, want %q in:\n%s", written, lines, want, got.String()[max(0, got.Len()-200):])
		}
	})
}

// A permanently stalled reader does not prevent shutdown.
func TestCloseWhileBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		l := NewLineWriter(w, newTextLogger)
		fmt.Fprintln(l, "x")
		l.Close()
		_ = r.Close()
		<-l.done
	})
}
