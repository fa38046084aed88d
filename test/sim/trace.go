package sim

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

// trace is the ordered event log of a run, with simulated timestamps.
type trace struct {
	start time.Time
	mu    sync.Mutex
	lines []string
}

// LiveTraceOutput, if not nil, receives each trace line as soon as it is recorded.
var LiveTraceOutput io.Writer

func newTrace() *trace { return &trace{start: time.Now()} }

// elapsed returns the simulated time since the start of the run.
func (t *trace) elapsed() time.Duration { return time.Since(t.start) }

// add records an event on a host.
func (t *trace) add(where hostID, format string, args ...any) {
	name := "clients"
	if where != clientHost {
		name = nodeName(int(where))
	}
	line := fmt.Sprintf("%12.6f %-8s %s", t.elapsed().Seconds(), name, fmt.Sprintf(format, args...))
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lines = append(t.lines, line)
	if LiveTraceOutput != nil {
		_, _ = fmt.Fprintln(LiveTraceOutput, line)
	}
}

// writer returns a writer that adds a node's log lines to the trace.
func (t *trace) writer(where hostID) io.Writer { return &traceWriter{t, where} }

type traceWriter struct {
	trace *trace
	host  hostID
}

func (w *traceWriter) Write(b []byte) (int, error) {
	w.trace.add(w.host, "log: %s", bytes.TrimRight(b, "\n"))
	return len(b), nil
}

func (t *trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Join(t.lines, "\n")
}
