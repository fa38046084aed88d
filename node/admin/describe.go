package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxBlockerLines caps the list of conditions that block a rebalance, which could otherwise have an
// entry for every partition.
const maxBlockerLines = 10

// previewRebalance describes the effect of the rebalance that joint would start. A joint epoch
// holds both the current and the next ring layout.
func (s *topologyHandler) previewRebalance(ctx context.Context, joint *ring.Epoch) (*pb.PlanChangesResponse, error) {
	snap := s.metadataManager.Snapshot()
	var groups []int
	for _, b := range snap.Buckets() {
		groups = append(groups, joint.Column(b.ID, b.ReplicationGroup))
	}
	v, err := snap.Epoch.Preview(joint.Next, groups, snap.Epoch.ResizesTo(joint)...)
	if err != nil {
		return nil, topologyRPCError(err)
	}
	out := &pb.PlanChangesResponse{
		Plan: planner.PlanID(joint), Changes: snap.StagedChanges,
		PartitionsBefore: uint32(snap.Epoch.Partitions()), Partitions: uint32(v.Partitions),
	}
	view := s.topology.PlannerView(snap, topology.LivenessReports{})
	out.Warnings = append(view.ZoneWarnings(joint), view.ReplicaWarnings(joint)...)
	for _, w := range v.Warnings {
		// Each bucket whose N has changed has its own group, and so repeats the warnings for that N.
		if text := strings.ReplaceAll(w.Text, w.Node.String(), s.view.Name(w.Node)); !slices.Contains(out.Warnings, text) {
			out.Warnings = append(out.Warnings, text)
		}
	}
	out.Warnings = append(out.Warnings, s.downNodeAdviceForPlan(snap, joint)...)
	out.Warnings = append(out.Warnings, transactionBucketWarnings(snap, joint)...)
	if names := s.topology.JoiningWithoutDataKey(ctx, joint); len(names) > 0 {
		out.Warnings = append(out.Warnings, describeUnencryptedJoin(names))
	}
	tolerance, regressions := plannedSurvival(snap, joint)
	out.FaultTolerance = tolerance
	out.Warnings = append(out.Warnings, regressions...)
	space := s.topology.PlanSpace(ctx, joint)
	out.Space = plannedSpaceProto(space)
	out.Warnings = append(out.Warnings, space.Warnings()...)
	for _, group := range v.ByN {
		planned := &pb.PlannedN{N: uint32(group.N), Moves: uint32(len(group.Moves)), NBefore: uint32(group.Bucket.N),
			Datacenters: group.Bucket.NextCenters, DatacentersBefore: group.Bucket.Centers}
		if b, ok := snap.BucketByID(group.Bucket.Bucket); ok {
			planned.Bucket = b.Name
		}
		for _, c := range group.Nodes {
			zone := s.memberZone(joint, c.ID)
			planned.Nodes = append(planned.Nodes, &pb.PlannedNode{
				Id: c.ID[:], Name: s.view.Name(c.ID), Zone: zone, Before: uint32(c.Before), After: uint32(c.After),
				ShareBefore: c.ShareBefore, ShareAfter: c.ShareAfter, New: uint32(c.New),
				Bytes: space.Node(c.ID).IncomingByGroup[group.Group],
			})
		}
		slices.SortFunc(planned.Nodes, func(a, b *pb.PlannedNode) int { return cmp.Compare(a.Name, b.Name) })
		out.ByN = append(out.ByN, planned)
	}
	return out, nil
}

// memberZone returns the zone of a member, preferring the next ring layout to the current one.
func (s *topologyHandler) memberZone(e *ring.Epoch, id ring.NodeID) string {
	for _, l := range []*ring.Layout{e.Next, e.Base} {
		if l != nil {
			if m, ok := l.Member(id); ok {
				return m.Zone
			}
		}
	}
	return ""
}

// DescribeRing returns the current ring, any staged or running changes, and the ring's history.
func (s *topologyHandler) DescribeRing(
	ctx context.Context, _ *pb.DescribeRingRequest,
) (*pb.DescribeRingResponse, error) {
	snap := s.metadataManager.Snapshot()
	e := snap.Epoch
	out := &pb.DescribeRingResponse{
		Epoch: e.Number, Layout: e.Base.Version(), Moving: e.Joint(),
		Partitions: uint32(e.Partitions()), Staged: snap.StagedChanges,
	}
	progress, missing := s.topology.CollectProgress(ctx)
	out.Missing = missing
	tracker := transfer.NewCompletionTracker(e, snap.DistinctQuorums())
	if e.Joint() {
		out.NextLayout = e.Next.Version()
		out.Waiting = s.describeBlockers(ctx, snap, tracker)
	}
	out.Waiting = append(s.describeSpaceWaits(ctx, e, tracker, progress), out.Waiting...)
	for _, m := range snap.Members() {
		out.Members = append(out.Members, s.ringMemberProto(e, m, progress[m.ID]))
	}
	for id, d := range snap.PendingHandoffs() {
		out.Members = append(out.Members, &pb.RingMember{
			Id: id[:], Name: d.Name, Departing: true, Progress: progress[id],
		})
	}
	slices.SortFunc(out.Members, func(a, b *pb.RingMember) int { return cmp.Compare(a.Name, b.Name) })
	for _, c := range snap.History {
		out.History = append(out.History, s.ringEventProto(snap, c))
	}
	for _, loss := range snap.Losses() {
		out.Losses = append(out.Losses, lossProto(snap, loss))
	}
	return out, nil
}

