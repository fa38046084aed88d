package node

import (
	"slices"
	"strconv"

	"github.com/starling-db/starling/node/telemetry"
)

func (m metricSource) ScrubStats() telemetry.Scrubs {
	return telemetry.Scrubs(m.n.scrubber.Stats())
}

// LeafLogTotals returns the numbers of differing large Merkle leaves that the leaf logs did and did not
// explain. Unlike the metrics, it is available after Close.
func (n *Node) LeafLogTotals() (proofs, fallbacks int) {
	t := n.repairSessions.Stats()
	return int(t.LogProofs), int(t.LogFallbacks)
}

// RepairStats returns the anti-entropy metrics.
func (m metricSource) RepairStats() telemetry.Repairs {
	t := m.n.repairSessions.Stats()
	out := telemetry.Repairs{
		Exchanges: t.Sessions, Failed: t.FailedSessions,
		Partitions: t.ComparedPartitions, PartitionsDiffered: t.DifferingPartitions,
		Leaves: t.DifferingLeaves, Items: t.ComparedItems,
		Fetched: t.FetchedItems, Pushed: t.PushedItems, ItemsRefused: t.RejectedItems,
		LeavesRehashed: t.CorrectedLeaves, LogProofs: t.LogProofs, LogFallbacks: t.LogFallbacks,
		Bytes: t.TransferredBytes, ThrottledTime: m.n.backgroundBudget.ThrottledTime(),
		Rate: m.n.backgroundBudget.RepairRate(),
	}
	if oldest, ok := m.n.repairSessions.OldestSyncTime(); ok {
		out.MaxExchangeAge = m.n.opts.Now().Sub(oldest)
	}
	return out
}

// RebalanceStats returns the range streaming metrics.
func (m metricSource) RebalanceStats() telemetry.Rebalance {
	p, e := m.n.rangeStreamer.StreamProgress(), m.n.metadataManager.Epoch()
	return telemetry.Rebalance{
		InProgress: e != nil && e.Joint(), Ranges: p.PlannedRanges, RangesDone: p.CompletedRanges, Items: p.Items,
		Bytes: p.BytesSinceStartup, Errors: p.Errors, BytesRemaining: p.BytesLeft,
		RangesMissing: m.n.rangeStreamer.MissingRanges().Total,
	}
}

// MissingRequiredRanges returns the number of token ranges that this node must stream before
// /readyz?settled reports that the node has caught up.
func (m metricSource) MissingRequiredRanges() int { return m.n.rangeStreamer.MissingRanges().Required }

// MissedRestores returns the number of restored buckets whose items this node is still fetching.
func (m metricSource) MissedRestores() int { return m.n.backup.Restorer.MissedRestores() }

// RebuildingPartitions returns the number of local replicas that are being rebuilt.
func (m metricSource) RebuildingPartitions() (count int) {
	for _, c := range m.n.store.WatermarkStore().All() {
		if c.Rebuilding {
			count++
		}
	}
	return count
}

// RebuildingOwnedPartitions is like RebuildingPartitions, but skips the leftover watermarks of partitions
// that this node does not own.
func (m metricSource) RebuildingOwnedPartitions() (count int) {
	snap := m.n.metadataManager.Snapshot()
	for _, group := range snap.Groups() {
		for p := range snap.Epoch.Partitions() {
			first, _ := snap.Epoch.PartitionRange(p)
			if slices.Contains(snap.Epoch.Owners(p, group), m.n.id) && m.n.store.WatermarksFor(group, uint64(first)).Rebuilding {
				count++
			}
		}
	}
	return count
}

// Watermarks returns the age of the low watermark for every partition that this node currently
// owns. It skips leftover watermarks of formerly owned partitions. Repairs no longer advance those
// watermarks, so their age says nothing about repair lag.
func (m metricSource) Watermarks() (out []telemetry.WatermarkAge) {
	parts := m.n.watermarks.LocalPartitions()
	// Load the metadata after parts, so that it knows every replication group that parts refers to.
	snap := m.n.metadataManager.Snapshot()
	groups := snap.Groups()
	for _, p := range parts {
		if !slices.Contains(groups, p.Group) || p.Partition >= snap.Epoch.Partitions() ||
			!slices.Contains(snap.Epoch.Owners(p.Partition, p.Group), m.n.id) {
			continue
		}
		out = append(out, telemetry.WatermarkAge{
			N: snap.GroupName(p.Group), Partition: strconv.Itoa(p.Partition), Age: m.n.watermarks.Lag(p),
		})
	}
	return out
}

// LagStats returns the metrics of watermark rounds and tombstone garbage collection.
func (m metricSource) LagStats() telemetry.RepairLag {
	t := m.n.watermarkRounds.Stats()
	out := telemetry.RepairLag{
		Rounds: t.Rounds, WatermarksAdvanced: t.PartitionsAdvanced, AdvanceFailures: t.PartitionsFailed,
		LeavesAwaitingGC: uint64(m.n.store.Purger().NumScheduledLeaves()),
	}
	for _, w := range m.Watermarks() {
		out.MaxWatermarkAge = max(out.MaxWatermarkAge, w.Age)
	}
	out.RebuildingPartitions = m.RebuildingPartitions()
	out.ItemsPurged, out.ItemsRemoved = m.n.tombstonePurger.Stats()
	out.DiscardedBytes = m.n.store.Purger().DiscardedBytes()
	return out
}
