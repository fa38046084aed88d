package client

import (
	"context"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// RingDescription describes the current ring, its history, and any topology changes that are staged
// or in progress.
type RingDescription struct {
	// Epoch is the current ring epoch. A layout is an assignment of partitions to nodes. Layout is
	// the version number of the current layout, and NextLayout is that of the layout after the
	// rebalance in progress.
	Epoch, Layout, NextLayout uint64
	// Moving is true while a rebalance is in progress.
	Moving bool
	// Partitions is the number of partitions in the ring.
	Partitions int
	// Members lists the members, including departing nodes.
	Members []RingMember
	// Staged lists the topology changes that are staged but not yet applied.
	Staged []RingChange
	// Waiting lists the conditions that block the rebalance from completing, one line each.
	Waiting []string
	// History lists the most recent ring events, oldest first.
	History []RingEvent
	// Losses lists the last 16 accepted losses of data, oldest first.
	Losses []AcceptedLoss
	// Missing lists the names of the members that did not respond.
	Missing []string
}

// RingMember describes one node in the ring.
type RingMember struct {
	// ID is the node's ID.
	ID NodeID
	// Name and Zone are the node's name and zone.
	Name, Zone string
	// Weight determines the node's share of the partitions, relative to other members.
	Weight int
	// Partitions is the number of partitions that the node owns, assuming three replicas per
	// partition (fewer if the cluster has fewer nodes). NextPartitions is the number after the
	// rebalance in progress.
	Partitions, NextPartitions int
	// Departing is true if the node is no longer a member but is still handing off its data.
	Departing bool
	// Progress is the node's rebalance progress. It is nil if the node did not respond.
	Progress *MoveProgress
}

// MoveProgress describes one node's progress in a rebalance.
type MoveProgress struct {
	// Ranges is the number of ranges that the node must stream from other nodes, and RangesDone is
	// the number completed.
	Ranges, RangesDone int
	// Bytes is the number of bytes streamed so far. BytesLeft estimates the remainder, and is 0 if
	// no estimate is available.
	Bytes, BytesLeft uint64
	// TimeLeft estimates the remaining time, and is 0 if no estimate is available.
	TimeLeft time.Duration
	// Error is the most recent range streaming error, or empty if there was none.
	Error string
	// Leftovers is the number of ranges that the node still stores but no longer owns.
	Leftovers int
	// Hints is the number of hints that the node stores for other nodes.
	Hints uint64
	// MissingSpaceBytes is the additional free disk space that the node needs to finish streaming. It
	// is 0 unless the node or the rebalance waits for that space.
	MissingSpaceBytes uint64 `json:",omitempty"`
	// BytesPerSecond is the recent rate at which the node has received data.
	BytesPerSecond uint64 `json:",omitempty"`
	// Limit names what limits that rate: "transfer_rate", "slow_start", "client_latency",
	// "transfer_min_rate", "requests", "source", "local", "disk_space" or "stalled". Later releases may add
	// values. It is empty if the node has nothing to stream.
	Limit string `json:",omitempty"`
	// Rebuild is nil if the node rebuilds no replica.
	Rebuild *RebuildProgress `json:",omitempty"`
}

// RebuildProgress describes a node that refills replicas that may have lost data, for example after a
// disk rollback.
type RebuildProgress struct {
	// Partitions is the number of partitions in the rebuild, and PartitionsFetched is the number whose
	// data has been fetched from one owner. The rebuild ends once they have also been compared with the
	// other owners.
	Partitions, PartitionsFetched int
	// Bytes is the number of bytes transferred so far. BytesLeft estimates the remainder, and is 0 if no
	// estimate is available.
	Bytes, BytesLeft uint64
	// TimeLeft estimates the remaining time, and is 0 if no estimate is available.
	TimeLeft time.Duration
	// BytesPerSecond is the recent rate.
	BytesPerSecond uint64
	// Limit names what limits that rate. It has the values of [MoveProgress.Limit].
	Limit string
}

// RingEventKind is the type of a [RingEvent].
type RingEventKind uint8

// Types of ring event.
const (
	_ RingEventKind = iota
	// MoveBegun marks the start of a rebalance.
	MoveBegun
	// MoveCommitted marks the completion of a rebalance.
	MoveCommitted
	// MoveAborted marks a rebalance that was aborted.
	MoveAborted
)

// String returns "begun", "committed", "aborted" or "unknown".
func (k RingEventKind) String() string {
	return enumName(k, "unknown", "begun", "committed", "aborted")
}

// RingEvent is an entry in the ring's history. Each event starts a new epoch.
type RingEvent struct {
	// Epoch is the epoch that the event started.
	Epoch uint64
	// Kind is the type of event.
	Kind RingEventKind
	// FromLayout and ToLayout are the version numbers of the partition assignments before and after
	// the rebalance; see [RingDescription.Layout].
	FromLayout, ToLayout uint64
	// Time is when the event occurred.
	Time time.Time
	// Added, Removed and Changed list the nodes that the topology change adds, removes or otherwise
	// modifies. They are set only for [MoveBegun].
	Added, Removed, Changed []string
	// Partitions is the new partition count. It is set only for [MoveBegun], and only if the count
	// changes.
	Partitions int
	// Resized lists the buckets whose replication factor changes.
	Resized []ResizedBucket
	// RemovedDatacenters lists the datacenters that have no members after the rebalance. It is set
	// only for [MoveBegun].
	RemovedDatacenters []string `json:",omitempty"`
	// Automatic is true if self-healing began or aborted the rebalance. A commit has the value of its
	// beginning.
	Automatic bool `json:",omitempty"`
}

// ResizedBucket describes a change to a bucket's replication factor.
type ResizedBucket struct {
	// ID is the bucket's ID.
	ID uint64
	// Name is the bucket's name, or empty if the bucket has since been dropped.
	Name string
	// From and To are the replication factors before and after the change.
	From, To int
	// FromDatacenters and ToDatacenters are the numbers of replicas per datacenter before and after
	// the change.
	FromDatacenters, ToDatacenters Datacenters
}

// DescribeRing returns the current ring, the progress of any rebalance, and the recent history.
//
// Supported options: [Timeout].
func (c *Client) DescribeRing(ctx context.Context, opts ...CallOption) (*RingDescription, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("describe ring", kindRead, opts),
		pb.ClusterClient.DescribeRing, &pb.DescribeRingRequest{})
	if err != nil {
		return nil, err
	}
	return &RingDescription{
		Epoch: reply.Epoch, Layout: reply.Layout, NextLayout: reply.NextLayout, Moving: reply.Moving,
		Partitions: int(reply.Partitions),
		Members:    mapSlice(reply.Members, ringMemberFromProto),
		Staged:     mapSlice(reply.Staged, ringChangeFromProto), Waiting: reply.Waiting,
		History: mapSlice(reply.History, ringEventFromProto), Missing: reply.Missing,
		Losses: mapSlice(reply.Losses, acceptedLossFromProto),
	}, nil
}

