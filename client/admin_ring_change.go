package client

import (
	"context"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// RingChangeKind is the type of a [RingChange].
type RingChangeKind uint8

// Types of topology change.
const (
	_ RingChangeKind = iota
	// AddNode adds a node to the cluster as a member.
	AddNode
	// LeaveNode decommissions a member. The node hands off its data and shuts down automatically
	// once the cluster no longer depends on it.
	LeaveNode
	// RemoveNode removes a member that is permanently lost.
	RemoveNode
	// ReplaceNode replaces a member with another node.
	ReplaceNode
	// WeighNode changes the weight of a member.
	WeighNode
	// MoveNode changes the zone of a member.
	MoveNode
	// SplitPartitions splits all partitions. It can't be combined with other changes.
	SplitPartitions
	// ResizeBucket changes the replication factor of a bucket.
	ResizeBucket
)

// String returns "join", "leave", "remove", "replace", "weight", "zone", "partitions", "replicas"
// or "unknown".
func (k RingChangeKind) String() string {
	return enumName(k, "unknown", "join", "leave", "remove", "replace", "weight", "zone", "partitions", "replicas")
}

// RingChange is one step of a topology change. Changes are first staged (queued) with
// [Client.StageChanges], and then take effect together with [Client.ApplyChanges].
type RingChange struct {
	// Kind is the type of change. It determines which of the other fields apply.
	Kind RingChangeKind
	// Node is the name or ID of the node to change.
	Node string
	// With is the replacement node for [ReplaceNode]. If it is empty, the replacement is the node
	// that starts with the same name and an empty disk.
	With string
	// Zone is the node's zone for [AddNode] and [MoveNode]. If it is empty, the zone configured on
	// the node is used.
	Zone string
	// Weight is the node's weight for [AddNode] and [WeighNode]. For AddNode, 0 means 1.
	Weight int
	// Partitions is the new partition count for [SplitPartitions]. It must be a power of two.
	Partitions int
	// Bucket is the name of the bucket for [ResizeBucket].
	Bucket string
	// N is the new replication factor for [ResizeBucket]. It may be 0 if Datacenters is set.
	N int
	// Datacenters is the new number of replicas per datacenter for [ResizeBucket].
	Datacenters Datacenters
	// Gone is true if the node was dead when the change was staged. It is set only in responses.
	Gone bool
}

func (r RingChange) proto() *pb.RingChange {
	return &pb.RingChange{
		Kind: pb.RingChange_Kind(r.Kind), Node: r.Node, With: r.With, Zone: r.Zone,
		Weight: saturateUint32(r.Weight), Partitions: saturateUint32(r.Partitions),
		Bucket: r.Bucket, N: saturateUint32(r.N), Datacenters: r.Datacenters.proto(),
	}
}

func ringChangeFromProto(r *pb.RingChange) RingChange {
	return RingChange{
		Kind: RingChangeKind(r.Kind), Node: r.Node, With: r.With, Zone: r.Zone, Weight: int(r.Weight),
		Partitions: int(r.Partitions),
		Gone:       r.Gone, Bucket: r.Bucket, N: int(r.N), Datacenters: datacentersFromProto(r.Datacenters),
	}
}

// Staging specifies the topology changes to stage and to withdraw. Withdrawals are processed first.
type Staging struct {
	// Changes lists the changes to stage.
	Changes []RingChange
	// Withdraw lists the staged changes to remove. Each entry is a node name or ID, "partitions"
	// for a split, or "bucket/NAME" for a replication factor change.
	Withdraw []string
	// WithdrawAll removes all staged changes.
	WithdrawAll bool
	// Force allows removing a node that some member still sees as alive.
	Force bool
}

// StageChanges atomically updates the staged topology changes and returns the complete staged list.
// No data moves until [Client.ApplyChanges] is called. Possible errors include [ErrUnknownNode],
// [ErrUnknownBucket] and [ErrRingChange].
//
// Supported options: [Timeout].
func (c *Client) StageChanges(ctx context.Context, s Staging, opts ...CallOption) ([]RingChange, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("stage changes", kindIdempotentWrite, opts),
		pb.ClusterClient.StageChanges,
		&pb.StageChangesRequest{
			Changes: mapSlice(s.Changes, RingChange.proto), Withdraw: s.Withdraw, WithdrawAll: s.WithdrawAll,
			Force: s.Force,
		})
	return mapSlice(reply.GetStaged(), ringChangeFromProto), err
}

