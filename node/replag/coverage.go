package replag

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// backlogAge is the age from which undelivered writes are given as the reason for the lag.
const backlogAge = 5 * time.Second

// answer is one node's reply to a poll.
type answer struct {
	name    string
	report  *pb.DeliveryReport // nil if the node does not track its writes
	elapsed time.Duration      // from the start of the poll to the reply
}

// coverage is what a poll proves: the polling node has received every write that was acknowledged
// before beforeMs, unless the write's timestamp is at most gap.
type coverage struct {
	beforeMs int64 // Unix milliseconds, or 0 if the poll proves nothing
	gap      causal.HLC
	reason   string // why beforeMs is not recent, or ""
}

// combine evaluates a poll. It needs a report from every node, because any node may have coordinated
// a write that only one datacenter holds. It dates the poll by the slowest clock, so the result holds
// unless all clocks are ahead.
func combine(e *ring.Epoch, answers []answer, silent []string) coverage {
	if len(silent) > 0 {
		return coverage{reason: "no response from " + strings.Join(silent, ", ")}
	}
	var c coverage
	var slowest answer
	startMs := int64(math.MaxInt64)
	for _, a := range answers {
		switch {
		case a.report == nil:
			return coverage{reason: a.name + " does not report its writes; it may run a release before 0.4"}
		case e.Joint() || a.report.Epoch != e.Number:
			return coverage{reason: "the ring is changing"}
		case causal.HLC(a.report.Gap) == endOfTime:
			return coverage{reason: a.name + " is not ready or is repairing its data"}
		}
		c.gap = max(c.gap, causal.HLC(a.report.Gap))
		startMs = min(startMs, a.report.WallMs-a.elapsed.Milliseconds()-1)
		if a.report.PendingMs > slowest.report.GetPendingMs() {
			slowest = a
		}
	}
	c.beforeMs = startMs - slowest.report.GetPendingMs()
	if slowest.report.GetPendingMs() > backlogAge.Milliseconds() {
		c.reason = fmt.Sprintf("%s has undelivered writes", slowest.name)
	}
	return c
}

// watermarkBound converts a low watermark to a bound in Unix milliseconds, or to 0 if the watermark is
// unset or in the future.
func watermarkBound(low causal.HLC, now time.Time, maxOffset time.Duration) int64 {
	if low == 0 || low.Millis() > now.UnixMilli() {
		return 0
	}
	return low.Millis() - maxOffset.Milliseconds()
}
