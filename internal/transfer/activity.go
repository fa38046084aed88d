package transfer

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/ring"
)

// A rebalance can commit while a new owner is still streaming. Anti-entropy and the former owner's
// handover would then read and send the same items again, so both leave the new owner alone while its
// stream moves.

// maxFetchPause is how long a stream still counts as moving after a page has arrived.
const maxFetchPause = 5 * time.Second

// fetchActivity tracks whether a stream is moving. Every page that brings new items counts. A page from a
// distant source may take long to arrive, so it also counts while in flight, and even if it brings nothing.
type fetchActivity struct {
	numInFlight atomic.Int64
	lastPage    atomic.Pointer[time.Time]
}

func (a *fetchActivity) beginDistant() { a.numInFlight.Add(1) }

func (a *fetchActivity) endDistant(err error) {
	if err == nil {
		a.notePage()
	}
	a.numInFlight.Add(-1)
}

func (a *fetchActivity) notePage() { a.lastPage.Store(new(time.Now())) }

func (a *fetchActivity) isMoving() bool {
	last := a.lastPage.Load()
	return a.numInFlight.Load() > 0 || last != nil && time.Since(*last) < maxFetchPause
}

// activityFor returns the tracker for a read that is about to begin. Only a range's first read from each
// source makes the stream count as moving. A stream that repeats its reads may be waiting for a watermark
// round, which needs anti-entropy and the handover.
func (r *streamRun) activityFor(j *job, source ring.NodeID) *fetchActivity {
	if slices.Contains(j.sourcesTried, source) {
		return new(fetchActivity)
	}
	j.sourcesTried = append(j.sourcesTried, source)
	return &r.streamer.activity
}

// BeingStreamed returns those of the partitions that this node has yet to stream as a new owner, provided
// that pages are arriving. A stream that fails or waits thus holds up nothing. It does no I/O.
func (mv *Mover) BeingStreamed(group int, partitions []int) []int {
	if !mv.streamer.activity.isMoving() {
		return nil
	}
	e := mv.opts.Metadata.Epoch()
	return slices.DeleteFunc(slices.Clone(partitions), func(p int) bool {
		return p >= e.Partitions() || !mv.IsGaining(group, rangeOf(e, p, group).FirstToken)
	})
}
