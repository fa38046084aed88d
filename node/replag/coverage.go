package replag

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// backlogAge is the age from which undelivered writes are given as the reason for the lag.
const backlogAge = 5 * time.Second

// answer is one node's reply to a poll.
type answer struct {
	id     ring.NodeID
	name   string
	report *peerpb.DeliveryReport // nil if the node does not track its writes
	// The node made the report between these readings of the local monotonic clock.
	asked, received time.Time
	// hasFailedSince is set if a later request failed. The node may have lost its replicas.
	hasFailedSince bool
}

// deliveredBefore returns the reading of the local monotonic clock before which all of the node's writes
// were delivered.
func (a answer) deliveredBefore() time.Time {
	return a.asked.Add(-time.Duration(a.report.PendingMs) * time.Millisecond)
}

// coverage is what a poll proves: the polling node has received every write that was acknowledged
// before beforeMs, unless the write's timestamp is at most gap.
type coverage struct {
	beforeMs int64     // Unix milliseconds, or 0 if the poll proves nothing
	before   time.Time // the same instant on the local monotonic clock, or zero
	gap      causal.HLC
	reason   string // why beforeMs is not recent, or ""
	// bucketsDiffer is set if the nodes know different buckets. A node receives the writes to a recreated
	// bucket even if it has missed the change, but would read the dropped bucket of that name.
	bucketsDiffer bool
}

// combine evaluates a poll. It needs a report from every node, because any node may have coordinated
// a write that only one datacenter holds. The reports need not be simultaneous, because a delivered write
// stays delivered. It dates the result by the slowest clock, so it holds unless all clocks are ahead.
func combine(e *ring.Epoch, answers []answer, silent []string) coverage {
	if len(silent) > 0 {
		return coverage{reason: "no response from " + strings.Join(silent, ", ")}
	}
	var c coverage
	slowest := answers[0]
	for _, a := range answers {
		switch {
		case a.report == nil:
			return coverage{reason: a.name + " does not report its writes, because its ring has only one datacenter"}
		case e.Joint() || a.report.Epoch != e.Number:
			return coverage{reason: "the ring is changing"}
		case causal.HLC(a.report.Gap) == endOfTime:
			return coverage{reason: a.name + " is not ready or is repairing its data"}
		}
		c.bucketsDiffer = c.bucketsDiffer || a.report.BucketsHash != answers[0].report.BucketsHash
		c.gap = max(c.gap, causal.HLC(a.report.Gap))
		if a.deliveredBefore().Before(slowest.deliveredBefore()) {
			slowest = a
		}
	}
	c.before = slowest.deliveredBefore()
	c.beforeMs = math.MaxInt64
	for _, a := range answers {
		c.beforeMs = min(c.beforeMs, a.report.WallMs-a.received.Sub(slowest.deliveredBefore()).Milliseconds()-1)
	}
	if slowest.report.GetPendingMs() > backlogAge.Milliseconds() {
		c.reason = fmt.Sprintf("%s has undelivered writes", slowest.name)
	}
	return c
}

// partialCoverage is what a poll proves about the writes that the silent nodes did not coordinate.
type partialCoverage struct {
	coverage
	silent []ring.NodeID
}

// combineReachable evaluates a poll without the nodes that were asked and did not answer.
func combineReachable(e *ring.Epoch, answers []answer, asked []ring.NodeID) partialCoverage {
	answered := make(map[ring.NodeID]bool, len(answers))
	for _, a := range answers {
		answered[a.id] = true
	}
	silent := slices.DeleteFunc(slices.Clone(asked), func(id ring.NodeID) bool { return answered[id] })
	return partialCoverage{coverage: combine(e, answers, nil), silent: silent}
}

// watermarkBound converts a low watermark to a bound in Unix milliseconds, or to 0 if the watermark is
// unset or in the future.
func watermarkBound(low causal.HLC, now time.Time, maxOffset time.Duration) int64 {
	if low == 0 || low.Millis() > now.UnixMilli() {
		return 0
	}
	return low.Millis() - maxOffset.Milliseconds()
}
