package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxFailureReasons caps the number of distinct reasons that a node reports for failed periodic
// repairs. The reasons that affect the fewest partitions are dropped.
const maxFailureReasons = 16

// repairFailureReasons maps a partition to the reason why its watermark rounds (periodic repairs
// that advance the partition's low watermark) fail.
type repairFailureReasons map[antientropy.GroupPartition]string

// partitionLags returns the repair lag (time since the last complete repair) of each partition that
// this node owns, largest first, with the failure reason if it is known.
func (s *statusHandler) partitionLags(reasons repairFailureReasons) []*pb.PartitionLag {
	snap := s.metadataManager.Snapshot()
	if !snap.Bootstrapped() {
		return nil
	}
	shift := 64 - s.watermarks.PartitionBits()
	var out []*pb.PartitionLag
	for _, group := range s.metadataManager.Snapshot().Groups() {
		bucket := s.metadataManager.Snapshot().DedicatedGroupBucketName(group)
		for i := range snap.Epoch.Partitions() {
			if !slices.Contains(snap.Epoch.Owners(i, group), s.self) {
				// Skip partitions that this node no longer owns, or will own only after a
				// rebalance. Repairs do not advance this node's watermarks for them, so their lag
				// is meaningless.
				continue
			}
			p := antientropy.GroupPartition{Group: group, Partition: i}
			out = append(out, &pb.PartitionLag{
				N: uint32(snap.Epoch.Replicas(group)), Bucket: bucket, Column: uint32(group),
				Partition: uint32(i), AgeMs: s.watermarks.Lag(p).Milliseconds(), Reason: reasons[p],
				Rebuilding: s.store.WatermarksFor(group, uint64(i)<<shift).Rebuilding,
			})
		}
	}
	slices.SortFunc(out, func(a, b *pb.PartitionLag) int {
		return cmp.Or(cmp.Compare(b.AgeMs, a.AgeMs), cmp.Compare(a.Column, b.Column),
			cmp.Compare(a.Partition, b.Partition))
	})
	return out
}

// nodeLag computes this node's repair lag from local information only.
func (s *statusHandler) nodeLag() *pb.NodeLag {
	reasons := s.localRepairFailures()
	totals := s.repairSessions.Stats()
	out := &pb.NodeLag{Mended: totals.FetchedItems + totals.PushedItems, Gc: gcStatusProto(s.GCStatus())}
	parts := s.partitionLags(reasons)
	if len(parts) > 0 {
		out.Worst = parts[0]
	}
	for _, p := range parts {
		if p.Rebuilding {
			out.Rebuilding++
		}
	}
	hints := s.LocalHints()
	for _, h := range hints {
		out.Hints += h.Items
		out.OldestHintMs = max(out.OldestHintMs, h.OldestMs)
	}
	if oldest, ok := s.repairSessions.OldestSyncTime(); ok {
		ms := max(s.clock.WallTime().Sub(oldest), 0).Milliseconds()
		out.ExchangeMs = &ms
	}
	if all := groupFailureReasons(reasons); len(all) > 0 {
		out.Setback, out.SetbackPartitions = all[0].Why, uint32(countPartitions(all[0]))
	}
	warn, alarm := s.cfg.LagLimits()
	facts := lagInputs{
		worstPartition: out.Worst, periodicRepairEnabled: s.cfg.RepairInterval > 0,
		numRebuilding: int(out.Rebuilding), hints: hints,
	}
	out.Severity, out.Findings = evaluateLag(facts, lagThresholds{warn, alarm})
	return out
}

// groupFailureReasons groups partitions by the reason why their periodic repair fails. Each
// peerpb.Setback holds one reason and its partitions; the one with the most partitions comes first.
func groupFailureReasons(reasons repairFailureReasons) []*peerpb.Setback {
	byReason := make(map[string][]antientropy.GroupPartition)
	for p, w := range reasons {
		byReason[w] = append(byReason[w], p)
	}
	var out []*peerpb.Setback
	for _, w := range slices.SortedFunc(maps.Keys(byReason), func(a, b string) int {
		return cmp.Or(cmp.Compare(len(byReason[b]), len(byReason[a])), cmp.Compare(a, b))
	}) {
		parts := byReason[w]
		slices.SortFunc(parts, func(a, b antientropy.GroupPartition) int {
			return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Partition, b.Partition))
		})
		out = append(out, &peerpb.Setback{Why: w, Parts: antientropy.PartitionsToProto(parts)})
	}
	return out[:min(len(out), maxFailureReasons)]
}

