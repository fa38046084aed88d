package coordinator

import (
	"container/heap"
	"time"
)

// maxLingeringRequests limits the requests that keep waiting for replicas after replying to their
// caller. When timeoutHeap reaches this size, such requests are abandoned.
const maxLingeringRequests = 1 << 16

// timeoutHeap is a min-heap of the requests (see requestLoop) that are waiting for replicas,
// ordered by their next timeout. All requests share one timer.
type timeoutHeap []*requestLoop

func (d timeoutHeap) Len() int           { return len(d) }
func (d timeoutHeap) Less(i, j int) bool { return d[i].heapDeadline.Before(d[j].heapDeadline) }
func (d timeoutHeap) Swap(i, j int) {
	d[i], d[j] = d[j], d[i]
	d[i].heapPos, d[j].heapPos = i+1, j+1
}

// Push implements heap.Interface.
func (d *timeoutHeap) Push(x any) {
	r := x.(*requestLoop)
	*d = append(*d, r)
	r.heapPos = len(*d)
}

// Pop implements heap.Interface.
func (d *timeoutHeap) Pop() any {
	last := len(*d) - 1
	r := (*d)[last]
	(*d)[last] = nil
	*d = (*d)[:last]
	r.heapPos = 0
	return r
}

// scheduleTimeout schedules a timeout event for r. It returns false if the request must end
// instead, because the coordinator is closed or too many requests await late answers.
func (c *Coordinator) scheduleTimeout(r *requestLoop, at time.Time, replied bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed || replied && len(c.timeouts) >= maxLingeringRequests {
		return false
	}
	r.heapDeadline = at
	if r.heapPos == 0 {
		heap.Push(&c.timeouts, r)
	} else {
		heap.Fix(&c.timeouts, r.heapPos-1)
	}
	c.setTimer()
	return true
}

func (c *Coordinator) cancelTimeout(r *requestLoop) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.heapPos > 0 {
		heap.Remove(&c.timeouts, r.heapPos-1)
	}
}

// setTimer arms the timer for the earliest timeout. c.mu must be held. Most requests end long
// before their timeout. To avoid a reset for each of them, the timer stays armed when a request
// ends, and may fire with nothing to do.
func (c *Coordinator) setTimer() {
	if len(c.timeouts) == 0 || !c.timerDeadline.IsZero() && !c.timeouts[0].heapDeadline.Before(c.timerDeadline) {
		return
	}
	c.timerDeadline = c.timeouts[0].heapDeadline
	wait := max(time.Until(c.timerDeadline), time.Millisecond)
	if c.timer == nil {
		c.timer = time.AfterFunc(wait, c.onTimer)
	} else {
		c.timer.Reset(wait)
	}
}

// onTimer posts a timeout event to every request whose timeout has passed.
func (c *Coordinator) onTimer() {
	now := time.Now()
	var runs []*requestLoop
	c.mu.Lock()
	c.timerDeadline = time.Time{}
	for len(c.timeouts) > 0 && !c.timeouts[0].heapDeadline.After(now) {
		runs = append(runs, heap.Pop(&c.timeouts).(*requestLoop))
	}
	if !c.closed {
		c.setTimer()
	}
	c.mu.Unlock()
	for _, r := range runs {
		r.postEvent(event{typ: eventTimeout})
	}
}
