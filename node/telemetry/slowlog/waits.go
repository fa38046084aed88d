package slowlog

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A wait is reported only if it took at least 1/minReportedWaitDivisor of the request's duration.
const minReportedWaitDivisor = 10

// labeledWait is the time that a request spent waiting for one thing, such as a replica.
type labeledWait struct {
	label  string // cause of the wait, such as "memory quota"
	micros uint64
}

// describeWaits lists a request's significant waits, longest first. If there are none, the time was
// spent on the node itself, so it returns the node's name.
func describeWaits(r *pb.SlowRequest) string {
	waits := []labeledWait{{"memory quota", r.GetRoomUs()}, {r.GetForwardedTo() + " (forwarded)", r.GetForwardedUs()}}
	if explain := r.GetExplain(); explain != nil {
		waits = append(waits, replicaWaits(explain)...)
	}
	waits = slices.DeleteFunc(waits, func(w labeledWait) bool {
		return w.micros == 0 || w.micros < r.GetDurationUs()/minReportedWaitDivisor
	})
	if len(waits) == 0 {
		return r.GetNode()
	}
	slices.SortStableFunc(waits, func(a, b labeledWait) int { return cmp.Compare(b.micros, a.micros) })
	parts := make([]string, len(waits))
	for i, w := range waits {
		parts[i] = fmt.Sprintf("%s %v", w.label, (time.Duration(w.micros) * time.Microsecond).Round(time.Millisecond))
	}
	return strings.Join(parts, ", ")
}

// replicaWaits returns the wait for each replica, and the time that the coordinator spent with no
// replica request in flight, such as while a write waited for the item's lock.
func replicaWaits(explain *pb.Explain) (waits []labeledWait) {
	var queued, busyUntil uint64 // busyUntil is the end of the latest replica wait so far
	for _, m := range explain.GetReplicas() {
		if asked := m.GetAskedUs(); asked > busyUntil {
			queued += asked - busyUntil
		}
		if busyUntil = max(busyUntil, m.GetAnsweredUs()); m.GetAnsweredUs() == 0 {
			busyUntil = explain.GetDurationUs()
		}
		switch label := m.GetNode() + " (" + m.GetAction(); {
		case m.GetAnsweredUs() == 0:
			waits = append(waits,
				labeledWait{label + ", no answer)",
					explain.GetDurationUs() - min(m.GetAskedUs(), explain.GetDurationUs())})
		case m.GetOutcome() != "ok":
			waits = append(waits, labeledWait{label + ", " + m.GetOutcome() + ")", m.GetAnsweredUs() - m.GetAskedUs()})
		default:
			waits = append(waits, labeledWait{label + ")", m.GetAnsweredUs() - m.GetAskedUs()})
		}
	}
	return append(waits, labeledWait{explain.GetCoordinator() + " (queued on coordinator)", queued})
}
