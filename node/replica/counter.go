package replica

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// earlyFoldWriters is the number of writers above which a counter triggers an early watermark round
// for its partition. A counter stores one tally (running total) per writer. A round allows the
// tallies of expired writers to be folded into one sum, which shrinks the counter.
const earlyFoldWriters = 1000

// WatermarkRounds schedules the rounds that advance the tombstone GC threshold.
type WatermarkRounds interface {
	// ScheduleEarly requests a round soon, if this node leads the partition's rounds. It must not
	// block.
	ScheduleEarly(group, partition int)
}

// hasManyWriters reports whether s, the state of a counter, has more than earlyFoldWriters writers.
// Every owner makes this check, because only the leader of a partition's watermark rounds can
// schedule one, and the coordinator may not be that leader.
func hasManyWriters(s causal.State) bool {
	return slices.ContainsFunc(s.Versions, func(v causal.Version) bool { return v.CounterWriters() > earlyFoldWriters })
}

func (r *replica) scheduleEarlyRound(key storage.Key, group int) {
	r.rounds.ScheduleEarly(group, r.cluster.Epoch().PartitionOf(ring.Token(key.Token)))
}
