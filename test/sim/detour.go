package sim

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/test/history"
)

// A detour is a pair of topology changes that moves partitions away from some owners and later
// back. In between, clients delete items and then pause until the tombstones are purged. The former
// owners keep their stale replicas, which must not resurrect the deleted items.
const (
	// One plan in detourEvery has a detour.
	detourEvery = 24
	// detourStart is when the partitions move away, and idleFrom when the clients pause.
	detourStart = 6 * time.Second
	idleFrom    = 16 * time.Second
	// idleFor is the length of the clients' pause. It covers the retry window and the watermark
	// rounds that must pass before a tombstone is purged.
	idleFor = 110 * time.Second
	// detourItems is the number of contended items in each bucket; each has its own partition key.
	detourItems = 32
)

// detour adds two topology changes that move partitions away and back, with a client pause for
// tombstone GC in between. The plan must have no other topology changes.
func (p *Plan) detour(rng *rand.Rand) {
	const resume = idleFrom + idleFor
	p.Repair, p.Turnover, p.Spread, p.Idle = 10*time.Second, time.Hour, detourItems, idleFor
	p.Length = max(p.Length, idleFrom+10*time.Second) + idleFor
	node := nodeName(rng.IntN(p.Nodes))
	p.Moves = []Move{
		{Kind: Reweigh, At: detourStart, Node: node, Weight: 3},
		{Kind: Reweigh, At: resume - time.Second, Node: node, Weight: 1},
	}
	// Remove disk losses and long faults, which would delay tombstone GC.
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool {
		return f.Kind == DiskWiped || f.Kind == DiskReverted || f.For > idleFrom
	})
	for i := range p.Faults {
		if f := &p.Faults[i]; f.At > idleFrom {
			f.At += idleFor
		}
	}
	p.Faults = append(p.Faults,
		Fault{Kind: KeptCopies, At: detourStart, For: resume - detourStart + 2*time.Second},
		Fault{Kind: StalledTransfer, At: resume - time.Second, For: time.Duration(4+rng.IntN(6)) * time.Second},
	)
	for i := range p.Buckets {
		p.Buckets[i].Items = detourItems
	}
	for i := range p.Sessions {
		s := &p.Sessions[i]
		if s.Bucket == linearBucket {
			s.Think, s.Weights[read], s.Weights[chain] = 50*time.Millisecond, 4, 2
		}
		s.Weights[blindPut], s.Weights[deleteBlind] = 2, 4
		s.Weights[query]++
	}
}

// runWithIdle is like run, but pauses for the duration idle starting at idleFrom.
func (s *session) runWithIdle(ctx context.Context, idle time.Duration) {
	if idle > 0 {
		before, cancel := context.WithDeadline(ctx, s.log.start.Add(idleFrom))
		defer cancel()
		s.run(before)
		_ = sleep(ctx, time.Until(s.log.start.Add(idleFrom+idle))) // run returns if ctx has ended
		s.forgetDeletes()
		if s.Token {
			s.rereadItems(ctx)
		}
		if s.bucket.Policy != history.Linear {
			// Continue on new items: the session checker does not allow for a tombstone that is
			// purged between two reads. The final reads still cover the old items.
			s.turnover = idleFrom + idle
		}
	}
	s.run(ctx)
}

// forgetDeletes discards the causal contexts returned by the session's deletes. Once the tombstone
// is purged, the server treats such a context as "if absent", whereas the checker would require
// that delete to be the item's last write.
func (s *session) forgetDeletes() {
	deletes := map[history.WriteID]bool{}
	for _, op := range s.log.Ops() {
		deletes[op.Write] = op.Kind == history.Delete
	}
	maps.DeleteFunc(s.last, func(_ history.Key, from causalContext) bool { return deletes[from.saw[0]] })
}

// stalls counts the active faults that block a step of a topology change.
type stalls struct{ drops, transfers atomic.Int32 }

// tap fails the peer requests that the active faults block: PullRange for streaming, and ReadMoves
// at a stable (even) epoch, which a node sends before it deletes a range that it no longer owns.
func (s *stalls) tap(m message) tapAction {
	switch {
	case m.isReply:
	case m.kind == "ReadMoves" && m.request.GetEpoch()%2 == 0 && s.drops.Load() > 0,
		m.kind == "PullRange" && s.transfers.Load() > 0:
		return garbleRequest
	}
	return deliver
}

// stall increments a count of active faults, and returns the function that decrements it.
func stall(count *atomic.Int32) (heal func()) {
	count.Add(1)
	return func() { count.Add(-1) }
}
