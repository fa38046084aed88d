package testcluster

import (
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// logStaller blocks the writes and fsyncs of write-ahead logs during a stall.
type logStaller struct {
	resumed atomic.Pointer[chan struct{}] // closed when the latest stall ends; nil before the first
}

// String implements errorfs.Injector.
func (s *logStaller) String() string { return "stalled" }

// MaybeError implements errorfs.Injector. It never returns an error.
func (s *logStaller) MaybeError(op errorfs.Op) error {
	resumed := s.resumed.Load()
	if resumed != nil && strings.HasSuffix(op.Path, ".log") && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
		<-*resumed
	}
	return nil
}

// StallDisk keeps a node's writes from becoming durable until resume is called or the test ends. It has
// no effect with Options.RealDisk. In fake time, the stall must not last until Pebble rotates its log,
// because writers then wait for a mutex.
func (c *Cluster) StallDisk(i int) (resume func()) {
	resumed := make(chan struct{})
	c.members[i].stalls.resumed.Store(&resumed)
	resume = sync.OnceFunc(func() { close(resumed) })
	c.t.Cleanup(resume)
	return resume
}
