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
	// One plan in detourPlanOneIn has a detour.
	detourPlanOneIn = 24
	// detourStart is when the partitions move away, and clientPauseStart when the clients pause.
	detourStart      = 6 * time.Second
	clientPauseStart = 16 * time.Second
	// clientPauseDuration is the length of the clients' pause. It covers the retry window and the watermark
	// rounds that must pass before a tombstone is purged.
	clientPauseDuration = 110 * time.Second
	// detourItems is the number of contended items in each bucket; each has its own partition key.
	detourItems = 32
)

// addMoveAwayAndBack adds two topology changes that move partitions away and back, with a client pause for
// tombstone GC in between. The plan must have no other topology changes.
func (p *Plan) addMoveAwayAndBack(rng *rand.Rand) {
	const resume = clientPauseStart + clientPauseDuration
	p.RepairInterval, p.KeyRotationInterval, p.NumPartitionKeys, p.ClientPause =
		10*time.Second, time.Hour, detourItems, clientPauseDuration
	p.Duration = max(p.Duration, clientPauseStart+10*time.Second) + clientPauseDuration
	node := nodeName(rng.IntN(p.Nodes))
	p.TopologyChanges = []TopologyChange{
		{Kind: Reweigh, At: detourStart, Node: node, Weight: 3},
		{Kind: Reweigh, At: resume - time.Second, Node: node, Weight: 1},
	}
	// Remove disk losses and long faults, which would delay tombstone GC.
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool {
		return f.Kind == DiskWiped || f.Kind == DiskReverted || f.Duration > clientPauseStart
	})
	for i := range p.Faults {
		if f := &p.Faults[i]; f.At > clientPauseStart {
			f.At += clientPauseDuration
		}
	}
	p.Faults = append(p.Faults,
		Fault{Kind: StalledRangeDrop, At: detourStart, Duration: resume - detourStart + 2*time.Second},
		Fault{Kind: StalledTransfer, At: resume - time.Second, Duration: time.Duration(4+rng.IntN(6)) * time.Second},
	)
	for i := range p.Buckets {
		p.Buckets[i].NumContendedItems = detourItems
	}
	for i := range p.Sessions {
		s := &p.Sessions[i]
		if s.Bucket == linearBucket {
			s.ThinkTime, s.ActionWeights[read], s.ActionWeights[chainedPut] = 50*time.Millisecond, 4, 2
		}
		s.ActionWeights[blindPut], s.ActionWeights[deleteBlind] = 2, 4
		s.ActionWeights[query]++
	}
}

// runWithPause is like run, but pauses for the duration idle starting at clientPauseStart.
func (s *session) runWithPause(ctx context.Context, idle time.Duration) {
	if idle > 0 {
		before, cancel := context.WithDeadline(ctx, s.log.start.Add(clientPauseStart))
		defer cancel()
		s.run(before)
		_ = sleep(ctx, time.Until(s.log.start.Add(clientPauseStart+idle))) // run returns if ctx has ended
		s.dropDeleteContexts()
		if s.UseSessionToken {
			s.rereadItems(ctx)
		}
		if s.bucket.Policy != history.Linear && !s.Touches {
			// Continue on new items: the session checker does not allow for a tombstone that is
			// purged between two reads. The final reads still cover the old items.
			s.keyRotationInterval = clientPauseStart + idle
		}
	}
	s.run(ctx)
}

// dropDeleteContexts discards the causal contexts returned by the session's deletes. Once the tombstone
// is purged, the server treats such a context as "if absent", whereas the checker would require
// that delete to be the item's last write.
func (s *session) dropDeleteContexts() {
	deletes := map[history.WriteID]bool{}
	for _, op := range s.log.Ops() {
		deletes[op.Write] = op.Kind == history.Delete
	}
	maps.DeleteFunc(s.lastWriteContext, func(_ history.Key, from causalContext) bool {
		return deletes[from.coveredWrites[0]]
	})
}

// rebalanceStalls counts the active faults that block a step of a topology change.
type rebalanceStalls struct{ rangeDrops, transfers atomic.Int32 }

// tap fails the peer requests that the active faults block: PullRange for streaming, and ReadMoves
// at a stable (even) epoch, which a node sends before it deletes a range that it no longer owns.
func (s *rebalanceStalls) tap(m message) tapAction {
	switch {
	case m.isReply:
	case m.kind == "ReadMoves" && m.request.GetEpoch()%2 == 0 && s.rangeDrops.Load() > 0,
		m.kind == "PullRange" && s.transfers.Load() > 0:
		return failRequest
	}
	return deliver
}

// beginStall increments a count of active faults, and returns the function that decrements it.
func beginStall(count *atomic.Int32) (heal func()) {
	count.Add(1)
	return func() { count.Add(-1) }
}

// insertIdlePeriod pauses the clients at clientPauseStart, and postpones later faults and topology changes.
func insertIdlePeriod(p *Plan, pause time.Duration) {
	postpone := func(at *time.Duration) {
		if *at > clientPauseStart {
			*at += pause
		}
	}
	p.ClientPause = pause
	postpone(&p.Duration)
	for i := range p.Faults {
		postpone(&p.Faults[i].At)
	}
	for i := range p.TopologyChanges {
		postpone(&p.TopologyChanges[i].At)
	}
}
