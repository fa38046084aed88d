package telemetry

import (
	"bytes"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// lineQueueSize is the capacity of the line queue.
const lineQueueSize = 4096

// drainTimeout is how long Close waits for the queue to drain.
const drainTimeout = time.Second

// LineWriter forwards lines to a writer that may block, such as a pipe with a hung reader. Callers
// never block: excess lines are dropped, and their count is logged.
type LineWriter struct {
	w            io.Writer
	dropLogger   *slog.Logger // formats the warning about dropped lines into dropMessage
	dropMessage  *bytes.Buffer
	lines        chan []byte   // lines waiting to be written to w
	done         chan struct{} // closed when the goroutine that writes to w exits
	numLostLines atomic.Uint64 // total lines that did not reach w

	mu                 sync.Mutex
	closed             bool
	numUnreportedDrops int // lines dropped since the last warning about drops
}

// NewLineWriter forwards lines to w until Close is called. logger creates the logger that reports
// dropped lines.
func NewLineWriter(w io.Writer, logger func(io.Writer) *slog.Logger) *LineWriter {
	l := &LineWriter{w: w, dropMessage: new(bytes.Buffer), lines: make(chan []byte, lineQueueSize),
		done: make(chan struct{})}
	l.dropLogger = logger(l.dropMessage)
	go l.run()
	return l
}

// Write queues one line. It never fails.
func (l *LineWriter) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return len(line), nil
	}
	if l.numUnreportedDrops > 0 && len(l.lines) < cap(l.lines)-1 {
		l.dropMessage.Reset()
		l.dropLogger.Warn("dropped log lines because the log output was blocked", "lines", l.numUnreportedDrops)
		l.lines <- bytes.Clone(l.dropMessage.Bytes())
		l.numUnreportedDrops = 0
	}
	select {
	case l.lines <- append([]byte(nil), line...):
	default:
		l.numUnreportedDrops++
		l.numLostLines.Add(1)
	}
	return len(line), nil
}

func (l *LineWriter) run() {
	defer close(l.done)
	for line := range l.lines {
		if _, err := l.w.Write(line); err != nil { // there is nowhere to report the error
			l.numLostLines.Add(1)
		}
	}
}

// Close waits briefly for the queue to drain, and reports whether it did.
func (l *LineWriter) Close() bool {
	l.mu.Lock()
	closed := l.closed
	l.closed = true
	l.mu.Unlock()
	if !closed {
		close(l.lines)
	}
	timer := time.NewTimer(drainTimeout)
	defer timer.Stop()
	select {
	case <-l.done:
		return true
	case <-timer.C: // give up; run exits once its blocked write returns and the queue is empty
		return false
	}
}
