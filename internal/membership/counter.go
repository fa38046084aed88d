package membership

import (
	"sync/atomic"
	"time"
)

// eventCounter counts events and remembers the time of the latest one. It is safe for concurrent use.
type eventCounter struct {
	count  atomic.Uint64
	latest atomic.Pointer[time.Time]
}

// record counts an event and returns the new total.
func (c *eventCounter) record(now time.Time) uint64 {
	c.latest.Store(&now)
	return c.count.Add(1)
}

// since returns the time since the latest event, or 0 if there was none.
func (c *eventCounter) since(now time.Time) time.Duration {
	latest := c.latest.Load()
	if latest == nil {
		return 0
	}
	return max(now.Sub(*latest), 0)
}
