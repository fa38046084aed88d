package client

import (
	"container/heap"
	"sync"
	"time"
)

// alarmClock runs the alarms of all of a Client's attempts on one timer. Almost every attempt ends before its
// alarm, and then costs neither a timer nor an allocation.
type alarmClock struct {
	mu      sync.Mutex
	pending alarmHeap
	timer   *time.Timer
	timerAt time.Time // zero unless the timer is running
}

// alarm starts a watcher's goroutine at a certain time. The caller of set must stop it, and then wait for it.
type alarm struct {
	at      time.Time
	watcher interface{ watch() }
	index   int // in alarmClock.pending
	// stopped is nil until the alarm rings. Stopping the alarm then closes it.
	stopped chan struct{}
	running sync.WaitGroup
}

func (c *alarmClock) set(a *alarm) {
	c.mu.Lock()
	defer c.mu.Unlock()
	heap.Push(&c.pending, a)
	if c.timerAt.IsZero() || a.at.Before(c.timerAt) {
		c.startTimerLocked(a.at)
	}
}

func (c *alarmClock) stop(a *alarm) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if a.stopped != nil {
		close(a.stopped)
		return
	}
	heap.Remove(&c.pending, a.index)
}

func (c *alarmClock) startTimerLocked(at time.Time) {
	c.timerAt = at
	if c.timer == nil {
		c.timer = time.AfterFunc(time.Until(at), c.ring)
		return
	}
	c.timer.Reset(time.Until(at))
}

// ring starts the watchers that are due.
func (c *alarmClock) ring() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timerAt = time.Time{}
	for now := time.Now(); len(c.pending) > 0; {
		a := c.pending[0]
		if a.at.After(now) {
			c.startTimerLocked(a.at)
			return
		}
		heap.Pop(&c.pending)
		a.stopped = make(chan struct{})
		a.running.Go(a.watcher.watch)
	}
}

// alarmHeap implements heap.Interface, with the earliest alarm first.
type alarmHeap []*alarm

func (h alarmHeap) Len() int           { return len(h) }
func (h alarmHeap) Less(i, j int) bool { return h[i].at.Before(h[j].at) }

func (h alarmHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i, j
}

func (h *alarmHeap) Push(x any) {
	a := x.(*alarm)
	a.index, *h = len(*h), append(*h, a)
}

func (h *alarmHeap) Pop() any {
	last := len(*h) - 1
	a := (*h)[last]
	(*h)[last], *h = nil, (*h)[:last]
	return a
}
