package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/test/history"
)

// The operation outcomes and fault kinds that Stats.String prints.
var (
	outcomes = []history.Outcome{history.Done, history.Refused, history.Unknown}
	kinds    = slices.Compact(slices.Sorted(slices.Values(slices.Concat(corruptionFaults, []FaultKind{
		DiskWiped, DiskReverted, KeptCopies, StalledTransfer,
	}, commonFaults))))
)

// Stats holds counters for one or more runs.
type Stats struct {
	Runs, Ops int
	// Faulted counts the operations that overlapped a fault.
	Faulted  int
	Outcomes map[history.Outcome]int
	// The number of faults of each kind, and the number that had no target.
	Faults map[FaultKind]int
	Missed int
	// The number of crashes (losses of unsynced data), the subset of them in which the node stopped
	// on its own, and the number of losses of synced data.
	Crashes, Stopped, DisksLost int
	// The number of topology changes started, and of nodes that left the cluster and stopped.
	Moves, Departed int
	// HandedOff counts the runs in which hinted handoff alone had to make replicas converge.
	HandedOff int
	// The number of runs with a checked point-in-time restore, and of runs in which the archive
	// could not restore the exact time.
	Restored, Inexact int
	// Compared counts client-coordinated reads.
	Compared int
	// Transactions is zero unless Plan.Transactions is set.
	Transactions TransactionStats
	// TokenOps counts the operations with a session token, and TokenOpsDone the successful ones.
	TokenOps, TokenOpsDone int
	// BatchRuns counts the runs with batch sessions. WriteBatches and DigestBatches count their
	// WriteBatch and ReadDigests peer requests.
	BatchRuns, WriteBatches, DigestBatches int
	Simulated                              time.Duration
}

// Add adds the counters of o to s.
func (s *Stats) Add(o Stats) {
	if s.Outcomes == nil {
		s.Outcomes, s.Faults = map[history.Outcome]int{}, map[FaultKind]int{}
	}
	s.Runs += o.Runs
	s.Ops += o.Ops
	s.Faulted += o.Faulted
	s.Missed += o.Missed
	s.Crashes += o.Crashes
	s.Stopped += o.Stopped
	s.DisksLost += o.DisksLost
	s.HandedOff += o.HandedOff
	s.Restored += o.Restored
	s.Inexact += o.Inexact
	s.Transactions.add(o.Transactions)
	s.Compared += o.Compared
	s.TokenOps += o.TokenOps
	s.TokenOpsDone += o.TokenOpsDone
	s.BatchRuns += o.BatchRuns
	s.WriteBatches += o.WriteBatches
	s.DigestBatches += o.DigestBatches
	s.Moves += o.Moves
	s.Departed += o.Departed
	s.Simulated += o.Simulated
	for k, n := range o.Outcomes {
		s.Outcomes[k] += n
	}
	for k, n := range o.Faults {
		s.Faults[k] += n
	}
}

func (s Stats) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d seeds, %v of simulated time, %d operations", s.Runs, s.Simulated.Round(time.Second), s.Ops)
	if s.Ops > 0 {
		fmt.Fprintf(&b, ", %.0f %% of them during a fault", 100*float64(s.Faulted)/float64(s.Ops))
	}
	for _, o := range outcomes {
		fmt.Fprintf(&b, ", %d %s", s.Outcomes[o], o)
	}
	fmt.Fprintf(&b, ", %d reads compared by clients", s.Compared)
	fmt.Fprintf(&b, "\nsession tokens: %d operations, %d done", s.TokenOps, s.TokenOpsDone)
	fmt.Fprintf(&b, "\nbatches: %d runs, %d WriteBatch and %d ReadDigests requests",
		s.BatchRuns, s.WriteBatches, s.DigestBatches)
	fmt.Fprintf(&b, "\nnodes: %d crashes, %d of them stopped by themselves, %d disks lost; %d runs in which hints alone made replicas converge\nring: %d moves, %d nodes left\narchive: %d runs restored at some second, %d with an inexact restore time\nfaults:",
		s.Crashes, s.Stopped, s.DisksLost, s.HandedOff, s.Moves, s.Departed, s.Restored, s.Inexact)
	for _, k := range kinds {
		fmt.Fprintf(&b, " %s %d", k, s.Faults[k])
	}
	fmt.Fprintf(&b, " (%d had no target)", s.Missed)
	return b.String()
}