func countPartitions(s *peerpb.Setback) (count int) {
	for _, p := range s.GetParts() {
		count += len(p.GetPartitions())
	}
	return count
}

// localRepairFailures returns, by partition, why the periodic repairs (watermark rounds) that this
// node leads are failing.
func (s *statusHandler) localRepairFailures() repairFailureReasons {
	reasons := make(repairFailureReasons)
	for p, failure := range s.watermarkRounds.Failures() {
		reasons[p] = failure.Reason
	}
	return reasons
}

// LagWarnings returns this node's repair lag warnings (yellow) and alarms (red) as text for the
// readiness probe.
func (s *statusHandler) LagWarnings() (out []string) {
	if !s.metadataManager.Snapshot().Bootstrapped() {
		return nil
	}
	lag := s.nodeLag()
	unexplained := false
	for _, f := range lag.GetFindings() {
		out = append(out, severityName(f.GetSeverity())+": "+findingText(f))
		unexplained = unexplained || f.GetKind() == pb.LagFinding_KIND_WATERMARK && f.GetWhy() == ""
	}
	// Only the node that leads a partition's periodic repair knows why it fails. A lag warning
	// therefore has no reason if another node is the leader. In that case, add the most common
	// failure of the repairs that this node leads, because the cause may be the same.
	if unexplained && lag.GetSetback() != "" {
		out = append(out, fmt.Sprintf(
			"periodic repair (watermark rounds) is failing for %d partitions that this node coordinates: %s",
			lag.GetSetbackPartitions(), lag.GetSetback()))
	}
	return out
}

// LocalNodeReport returns this node's hint statistics and, on request, its lag and bucket usage.
func (s *statusHandler) LocalNodeReport(m *peerpb.ListHints) *peerpb.ListHintsReply {
	out := &peerpb.ListHintsReply{Hints: s.LocalHints(), ReachesMajority: s.view.ReachesMajority()}
	if m.GetLag() {
		out.Reason, out.Troubles = s.UnavailableReason(), s.healthCounters()
		out.MissingRanges, out.Security = uint32(s.rangeStreamer.MissingRanges().Total), s.securityStatus()
		out.Sick, out.Spare = s.topologyHandler.topology.SickPeers(), s.readiness.IsSpare()
	}
	if m.GetLag() && s.metadataManager.Snapshot().Bootstrapped() {
		out.Lag, out.Setbacks = s.nodeLag(), groupFailureReasons(s.localRepairFailures())
	}
	if m.GetUsage() {
		out.Usage = s.bucketHandler.localUsage(m)
	}
	return out
}

// add merges the report of node id into a.
func (a *nodeReports) add(id ring.NodeID, reply *peerpb.ListHintsReply) {
	a.hints = append(a.hints, reply.GetHints()...)
	a.replies[id] = reply
	if lag := reply.GetLag(); lag != nil {
		a.lags[id] = lag
	}
	for _, s := range reply.GetSetbacks() {
		for _, group := range s.GetParts() {
			for _, p := range group.GetPartitions() {
				a.repairFailures[antientropy.GroupPartition{Group: int(group.GetN()), Partition: int(p)}] = s.GetWhy()
			}
		}
	}
}

// fillFailureReasons completes each node's lag report. For the partition with the highest lag, it
// adds the reason why periodic repair is failing. Only the node that leads a partition's repair
// knows the reason, so it is taken from that node's report.
func (a *nodeReports) fillFailureReasons() {
	for _, lag := range a.lags {
		if w := lag.GetWorst(); w != nil && w.Reason == "" {
			w.Reason = a.repairFailures[antientropy.GroupPartition{
				Group: int(cmp.Or(w.GetColumn(), w.GetN())), Partition: int(w.GetPartition()),
			}]
		}
		for _, f := range lag.GetFindings() {
			if f.GetKind() == pb.LagFinding_KIND_WATERMARK && f.GetWhy() == "" {
				f.Why = lag.GetWorst().GetReason()
			}
		}
	}
}