func (s *topologyHandler) ringMemberProto(e *ring.Epoch, m ring.Member, progress *pb.MoveProgress) *pb.RingMember {
	out := &pb.RingMember{Id: m.ID[:], Name: s.view.Name(m.ID), Zone: m.Zone, Weight: m.Weight, Progress: progress}
	layouts := []*ring.Layout{e.Base, e.Next}
	for i, count := range []*uint32{&out.Partitions, &out.NextPartitions} {
		l := layouts[i]
		if l == nil {
			continue
		}
		partitions, _ := l.Share(m.ID, min(assumedReplicationFactor, len(l.Members())))
		*count = uint32(partitions)
		if member, ok := l.Member(m.ID); ok {
			out.Zone, out.Weight = member.Zone, member.Weight
		}
	}
	return out
}

// ringEventProto converts an entry of the ring's change history to its protobuf form.
func (s *topologyHandler) ringEventProto(snap *metadata.Snapshot, c metadata.EpochChange) *pb.RingEvent {
	names := func(ids []ring.NodeID) (out []string) {
		for _, id := range ids {
			name := snap.Nodes[id].Name
			if name == "" {
				name = cmp.Or(snap.Departed[id].Name, id.String())
			}
			out = append(out, name)
		}
		slices.Sort(out)
		return out
	}
	var buckets []*pb.ResizedBucket
	for _, r := range c.ResizedBuckets {
		resized := &pb.ResizedBucket{
			BucketId: r.GetBucketId(), From: r.GetFrom(), To: r.GetTo(),
			FromDatacenters: r.GetFromDatacenters(), ToDatacenters: r.GetToDatacenters(),
		}
		if b, ok := snap.BucketByID(r.GetBucketId()); ok {
			resized.Bucket = b.Name
		}
		buckets = append(buckets, resized)
	}
	return &pb.RingEvent{
		Epoch: c.Number, Kind: pb.RingEvent_Kind(c.Kind), FromLayout: c.FromLayoutVersion, ToLayout: c.ToLayoutVersion,
		TimeMs: causal.HLC(c.InstalledAt).Millis(),
		Added:  names(c.Added), Removed: names(c.Removed), Changed: names(c.Changed),
		Partitions: uint32(c.NewPartitionCount), Buckets: buckets, RemovedDatacenters: c.RemovedDatacenters,
		Automatic: c.Automatic,
	}
}

// describeBlockers lists the conditions that keep a rebalance from finishing. Lines that tell the
// operator what to do come first.
func (s *topologyHandler) describeBlockers(
	ctx context.Context, snap *metadata.Snapshot, tracker *transfer.CompletionTracker,
) (out []string) {
	quorums := snap.DistinctQuorums()
	blocked := s.rangeStreamer.PollCommitBlockers(ctx, tracker)
	out = s.adviceForBlockers(snap, snap.Epoch, quorums, blocked)
	for _, b := range blocked[:min(len(blocked), maxBlockerLines)] {
		names := make([]string, len(b.Missing))
		for i, id := range b.Missing {
			names[i] = s.view.Name(id)
		}
		out = append(out, fmt.Sprintf(
			"partition %d at N=%s: only %d of the required %d %v; waiting for %d more from among the nodes %v",
			b.Partition, s.metadataManager.Snapshot().GroupName(b.N), b.Have, b.Need, b.Rule, b.Need-b.Have, names))
	}
	if more := len(blocked) - maxBlockerLines; more > 0 {
		out = append(out, fmt.Sprintf("and %d more", more))
	}
	return out
}

// transactionBucketWarnings returns a warning if the planned rebalance leaves fewer nodes than the
// replication factor of the internal bucket that stores transaction records. Package ring warns
// about this too, but does not name the bucket. The operator could not find it, because bucket
// listings omit internal buckets.
func transactionBucketWarnings(snap *metadata.Snapshot, joint *ring.Epoch) []string {
	b, ok := snap.TxnRecordBucket()
	if !ok {
		return nil
	}
	resized, _ := joint.Resized(joint.Column(b.ID, b.ReplicationGroup))
	n, nodes := cmp.Or(resized.Next, b.N), len(joint.Next.Members())
	if n <= nodes {
		return nil
	}
	return []string{fmt.Sprintf("the internal bucket %s has N=%d, which exceeds the number of nodes; "+
		"run starling cluster replicas %[1]s %[3]d", b.Name, n, min(nodes, ring.MaxReplicas))}
}
