package replica

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// earlyFoldWriters is the number of writers above which a counter's partition gets early watermark
// rounds, which allow the tallies of expired writers to be folded.
const earlyFoldWriters = 1000

// WatermarkRounds schedules the rounds that advance the tombstone GC threshold.
type WatermarkRounds interface {
	// ScheduleEarly requests a round soon, if this node leads the partition. It must not block.
	ScheduleEarly(group, partition int)
}

// hasManyWriters reports whether s, the state of a counter, should be folded early. Every owner
// checks the writes that it receives, because the coordinator may not lead the partition's rounds.
func hasManyWriters(s causal.State) bool {
	return slices.ContainsFunc(s.Versions, func(v causal.Version) bool { return v.CounterWriters() > earlyFoldWriters })
}

func (r *replica) scheduleEarlyRound(key storage.Key, group int) {
	r.rounds.ScheduleEarly(group, r.cluster.Epoch().PartitionOf(ring.Token(key.Token)))
}
