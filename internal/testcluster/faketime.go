package testcluster

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/starling-db/starling/internal/testcluster/bubble"
)

// Test marks t as parallel and runs f in a testing/synctest bubble, where waiting takes no real
// time. The clusters that f starts use the in-memory network, so f must reach them through the
// methods of Cluster. It cannot call t.Run, and all its goroutines must exit.
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	bubble.Test(t, f)
}

// inBubble reports whether the caller runs in a synctest bubble. The runtime reveals that only in
// the first line of a stack trace.
func inBubble() bool {
	trace := make([]byte, 256)
	header, _, _ := bytes.Cut(trace[:runtime.Stack(trace, false)], []byte("\n"))
	return bytes.Contains(header, []byte("synctest bubble"))
}

// bubbleMutex is a mutex whose holder may wait in fake time. A goroutine that waits for a
// sync.Mutex would stop the clock.
type bubbleMutex chan struct{}

func newBubbleMutex() bubbleMutex { return make(bubbleMutex, 1) }

func (m bubbleMutex) Lock()   { m <- struct{}{} }
func (m bubbleMutex) Unlock() { <-m }
