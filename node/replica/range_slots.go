package replica

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/workers"
)

// maxRangeSlotTime is the time after which a read loses its slot and continues without one. It is then
// waiting for the disk instead of using a processor.
const maxRangeSlotTime = 50 * time.Millisecond

// rangeSlots limits long range reads to half of the processors. The Go scheduler polls the network
// promptly only if a processor is idle, and each runnable read lengthens every step of a write. The limits
// on client and peer requests bound the number of waiting reads.
type rangeSlots chan struct{}

func newRangeSlots(processors int) rangeSlots { return make(rangeSlots, max(1, processors/2)) }

// acquire waits for a slot. On success, the caller must call release.
func (s rangeSlots) acquire(ctx context.Context) (release func(), _ error) {
	free, err := workers.Acquire(ctx, s)
	if err != nil {
		return nil, err
	}
	free = sync.OnceFunc(free)
	timer := time.AfterFunc(maxRangeSlotTime, free)
	return func() {
		timer.Stop()
		free()
	}, nil
}