// RingPlan describes the rebalance that the staged topology changes would cause.
type RingPlan struct {
	// ID identifies this exact plan. Pass it to [Client.ApplyChanges].
	ID string
	// Changes lists the staged changes.
	Changes []RingChange
	// PartitionsBefore and Partitions are the partition counts before and after the rebalance.
	PartitionsBefore, Partitions int
	// ByN breaks the plan down by replication factor (N). It has one entry per replication factor,
	// followed by one entry for each bucket whose replication factor has been or will be changed.
	ByN []PlannedN
	// Warnings lists possibly unwanted effects of the plan, one line each.
	Warnings []string
	// FaultTolerance describes the losses of nodes and datacenters that each placement survives after
	// the rebalance, one line each.
	FaultTolerance []string `json:",omitempty"`
	// Space describes the disk of each node that gains partitions, sorted by name.
	Space []PlannedSpace `json:",omitempty"`
}

// PlannedSpace describes the disk of a node that gains partitions. All sizes are estimates of bytes
// on disk.
type PlannedSpace struct {
	// Name is the node's name.
	Name string
	// FreeUnknown is true if the node did not report its free space. SizeUnknown is true if no owner
	// reported the size of some partitions, which then count as empty.
	FreeUnknown, SizeUnknown bool
	// FreeBytes is the free space now. AvailableBytes is the part of it that streaming may use; the
	// rest is kept for clients' writes and the disk reserve.
	FreeBytes, AvailableBytes uint64
	// IncomingBytes is the data that the node receives. OutgoingBytes is the data that it drops after
	// the rebalance has committed.
	IncomingBytes, OutgoingBytes uint64
	// FreeAfterBytes is the free space after the node has received its data, and before it drops any.
	// It is negative if the data exceeds the free space.
	FreeAfterBytes int64
	// MissingBytes is the additional free space that the change needs. If it is not zero,
	// [Client.ApplyChanges] rejects the plan unless it has the option [IgnoreDiskSpace].
	MissingBytes uint64
}

// PlannedN describes how a rebalance affects the buckets with a given replication factor.
type PlannedN struct {
	// N is the replication factor after the rebalance.
	N int
	// Bucket is set if the entry covers a single bucket. If it is empty, the entry covers all
	// buckets that were created with replication factor N and still have it.
	Bucket string
	// NBefore is the current replication factor of Bucket, if Bucket is set.
	NBefore int
	// Datacenters and DatacentersBefore are the numbers of replicas per datacenter after and before
	// the rebalance.
	Datacenters, DatacentersBefore Datacenters
	// Moves is the number of partitions whose owners change.
	Moves int
	// Nodes describes the effect on each node.
	Nodes []PlannedNode
}

// PlannedNode describes how a rebalance affects one node.
type PlannedNode struct {
	// Name and Zone are the node's name and zone.
	Name, Zone string
	// Before and After are the numbers of partitions that the node owns before and after the
	// rebalance.
	Before, After int
	// ShareBefore and ShareAfter are the node's fraction of all partition replicas, from 0 to 1,
	// before and after the rebalance.
	ShareBefore, ShareAfter float64
	// New is the number of partitions that the node receives.
	New int
	// Bytes is the estimated size of those partitions, or 0 if unknown.
	Bytes uint64
}

// PlanChanges returns the plan that [Client.ApplyChanges] would execute, without changing anything.
// It returns [ErrRingChange] if the staged changes cannot be applied.
//
// Supported options: [Timeout].
func (c *Client) PlanChanges(ctx context.Context, opts ...CallOption) (*RingPlan, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("plan changes", kindRead, opts),
		pb.ClusterClient.PlanChanges, &pb.PlanChangesRequest{})
	if err != nil {
		return nil, err
	}
	return &RingPlan{
		ID: reply.Plan, Changes: mapSlice(reply.Changes, ringChangeFromProto),
		PartitionsBefore: int(reply.PartitionsBefore),
		Partitions:       int(reply.Partitions), Warnings: reply.Warnings, ByN: mapSlice(reply.ByN, replicationPlanFromProto),
		FaultTolerance: reply.FaultTolerance, Space: mapSlice(reply.Space, plannedSpaceFromProto),
	}, nil
}

