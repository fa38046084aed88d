package client

import (
	"context"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// NodeID identifies a node. It never changes.
type NodeID = ring.NodeID

// Liveness is the state of a node, as the answering node sees it.
type Liveness uint8

// Livenesses.
const (
	LivenessUnknown Liveness = iota
	Alive
	// Suspect nodes still gossip, but answer slowly or not at all. Other nodes avoid them.
	Suspect
	Dead
	// Left nodes were stopped in order.
	Left
)

// String returns "alive", "suspect", "dead", "left" or "unknown".
func (l Liveness) String() string { return word(l, "unknown", "alive", "suspect", "dead", "left") }

// word is the word for a value. A value that has none, which a newer node may send, gets that of zero.
func word[T ~uint8](value T, words ...string) string {
	if int(value) >= len(words) {
		value = 0
	}
	return words[value]
}

// Status is the cluster as one node sees it.
type Status struct {
	// Cluster is the cluster's name.
	Cluster string
	// ClusterID has 16 bytes. It is empty until the cluster is founded.
	ClusterID []byte
	// Epoch is the number of the ring's epoch, and Partitions the number of its partitions.
	Epoch      uint64
	Partitions int
	// Node is the node that answered, and Version the version that it runs.
	Node    NodeID
	Version string
	// Time is the clock of that node.
	Time time.Time
	// Nodes are all nodes that it knows.
	Nodes []NodeStatus
	// Lags are the lags of the partitions that the answering node owns, the largest first. Only with the option PartitionLags.
	Lags []PartitionLag
	// OpenTo says who can read and change all data through that node without a certificate. It is empty if nobody beyond its own machine can.
	OpenTo string
}

// NodeStatus is the part of a Status about one node.
type NodeStatus struct {
	ID         NodeID
	Name, Zone string
	Liveness   Liveness
	// Ready says whether the node serves requests. A node that has just started may take requests of clients some seconds later
	// than other nodes say. Reason is why the node is not ready, or that it rejects writes because its disk is full. Nodes of earlier
	// versions only report their own.
	Ready  bool
	Reason string
	// Addresses are "host:port".
	ClientAddr, PeerAddr, GossipAddr, HTTPAddr string
	Version                                    string
	// Partitions is the number of partitions that the node owns, and Share their part of all owned partitions, 0 to 1.
	Partitions int
	Share      float64
	// Member says whether the node is a member of the cluster. If not, it is a candidate.
	Member bool
	// HintsWaiting and HintBytesWaiting are the number and the size of the hints that other nodes keep for the node.
	// OldestHint is the age of the oldest.
	HintsWaiting, HintBytesWaiting uint64
	OldestHint                     time.Duration
	// Silent is the time since a node that is not alive was last heard of.
	Silent time.Duration
	// Latency is the recent round-trip time of requests to the node.
	Latency time.Duration
	// Lag says how far its data is behind. It is nil if the node did not answer, or if its version does not report it.
	Lag *Lag
	// Troubles is nil if the node did not answer, or if its version does not report them.
	Troubles *NodeTroubles
}

// NodeTroubles count what went wrong on a node since its start.
type NodeTroubles struct {
	// Shed is the number of client requests that the node rejected because too many were running. ShedAgo is the time since the last one.
	Shed    uint64
	ShedAgo time.Duration
	// Stalls is how often the node stood still for seconds, for example because its machine was paused.
	Stalls uint64
	// ForeignGossip is the number of gossip messages of other clusters, and RejectedNodes that of messages about nodes that were not let in.
	ForeignGossip, RejectedNodes uint64
}

// Ring is the ring as one node sees it.
type Ring struct {
	// Number is the number of the epoch.
	Number uint64
	// Epoch is nil until the cluster is founded.
	Epoch *ring.Epoch
	// Nodes and Buckets are all nodes and buckets that the node knows.
	Nodes   []RingNode
	Buckets []Bucket
	// Time is the clock of the node that answered.
	Time time.Time
}

// RingNode says where clients reach a node.
type RingNode struct {
	ID         NodeID
	Name, Zone string
	ClientAddr string
	Liveness   Liveness
}

// Location says which nodes own a partition key.
type Location struct {
	// Token is the position of the key on the ring, Partition the partition that it belongs to, Epoch the number of the ring's
	// epoch, and N the number of owners in this bucket.
	Token     uint64
	Partition int
	Epoch     uint64
	N         int
	// Preference is the whole preference list: first the owners, then the fallbacks.
	Preference []Placement
}

// Placement is one node of a preference list.
type Placement struct {
	ID         NodeID
	Name, Zone string
	Liveness   Liveness
	// Owner says whether the node is one of the N owners, and Guardian whether it may coordinate writes and keep hints.
	Owner, Guardian bool
}

// Hints lists the hints that live nodes keep.
type Hints struct {
	// Hints has one entry for each holder and target.
	Hints []HintStatus
	// Missing has the names of the nodes that did not answer. Their hints are not listed.
	Missing []string
}

// HintStatus describes the hints that one node keeps for another.
type HintStatus struct {
	Holder, Target     string
	HolderID, TargetID NodeID
	// Items is the number of items that will be sent to the target.
	Items uint64
	// Bytes is the part of the holder's hint budget that they use.
	Bytes uint64
	// Oldest is the age of the oldest hint.
	Oldest time.Duration
}

// Status returns the state of the cluster. It asks the addresses given to Open, in their order, until one answers. Options: Timeout,
// LocalOnly, PartitionLags.
func (c *Client) Status(ctx context.Context, opts ...CallOption) (*Status, error) {
	o := newCallOptions(opts)
	req := &pb.StatusRequest{Local: o.local, Partitions: o.lags}
	reply, err := ask(ctx, c, viewCall("status", kindRead, opts, optLocal, optLags), pb.ClusterClient.Status, req)
	if err != nil {
		return nil, err
	}
	s := &Status{
		Cluster: reply.Cluster, ClusterID: reply.ClusterId, Epoch: reply.Epoch, Partitions: int(reply.Partitions),
		Node: nodeID(reply.NodeId), Version: reply.Version, Time: time.UnixMilli(reply.ServerTimeMs),
		Nodes: each(reply.Nodes, nodeStatusFromProto), OpenTo: reply.OpenTo,
	}
	if o.lags {
		s.Lags = each(reply.Lags, partitionLagFromProto)
	}
	return s, nil
}

func nodeStatusFromProto(n *pb.NodeStatus) NodeStatus {
	return NodeStatus{
		ID: nodeID(n.Id), Name: n.Name, Zone: n.Zone, Liveness: Liveness(n.Liveness), Ready: n.Ready, Reason: n.Reason,
		ClientAddr: n.ClientAddr, PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr, HTTPAddr: n.HttpAddr, Version: n.Version,
		Partitions: int(n.Partitions), Share: n.Share, Member: n.Member, HintsWaiting: n.HintsWaiting, HintBytesWaiting: n.HintBytesWaiting,
		OldestHint: milliseconds(n.OldestHintMs), Silent: milliseconds(n.SilentMs), Latency: time.Duration(n.LatencyUs) * time.Microsecond,
		Lag: lagFromProto(n.Lag), Troubles: troublesFromProto(n.Troubles),
	}
}

func troublesFromProto(t *pb.NodeTroubles) *NodeTroubles {
	if t == nil {
		return nil
	}
	return &NodeTroubles{
		Shed: t.Shed, ShedAgo: milliseconds(t.ShedAgoMs), Stalls: t.Stalls, ForeignGossip: t.ForeignGossip, RejectedNodes: t.RejectedNodes,
	}
}

// Ring fetches the current ring. Options: Timeout.
func (c *Client) Ring(ctx context.Context, opts ...CallOption) (*Ring, error) {
	reply, err := ask(ctx, c, viewCall("ring", kindRead, opts), pb.ClusterClient.Ring, &pb.RingRequest{})
	if err != nil {
		return nil, err
	}
	t, err := newTopology(reply, nil)
	if err != nil {
		return nil, &Error{Op: "ring", Code: codes.Internal, Message: "can't read the node's ring: " + err.Error()}
	}
	return &Ring{
		Number: reply.Number, Epoch: t.epoch, Time: time.UnixMilli(reply.ServerTimeMs), Buckets: each(reply.Buckets, bucketFromProto),
		Nodes: each(reply.Nodes, func(n *pb.NodeAddress) RingNode {
			return RingNode{ID: nodeID(n.Id), Name: n.Name, Zone: n.Zone, ClientAddr: n.ClientAddr, Liveness: Liveness(n.Liveness)}
		}),
	}, nil
}

// Locate returns the nodes that own a partition key. Options: Timeout.
func (c *Client) Locate(ctx context.Context, bucket string, partition []byte, opts ...CallOption) (*Location, error) {
	reply, err := ask(ctx, c, viewCall("locate", kindRead, opts), pb.ClusterClient.Locate,
		&pb.LocateRequest{Bucket: bucket, PartitionKey: partition})
	if err != nil {
		return nil, err
	}
	return &Location{
		Token: reply.Token, Partition: int(reply.Partition), Epoch: reply.Epoch, N: int(reply.N),
		Preference: each(reply.Preference, func(p *pb.Placement) Placement {
			return Placement{
				ID: nodeID(p.Id), Name: p.Name, Zone: p.Zone, Liveness: Liveness(p.Liveness), Owner: p.Owner, Guardian: p.Guardian,
			}
		}),
	}, nil
}

// Hints lists the hints of all live nodes. Options: Timeout, LocalOnly.
func (c *Client) Hints(ctx context.Context, opts ...CallOption) (*Hints, error) {
	req := &pb.HintsRequest{Local: newCallOptions(opts).local}
	reply, err := ask(ctx, c, viewCall("hints", kindRead, opts, optLocal), pb.ClusterClient.Hints, req)
	if err != nil {
		return nil, err
	}
	return &Hints{Missing: reply.Missing, Hints: each(reply.Hints, func(s *pb.HintStatus) HintStatus {
		return HintStatus{
			Holder: s.Holder, Target: s.Target, HolderID: nodeID(s.HolderId), TargetID: nodeID(s.TargetId),
			Items: s.Items, Bytes: s.Bytes, Oldest: milliseconds(s.OldestMs),
		}
	})}, nil
}

// CompareScope says what two nodes should compare.
type CompareScope struct {
	// Partitions are the partitions to compare. If it is empty: all partitions that both nodes own.
	Partitions []int
	// Bucket is the id of the bucket to compare. 0: all buckets.
	Bucket uint64
	// Look only reports the differences, and repairs nothing.
	Look bool
}

// Comparison says what two nodes found when they compared their data, and what they repaired. The numbers of repaired items
// count copies: an item may have been repaired on both nodes.
type Comparison struct {
	// Partitions is the number of partitions compared, PartitionsDiffered the number of those with different checksums, and Items
	// the number of items compared there.
	Partitions, PartitionsDiffered, Items uint64
	// Fetched is the number of copies repaired on the first node, Pushed that on the second node, and Refused the number of copies
	// that one of them rejected.
	Fetched, Pushed, Refused uint64
	// Bytes is the size of the items that were sent.
	Bytes uint64
	// Unlike is the number of items that differ, if Look was set, and Keys are the first hundred of them.
	Unlike uint64
	Keys   []ComparedKey
}

// ComparedKey is an item that differs. Bucket is the name of its bucket, or the id in hexadecimal if the answering node does not
// know the name.
type ComparedKey struct {
	Bucket string
	Key    Key
}

// Compare lets two nodes compare the data that both own, and repair the differences. Nodes also do this automatically from time
// to time. It is safe to repeat. If the two nodes own nothing in common, there is nothing to compare, and no error. A comparison
// may take long, so set a Timeout that suits it. Options: Timeout.
func (c *Client) Compare(ctx context.Context, node, with NodeID, scope CompareScope, opts ...CallOption) (*Comparison, error) {
	// Once: it takes as long as there is to do, and another node would begin anew.
	op := viewCall("compare", kindOnce, opts)
	op.looks = scope.Look
	reply, err := ask(ctx, c, op, pb.ClusterClient.Compare, &pb.CompareRequest{
		NodeId: node[:], WithId: with[:], Look: scope.Look, BucketId: scope.Bucket, Partitions: partitionsProto(scope.Partitions),
	})
	if err != nil {
		return nil, err
	}
	names := c.topology.Load().bucketNames()
	return &Comparison{
		Partitions: reply.Partitions, PartitionsDiffered: reply.PartitionsDiffered, Items: reply.Items, Fetched: reply.Fetched,
		Pushed: reply.Pushed, Refused: reply.Refused, Bytes: reply.Bytes, Unlike: reply.Unlike,
		Keys: each(reply.Keys, func(item *pb.ItemAddress) ComparedKey {
			name, ok := names[item.BucketId]
			if !ok {
				name = strconv.FormatUint(item.BucketId, 16)
			}
			return ComparedKey{Bucket: name, Key: Key{Partition: item.PartitionKey, Sort: item.SortKey}}
		}),
	}, nil
}

func partitionsProto(partitions []int) []uint32 {
	return each(partitions, func(p int) uint32 { return uint32(p) })
}

// viewCall asks for a node's view of the cluster, or has that node change the cluster.
// It supports Timeout and the options in also.
func viewCall(op string, kind kind, opts []CallOption, also ...optionSet) call {
	o := adminOptions(also).parse(opts)
	return call{op: op, kind: kind, timeout: o.timeout, refused: o.refused, to: target{seedsFirst: true}}
}

// ask calls a method of the service Cluster.
func ask[Request, Reply any](ctx context.Context, c *Client, op call,
	method func(pb.ClusterClient, context.Context, Request, ...grpc.CallOption) (Reply, error), request Request,
) (Reply, error) {
	return invoke(ctx, c, op, func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (Reply, error) {
		return method(e.cluster, ctx, request, opts...)
	})
}

// each converts the elements of a list.
func each[From, To any](list []From, convert func(From) To) []To {
	out := make([]To, len(list))
	for i, from := range list {
		out[i] = convert(from)
	}
	return out
}

// nodeID reads an id off the wire; one of another length, which no server sends, counts as none.
func nodeID(b []byte) NodeID {
	if len(b) != len(NodeID{}) {
		return NodeID{}
	}
	return NodeID(b)
}

func milliseconds(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