func ringMemberFromProto(m *pb.RingMember) RingMember {
	out := RingMember{
		ID: nodeIDFromBytes(m.Id), Name: m.Name, Zone: m.Zone, Weight: int(m.Weight), Partitions: int(m.Partitions),
		NextPartitions: int(m.NextPartitions), Departing: m.Departing,
	}
	if p := m.Progress; p != nil {
		out.Progress = &MoveProgress{
			Ranges: int(p.Ranges), RangesDone: int(p.RangesDone), Bytes: p.Bytes, BytesLeft: p.BytesLeft,
			TimeLeft: durationFromMillis(p.TimeLeftMs), Error: p.Error, Leftovers: int(p.Leftovers), Hints: p.Hints,
			MissingSpaceBytes: p.MissingSpaceBytes, BytesPerSecond: p.BytesPerSecond, Limit: p.Limit,
		}
	}
	if r := m.GetProgress().GetRebuild(); r != nil {
		out.Progress.Rebuild = &RebuildProgress{
			Partitions: int(r.Partitions), PartitionsFetched: int(r.PartitionsFetched), Bytes: r.Bytes,
			BytesLeft: r.BytesLeft, TimeLeft: durationFromMillis(r.TimeLeftMs), BytesPerSecond: r.BytesPerSecond,
			Limit: r.Limit,
		}
	}
	return out
}

func ringEventFromProto(e *pb.RingEvent) RingEvent {
	return RingEvent{
		Epoch: e.Epoch, Kind: RingEventKind(e.Kind), FromLayout: e.FromLayout, ToLayout: e.ToLayout,
		Time:  time.UnixMilli(e.TimeMs),
		Added: e.Added, Removed: e.Removed, Changed: e.Changed, Partitions: int(e.Partitions),
		RemovedDatacenters: e.RemovedDatacenters, Automatic: e.Automatic,
		Resized: mapSlice(e.Buckets, func(b *pb.ResizedBucket) ResizedBucket {
			return ResizedBucket{
				ID: b.BucketId, Name: b.Bucket, From: int(b.From), To: int(b.To),
				FromDatacenters: datacentersFromProto(b.FromDatacenters),
				ToDatacenters:   datacentersFromProto(b.ToDatacenters),
			}
		}),
	}
}

// LastRemoval returns the event that began the latest removal or replacement of a node with the given
// name. It ignores aborted rebalances. found is false if the recent history has no such event.
func (r *RingDescription) LastRemoval(name string) (e RingEvent, found bool) {
	aborted := false
	for _, e := range slices.Backward(r.History) {
		if !aborted && slices.Contains(e.Removed, name) {
			return e, true
		}
		aborted = e.Kind == MoveAborted
	}
	return RingEvent{}, false
}