func plannedSpaceFromProto(s *pb.PlannedSpace) PlannedSpace {
	return PlannedSpace{
		Name: s.Name, FreeUnknown: s.FreeUnknown, SizeUnknown: s.SizeUnknown, FreeBytes: s.FreeBytes,
		AvailableBytes: s.AvailableBytes, IncomingBytes: s.IncomingBytes, OutgoingBytes: s.OutgoingBytes,
		FreeAfterBytes: s.FreeAfterBytes, MissingBytes: s.MissingBytes,
	}
}

func replicationPlanFromProto(by *pb.PlannedN) PlannedN {
	return PlannedN{
		N: int(by.N), Moves: int(by.Moves), Bucket: by.Bucket, NBefore: int(by.NBefore),
		Datacenters:       datacentersFromProto(by.Datacenters),
		DatacentersBefore: datacentersFromProto(by.DatacentersBefore),
		Nodes: mapSlice(by.Nodes, func(n *pb.PlannedNode) PlannedNode {
			return PlannedNode{
				Name: n.Name, Zone: n.Zone, Before: int(n.Before), After: int(n.After),
				ShareBefore: n.ShareBefore, ShareAfter: n.ShareAfter, New: int(n.New), Bytes: n.Bytes,
			}
		}),
	}
}

// IgnoreDiskSpace makes [Client.ApplyChanges] start a rebalance whose data does not fit on the nodes
// that receive it. Streaming still pauses before it takes the space that clients need.
func IgnoreDiskSpace() CallOption {
	return func(o *callOptions) { o.ignoreDiskSpace = true }
}

// AllowUnencrypted makes [Client.ApplyChanges] add nodes without a data key to a cluster in which some
// member has one. Those nodes store the data in plaintext.
func AllowUnencrypted() CallOption {
	return func(o *callOptions) { o.allowUnencrypted = true }
}

// ApplyChanges applies all staged topology changes and starts the rebalance. It returns the new
// epoch and the ID of a task that tracks the rebalance. Use [Client.WaitTask] to wait for
// completion, or [Client.CancelTask] to abort.
//
// The plan argument is a [RingPlan.ID], and the call is rejected if that plan is out of date. If
// plan is empty, the currently staged changes are applied without this check.
//
// ApplyChanges is not retried. After [ErrOutcomeUnknown], use [Client.DescribeRing] to check
// whether the rebalance has started. Other possible errors include [ErrRingChange] and [ErrQuorum].
// If the data does not fit (see [RingPlan.Space]), the error is ErrRingChange, and its
// [Error.Metadata] lists the affected nodes under the key "short_of_space". The key
// "without_data_key" likewise lists the new nodes that would not encrypt an encrypted cluster's data.
//
// Supported options: [Timeout], [IgnoreDiskSpace], [AllowUnencrypted].
func (c *Client) ApplyChanges(
	ctx context.Context, plan string, opts ...CallOption,
) (epoch uint64, task string, err error) {
	op := newAdminCall("apply changes", kindNonIdempotent, opts, optIgnoreDiskSpace|optAllowUnencrypted)
	o := (optTimeout | optIgnoreDiskSpace | optAllowUnencrypted).parse(opts)
	req := &pb.ApplyChangesRequest{Plan: plan, Force: o.ignoreDiskSpace, AllowUnencrypted: o.allowUnencrypted}
	reply, err := invokeCluster(ctx, c, op, pb.ClusterClient.ApplyChanges, req)
	return reply.GetEpoch(), reply.GetTask(), err
}

// AbortMove aborts the rebalance in progress and returns the epoch that restores the previous ring.
// Possible errors include [ErrRingChange] and [ErrQuorum].
//
// Supported options: [Timeout].
func (c *Client) AbortMove(ctx context.Context, opts ...CallOption) (epoch uint64, err error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("abort move", kindNonIdempotent, opts),
		pb.ClusterClient.AbortMove, &pb.AbortMoveRequest{})
	return reply.GetEpoch(), err
}
