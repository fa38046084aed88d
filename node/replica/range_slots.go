package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// maxRangeSlotTime is the time after which a read loses its slot and continues without one. It is then
	// waiting for the disk instead of using a processor.
	maxRangeSlotTime = 200 * time.Millisecond
	// rangeLimitPeriod is how long the limit applies after a request for single items.
	rangeLimitPeriod = 5 * time.Second
)

// rangeSlots limits long range reads to half of the processors. The Go scheduler polls the network
// promptly only if a processor is idle, and each runnable read lengthens every step of a write. The limits
// on client and peer requests bound the number of waiting reads.
//
// A replica that serves only range reads has nothing to protect, and applies no limit.
type rangeSlots struct {
	slots          chan struct{}
	sawItemRequest atomic.Bool // since the last call to acquire
	limitedUntil   atomic.Pointer[time.Time]
}

func newRangeSlots(processors int) *rangeSlots {
	return &rangeSlots{slots: make(chan struct{}, max(1, processors/2))}
}

// noteItemRequest records a read or write of single items. It rarely writes to the shared cache line.
func (s *rangeSlots) noteItemRequest() {
	if !s.sawItemRequest.Load() {
		s.sawItemRequest.Store(true)
	}
}

// acquire waits for a slot. On success, the caller must call release.
func (s *rangeSlots) acquire(ctx context.Context) (release func(), _ error) {
	if s.sawItemRequest.Swap(false) {
		s.limitedUntil.Store(new(time.Now().Add(rangeLimitPeriod)))
	}
	if until := s.limitedUntil.Load(); until == nil || time.Now().After(*until) {
		return func() {}, nil
	}
	free, err := workers.Acquire(ctx, s.slots)
	if err != nil {
		return nil, err
	}
	start, timer := time.Now(), time.AfterFunc(maxRangeSlotTime, free)
	return func() {
		// Sending, decoding and merging the page takes about as long again, so the slot covers that time too.
		if took := time.Since(start); timer.Stop() {
			timer.Reset(min(took, maxRangeSlotTime-took))
		}
	}, nil
}
