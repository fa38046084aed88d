package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/test/history"
)

// The operation outcomes and fault kinds that Stats.String prints.
var (
	allOutcomes   = []history.Outcome{history.Done, history.Refused, history.Unknown}
	allFaultKinds = slices.Compact(slices.Sorted(slices.Values(slices.Concat(corruptionFaults, []FaultKind{
		DiskWiped, DiskReverted, Clone, StalledRangeDrop, StalledTransfer,
	}, commonFaults))))
)

// Stats holds counters for one or more runs.
type Stats struct {
	Runs, Ops int
	// OpsDuringFault counts the operations that overlapped a fault.
	OpsDuringFault int
	Outcomes       map[history.Outcome]int
	// The number of faults of each kind, and the number that had no target.
	Faults        map[FaultKind]int
	SkippedFaults int
	// The number of crashes (losses of unsynced data), the subset of them in which the node stopped
	// on its own, and the number of losses of synced data.
	Crashes, SelfStops, DisksLost int
	// The number of topology changes started, and of nodes that left the cluster and stopped.
	TopologyChanges, DepartedNodes int
	// HandoffOnlyRuns counts the runs in which hinted handoff alone had to make replicas converge.
	HandoffOnlyRuns int
	// The number of runs with a checked point-in-time restore, and of runs in which the archive
	// could not restore the exact time.
	CheckedRestores, InexactRestores int
	// ClientCoordinatedReads counts client-coordinated reads.
	ClientCoordinatedReads int
	// Transactions is zero unless Plan.Transactions is set.
	Transactions TransactionStats
	// Healing is empty unless Plan.Healing is set.
	Healing HealingStats
	// TokenOps counts the operations with a session token, and TokenOpsDone the successful ones.
	TokenOps, TokenOpsDone int
	// Touches counts the acknowledged touches.
	Touches int
	// DiscardedBytes is the size of the expired values that nodes discarded during long outages.
	DiscardedBytes int
	// BatchRuns counts the runs with batch sessions. WriteBatches and DigestBatches count their
	// WriteBatch and ReadDigests peer requests.
	BatchRuns, WriteBatches, DigestBatches int
	// Groups sums the metrics of all nodes, across their restarts.
	Groups GroupStats
	// LeafHashes counts the Merkle leaf hashes that coordinators compared.
	LeafHashes LeafHashStats
	// The number of runs with small disks, of those among them in which a disk filled, and of runs
	// with a thin link.
	SmallDiskRuns, FilledDiskRuns, ThinLinkRuns int
	// The bytes that crossed thin links during bulk work, and the bytes that it delivered.
	BulkBytesSent, BulkBytesDelivered int64
	SimulatedTime                     time.Duration
}

// Add adds the counters of o to s.
func (s *Stats) Add(o Stats) {
	if s.Outcomes == nil {
		s.Outcomes, s.Faults, s.Healing = map[history.Outcome]int{}, map[FaultKind]int{}, HealingStats{}
	}
	s.Runs += o.Runs
	s.Ops += o.Ops
	s.OpsDuringFault += o.OpsDuringFault
	s.SkippedFaults += o.SkippedFaults
	s.Crashes += o.Crashes
	s.SelfStops += o.SelfStops
	s.DisksLost += o.DisksLost
	s.HandoffOnlyRuns += o.HandoffOnlyRuns
	s.CheckedRestores += o.CheckedRestores
	s.InexactRestores += o.InexactRestores
	s.Transactions.add(o.Transactions)
	s.ClientCoordinatedReads += o.ClientCoordinatedReads
	s.TokenOps += o.TokenOps
	s.Touches += o.Touches
	s.DiscardedBytes += o.DiscardedBytes
	s.TokenOpsDone += o.TokenOpsDone
	s.BatchRuns += o.BatchRuns
	s.WriteBatches += o.WriteBatches
	s.DigestBatches += o.DigestBatches
	s.Groups.add(o.Groups)
	s.LeafHashes.add(o.LeafHashes.Matches, o.LeafHashes.Mismatches)
	s.TopologyChanges += o.TopologyChanges
	s.DepartedNodes += o.DepartedNodes
	s.SmallDiskRuns += o.SmallDiskRuns
	s.FilledDiskRuns += o.FilledDiskRuns
	s.ThinLinkRuns += o.ThinLinkRuns
	s.BulkBytesSent += o.BulkBytesSent
	s.BulkBytesDelivered += o.BulkBytesDelivered
	s.SimulatedTime += o.SimulatedTime
	for k, n := range o.Outcomes {
		s.Outcomes[k] += n
	}
	for k, n := range o.Healing {
		s.Healing[k] += n
	}
	for k, n := range o.Faults {
		s.Faults[k] += n
	}
}

func (s Stats) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d seeds, %v of simulated time, %d operations", s.Runs, s.SimulatedTime.Round(time.Second), s.Ops)
	if s.Ops > 0 {
		fmt.Fprintf(&b, ", %.0f %% of them during a fault", 100*float64(s.OpsDuringFault)/float64(s.Ops))
	}
	for _, o := range allOutcomes {
		fmt.Fprintf(&b, ", %d %s", s.Outcomes[o], o)
	}
	fmt.Fprintf(&b, ", %d reads compared by clients", s.ClientCoordinatedReads)
	fmt.Fprintf(&b, ", %d touches, %d expired bytes discarded", s.Touches, s.DiscardedBytes)
	fmt.Fprintf(&b, "\nsession tokens: %d operations, %d done", s.TokenOps, s.TokenOpsDone)
	fmt.Fprintf(&b, "\nbatches: %d runs, %d WriteBatch and %d ReadDigests requests",
		s.BatchRuns, s.WriteBatches, s.DigestBatches)
	fmt.Fprintf(&b, "\nleaf hashes: %d matched, %d differed", s.LeafHashes.Matches, s.LeafHashes.Mismatches)
	fmt.Fprintf(&b, "\nsingle writes: %d grouped; ungrouped:", s.Groups.Grouped)
	for _, reason := range slices.Sorted(maps.Keys(s.Groups.Ungrouped)) {
		fmt.Fprintf(&b, " %s %d", reason, s.Groups.Ungrouped[reason])
	}
	fmt.Fprintf(&b, "\nscarcity: %d runs with small disks, %d filled one; %d thin links carried %d MiB to deliver %d MiB",
		s.SmallDiskRuns, s.FilledDiskRuns, s.ThinLinkRuns, s.BulkBytesSent>>20, s.BulkBytesDelivered>>20)
	fmt.Fprintf(&b, "\nnodes: %d crashes, %d of them stopped by themselves, %d disks lost; %d runs in which hints alone made replicas converge\nring: %d moves, %d nodes left\narchive: %d runs restored at some second, %d with an inexact restore time\nfaults:",
		s.Crashes, s.SelfStops, s.DisksLost, s.HandoffOnlyRuns,
		s.TopologyChanges, s.DepartedNodes, s.CheckedRestores, s.InexactRestores)
	for _, k := range allFaultKinds {
		fmt.Fprintf(&b, " %s %d", k, s.Faults[k])
	}
	fmt.Fprintf(&b, " (%d had no target)", s.SkippedFaults)
	return b.String()
}

// LeafHashStats holds the metrics of reads that compare Merkle leaf hashes.
type LeafHashStats struct{ Matches, Mismatches int }

func (s *LeafHashStats) add(matches, mismatches int) {
	s.Matches += matches
	s.Mismatches += mismatches
}
