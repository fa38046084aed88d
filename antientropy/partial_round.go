package antientropy

import (
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// PartialRound is the result of a round that left out silent nodes. Those nodes may hold writes that no
// other node has, so the result must never advance a watermark.
type PartialRound struct {
	// Closed is the timestamp that the participants closed. Each participating owner of a synchronized
	// partition has every write up to Closed that a participant stored for any of these owners.
	Closed causal.HLC
	// Synchronized has an entry for each partition that succeeded: the highest low watermark of its owners.
	Synchronized map[GroupPartition]causal.HLC
	// Failure explains why one of the other partitions failed.
	Failure string
}

// RunPartialRound runs all steps of a watermark round but the last, without the silent nodes. The replies
// from peer must disregard the hints for those nodes. It may be called concurrently with Run.
func (r *RoundLeader) RunPartialRound(
	ctx context.Context, peer RoundPeer, assignment RoundAssignment, silent []ring.NodeID,
) (PartialRound, error) {
	withoutSilent := func(ids []ring.NodeID) []ring.NodeID {
		return slices.DeleteFunc(slices.Clone(ids), func(id ring.NodeID) bool { return slices.Contains(silent, id) })
	}
	live := RoundAssignment{Epoch: assignment.Epoch}
	for _, p := range assignment.Partitions {
		p.Owners, p.Coordinators = withoutSilent(p.Owners), withoutSilent(p.Coordinators)
		live.Partitions = append(live.Partitions, p)
	}
	round, err := r.synchronize(ctx, peer, live)
	if err != nil {
		return PartialRound{}, err
	}
	out := PartialRound{Closed: round.LowWatermark, Synchronized: make(map[GroupPartition]causal.HLC)}
	for _, p := range round.partitions {
		if round.failUnlessSynchronized(p); p.failureReason == "" {
			out.Synchronized[p.GroupPartition] = p.maxOwnerLowWatermark
		}
	}
	out.Failure = firstFailureReason(round.Failures())
	return out, nil
}
