package history

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// Recorder collects the operations of many sessions in memory, without a size limit. It is safe for
// concurrent use.
type Recorder struct {
	now func() time.Duration

	mu        sync.Mutex
	nextIndex int
	ops       []Op
}

// NewRecorder returns a Recorder. now must return the monotonic time since the start of the run.
func NewRecorder(now func() time.Duration) *Recorder { return &Recorder{now: now} }

// Begin assigns op's index and start time. Call it before sending the request.
func (r *Recorder) Begin(op *Op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op.Index = r.nextIndex
	r.nextIndex++
	op.Start = r.now()
}

// End sets op's end time and records a copy. Call it once per operation, after the last response.
func (r *Recorder) End(op *Op) {
	r.mu.Lock()
	defer r.mu.Unlock()
	op.End = r.now()
	r.ops = append(r.ops, *op)
}

// Ops returns the completed operations, ordered by End.
func (r *Recorder) Ops() []Op {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(r.ops), func(a, b Op) int { return cmp.Compare(a.End, b.End) })
}
