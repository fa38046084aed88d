package replica

import (
	"errors"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// counterWritersSoftLimit is the number of writers above which a counter triggers an early watermark round
// for its partition. A counter stores one running total per writer (see causal.Tally). After the
// round, the totals of expired writers can be folded into one sum, which shrinks the counter.
const counterWritersSoftLimit = 1000

// WatermarkRounds schedules watermark rounds, the anti-entropy passes that advance a partition's
// low watermark and tombstone GC threshold.
type WatermarkRounds interface {
	// ScheduleEarly requests a watermark round soon, if this node is the owner that runs the
	// partition's rounds. It must not block.
	ScheduleEarly(group, partition int)
	// RequestUrgent requests a round from whichever owner runs them. It must not block.
	RequestUrgent(group, partition int)
}

// hasManyCounterWriters reports whether the counter s has more than counterWritersSoftLimit
// writers. Such a counter needs an early anti-entropy pass, after which it can be compacted. One
// designated owner per partition schedules these passes. That owner might not coordinate the write, so
// the check runs on every owner.
func hasManyCounterWriters(s causal.State) bool {
	return counterWriters(s) > counterWritersSoftLimit
}

// counterWriters returns the largest number of writers in any version of the counter s.
func counterWriters(s causal.State) (writers int) {
	for i := range s.Versions {
		writers = max(writers, s.Versions[i].CounterWriters())
	}
	return writers
}

// observeCounterWrite records how full a counter is after this node has tried to create a version of it,
// and requests a watermark round if the counter needs one.
func (r *replica) observeCounterWrite(key storage.Key, group int, written causal.State, err error) {
	if full, ok := errors.AsType[*causal.WriterLimitError](err); ok {
		r.fullestCounter.record(key, full.Writers, time.Now())
		// The other owners never see a rejected write.
		r.watermarkRounds.RequestUrgent(group, r.cluster.Epoch().PartitionOf(ring.Token(key.Token)))
	}
	if err != nil {
		return
	}
	r.fullestCounter.record(key, counterWriters(written), time.Now())
	if hasManyCounterWriters(written) {
		r.scheduleEarlyWatermarkRound(key, group)
	}
}

// scheduleEarlyWatermarkRound requests an anti-entropy pass over the key's partition, after which a
// counter with many writers can shrink (see counterWritersSoftLimit).
func (r *replica) scheduleEarlyWatermarkRound(key storage.Key, group int) {
	r.watermarkRounds.ScheduleEarly(group, r.cluster.Epoch().PartitionOf(ring.Token(key.Token)))
}
