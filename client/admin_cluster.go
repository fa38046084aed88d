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

// NodeID is the permanent identifier of a node.
type NodeID = ring.NodeID

// Liveness is the state of a node according to the responding node's failure detector.
type Liveness uint8

// Liveness states.
const (
	// LivenessUnknown means that the state was not reported.
	LivenessUnknown Liveness = iota
	// Alive means that the node is responding normally.
	Alive
	// Suspect means that the node still gossips but responds to requests slowly or not at all.
	// Other nodes avoid it.
	Suspect
	// Dead means that the node is considered down.
	Dead
	// Left means that the node shut down gracefully.
	Left
)

// String returns "alive", "suspect", "dead", "left" or "unknown".
func (l Liveness) String() string { return enumName(l, "unknown", "alive", "suspect", "dead", "left") }

// enumName returns the name of an enum value. An unknown value, which a newer node may send, gets
// the name of the zero value.
func enumName[T ~uint8](value T, names ...string) string {
	if int(value) >= len(names) {
		value = 0
	}
	return names[value]
}

// Status is one node's view of the cluster.
type Status struct {
	// Cluster is the cluster's name.
	Cluster string
	// ClusterID is the 16-byte cluster ID. It is empty until the cluster is bootstrapped.
	ClusterID []byte
	// Epoch is the current ring epoch.
	Epoch uint64
	// Partitions is the number of partitions in the ring.
	Partitions int
	// Node is the ID of the responding node.
	Node NodeID
	// Version is the Starling version of the responding node.
	Version string
	// Time is the current time on the responding node.
	Time time.Time
	// Nodes lists all nodes known to the responding node.
	Nodes []NodeStatus
	// Lags holds the repair lag (see [Lag]) of each partition that the responding node owns,
	// largest first. It is set only with [PartitionLags].
	Lags []PartitionLag
	// OpenTo is a security warning. It describes, in words, which clients can read and modify all
	// data through the responding node without authenticating. It is empty if no remote client can.
	OpenTo string
	// Replication holds the replication lag for each datacenter and bucket, sorted in that order. It
	// is empty if the cluster has one datacenter.
	Replication []ReplicationLag
	// SilentDatacenters lists the datacenters in which no node reports its writes. The bounds in Replication
	// do not advance meanwhile, and hold even if these datacenters are lost too.
	SilentDatacenters []string
	// PartitionHealth counts the partitions that lack replicas. It is nil if the cluster is not
	// bootstrapped.
	PartitionHealth *PartitionHealth `json:",omitempty"`
	// Links holds the responding members' reports about the links that do not work well.
	Links []LinkTrouble `json:",omitempty"`
	// ExpiringTokens lists the tokens, access keys and client certificates that are in use and expire soon, the
	// earliest first. Each node contributes at most 16.
	ExpiringTokens []ExpiringToken `json:",omitempty"`
	// ThrottledUsers lists, for each node, the users whose requests it has recently rejected for their quotas.
	ThrottledUsers []ThrottledUser `json:",omitempty"`
	// SelfHealing holds the settings and the state of self-healing. It is nil if the node is not in a
	// cluster.
	SelfHealing *SelfHealing `json:",omitempty"`
	// BlockedRebalance is set if a rebalance is blocked, even if self-healing is off. It is nil with [LocalOnly].
	BlockedRebalance *BlockedRebalance `json:",omitempty"`
	// LimitUsage lists the limits of which a responding node has used at least half.
	LimitUsage []LimitUsage `json:",omitempty"`
}

// NodeStatus describes one node in a [Status].
type NodeStatus struct {
	// ID is the node's ID.
	ID NodeID
	// Name and Zone are the node's name and zone.
	Name, Zone string
	// Liveness is the node's state as seen by the responding node.
	Liveness Liveness
	// Ready is true if the node serves requests. A node that has just started may begin to accept
	// client requests a few seconds after other nodes report it as ready.
	Ready bool
	// Reason explains why the node is not ready, or reports that it rejects writes because its disk
	// is full, or that it counts as dead because its release is too old.
	Reason string
	// ClientAddr, PeerAddr, GossipAddr and HTTPAddr are the node's addresses, as "host:port".
	ClientAddr, PeerAddr, GossipAddr, HTTPAddr string
	// Version is the node's Starling version.
	Version string
	// Partitions is the number of partitions that the node owns.
	Partitions int
	// Share is the node's fraction of all partition replicas, from 0 to 1.
	Share float64
	// Member is true if the node is a cluster member, and false if it is a candidate waiting to be
	// added.
	Member bool
	// HintsWaiting and HintBytesWaiting are the number and size of the hints that other nodes store
	// for this node.
	HintsWaiting, HintBytesWaiting uint64
	// OldestHint is the age of the oldest of those hints.
	OldestHint time.Duration
	// Silent is how long ago the node was last heard from. It applies only if Liveness is not
	// [Alive].
	Silent time.Duration
	// Latency is the recent round-trip time of requests to the node.
	Latency time.Duration
	// Lag describes how far behind anti-entropy repair is on the node. It is nil if the node did
	// not respond or runs a version that does not report it.
	Lag *Lag
	// Troubles holds the node's health counters. It is nil if the node did not respond or runs a
	// version that does not report them.
	Troubles *NodeTroubles
	// MissingRanges is the number of token ranges that have not been fully streamed to the node. It
	// covers ranges that the node owns or will own after the current rebalance. It is 0 if the node
	// did not report the number.
	MissingRanges int
	// Security holds the node's security settings. It is nil if the node did not respond or runs a
	// version that does not report them.
	Security *NodeSecurity
	// RecentFailures is the length of the node's current series of crashes and storage failures, as seen by
	// its peers.
	RecentFailures int
	// Flapping is true if that series has at least three failures. StorageFailed is true if the last one was
	// a storage failure.
	Flapping, StorageFailed bool
	// Spare is true if the node reports that it is not ready only because it is a spare.
	Spare bool
}

// NodeSecurity describes a node's effective security settings and its certificates.
type NodeSecurity struct {
	// TLS is the TLS mode between nodes. ClientTLS is the TLS mode of the client and HTTP ports.
	// Each is "require", "accept" or "off".
	TLS, ClientTLS string
	// Auth is true if the node enforces permissions. Insecure is true if the node was started with
	// "--insecure on".
	Auth, Insecure bool
	// OpenTo is like [Status.OpenTo], but for this node.
	OpenTo string
	// TrustedCAs holds the sorted fingerprints of the CA certificates that the node trusts. A
	// fingerprint is the first 4 bytes of the certificate's SHA-256 hash, in hexadecimal.
	TrustedCAs []string
	// CertificateExpires is when the node's certificate expires. CAExpires is the earliest
	// expiration time among the CA certificates in that certificate's chain. Both are zero if the
	// node does not use TLS.
	CertificateExpires, CAExpires time.Time
	// CertificateRenews is when the certificate is due for automatic renewal. It is zero if the
	// node cannot renew the certificate.
	CertificateRenews time.Time
	// DataKeyFingerprint identifies the key of the node's "--data-key". It is empty if the node
	// does not encrypt its data directory.
	DataKeyFingerprint string
	// OIDCAudience is the audience that signed tokens (JWTs) must name. It is empty if the node accepts none.
	OIDCAudience string
	// OIDCProblems says why the node failed to refresh the keys of an issuer, or those of "--oidc-keys".
	OIDCProblems []string
	// SharedSettings holds the other settings that must be equal on all nodes, by name, such as
	// "max-value-bytes". It omits those that do not apply to the node, and is empty for a node of release 0.8.
	// Keys and lists of addresses appear as fingerprints.
	SharedSettings map[string]string
}

// NodeTroubles holds a node's health counters, which start at zero when the node starts.
type NodeTroubles struct {
	// Shed is the number of client requests rejected by load shedding.
	Shed uint64
	// ShedAgo is the time since the last request was shed.
	ShedAgo time.Duration
	// Stalls is the number of times the process stalled for seconds, for example because its
	// machine was paused.
	Stalls uint64
	// ForeignGossip is the number of gossip messages received from other clusters. RejectedNodes is
	// the number of gossip messages about nodes that were refused admission.
	ForeignGossip, RejectedNodes uint64
	// ForeignGossipAgo and RejectedNodesAgo are the times since the last such messages. They are zero
	// if there were none.
	ForeignGossipAgo, RejectedNodesAgo time.Duration `json:",omitempty"`
	// StuckLocks and StuckRecords count the item locks and the transaction records that unfinished
	// transactions left behind. The node periodically tries to clean these up, and the counts
	// include only the ones that its last attempt failed to resolve.
	StuckLocks, StuckRecords uint64
	// UDPBlocked is true if the node's recent gossip probes succeeded only over TCP.
	UDPBlocked bool `json:",omitempty"`
	// IndexBuilds is the number of secondary indexes that the node has not finished building.
	IndexBuilds uint32
	// StreamLag is the largest publication lag among the DynamoDB stream shards that the node publishes,
	// and StreamLagTable is the table that has it.
	StreamLag      time.Duration `json:",omitempty"`
	StreamLagTable string        `json:",omitempty"`
	// DuplicateNode names the node that this node last found running in two processes at once, as
	// after cloning a machine, or is empty. DuplicateAddr is the peer address of the newer process,
	// which was refused DuplicateAgo ago, and DuplicateOriginalAddr is that of the older one.
	DuplicateNode, DuplicateAddr, DuplicateOriginalAddr string        `json:",omitempty"`
	DuplicateAgo                                        time.Duration `json:",omitempty"`
	// DiskForecast is nil unless the node's disk is filling up. It is also nil once the disk is full.
	DiskForecast *DiskForecast `json:",omitempty"`
	// DataSetAside is true if the node keeps the data of a damaged predecessor in the directory "set-aside".
	DataSetAside bool
	// WantedCacheBytes is 0 unless the node's block cache is too small for its Bloom filters. It is then a
	// sufficient value for --cache-bytes.
	WantedCacheBytes uint64 `json:",omitempty"`
	// CorruptItems is true if the node has corrupt items that it has yet to repair, and RepairOff if its
	// --repair-interval is 0.
	CorruptItems, RepairOff bool `json:",omitempty"`
}

// Ring is one node's view of the consistent hashing ring.
type Ring struct {
	// Number is the epoch number.
	Number uint64
	// Epoch holds the assignment of partitions to nodes. It is nil until the cluster is
	// bootstrapped.
	Epoch *ring.Epoch
	// Nodes lists all nodes known to the responding node.
	Nodes []RingNode
	// Buckets lists all buckets known to the responding node.
	Buckets []Bucket
	// Time is the current time on the responding node.
	Time time.Time
	// ClusterID is the 16-byte cluster ID.
	ClusterID []byte
	// BucketDefaults holds the cluster's defaults for new buckets.
	BucketDefaults BucketDefaults `json:",omitzero"`
	// BucketLimits lists the size limits that administrators have set, sorted by pattern.
	BucketLimits []BucketLimit `json:",omitempty"`
}

// RingNode holds the information that clients need to route requests to a node.
type RingNode struct {
	// ID is the node's ID.
	ID NodeID
	// Name and Zone are the node's name and zone.
	Name, Zone string
	// ClientAddr is the "host:port" address on which the node serves clients.
	ClientAddr string
	// Liveness is the node's state as seen by the responding node.
	Liveness Liveness
}

// Location describes where a partition key is stored.
type Location struct {
	// Token is the key's position on the ring.
	Token uint64
	// Partition is the ring partition that contains the token.
	Partition int
	// Epoch is the current ring epoch.
	Epoch uint64
	// N is the bucket's replication factor.
	N int
	// Preference is the key's full preference list, with the owners before the fallbacks.
	Preference []Placement
}

// Placement describes one node in a preference list.
type Placement struct {
	// ID is the node's ID.
	ID NodeID
	// Name and Zone are the node's name and zone.
	Name, Zone string
	// Liveness is the node's state as seen by the responding node.
	Liveness Liveness
	// Owner is true if the node is one of the key's N owners. Guardian is true if the node is
	// eligible to coordinate writes to the key and to store hints for it.
	Owner, Guardian bool
}

// Hints lists the hints that live nodes store for hinted handoff.
type Hints struct {
	// Hints has one entry for each pair of nodes in which one node stores hints for the other.
	Hints []HintStatus
	// Missing lists the names of the nodes that did not respond. Their hints are not included.
	Missing []string
}

// HintStatus describes the hints that one node stores for another.
type HintStatus struct {
	// Holder is the name of the node that stores the hints, and Target is the name of the node that
	// they are for.
	Holder, Target string
	// HolderID and TargetID are the IDs of those nodes.
	HolderID, TargetID NodeID
	// Items is the number of items waiting to be handed off to the target.
	Items uint64
	// Bytes is the size of these hints, as counted against the holder's limit on hint storage.
	Bytes uint64
	// Oldest is the age of the oldest hint.
	Oldest time.Duration
}

// Status returns the status of the cluster as seen by one node. It tries the addresses passed to
// [Open] in order until one responds.
//
// Supported options: [Timeout], [LocalOnly] and [PartitionLags].
func (c *Client) Status(ctx context.Context, opts ...CallOption) (*Status, error) {
	o := newCallOptions(opts)
	req := &pb.StatusRequest{Local: o.localOnly, Partitions: o.includePartitionLags}
	reply, err := invokeCluster(ctx, c, newAdminCall("status", kindRead, opts, optLocalOnly, optPartitionLags),
		pb.ClusterClient.Status, req)
	if err != nil {
		return nil, err
	}
	s := &Status{
		Cluster: reply.Cluster, ClusterID: reply.ClusterId, Epoch: reply.Epoch, Partitions: int(reply.Partitions),
		Node: nodeIDFromBytes(reply.NodeId), Version: reply.Version, Time: time.UnixMilli(reply.ServerTimeMs),
		Nodes: mapSlice(reply.Nodes, nodeStatusFromProto), OpenTo: reply.OpenTo,
		Replication: replicationLagsFromProto(reply), PartitionHealth: partitionHealthFromProto(reply.PartitionHealth),
		SilentDatacenters: reply.SilentDatacenters,
		Links:             linkTroublesFromProto(reply), ExpiringTokens: expiringTokensFromProto(reply),
		ThrottledUsers: throttledUsersFromProto(reply), SelfHealing: selfHealingFromProto(reply.SelfHealing),
		BlockedRebalance: blockedRebalanceFromProto(reply.BlockedRebalance),
		LimitUsage:       limitUsageFromProto(reply.Nodes),
	}
	if o.includePartitionLags {
		s.Lags = mapSlice(reply.Lags, partitionLagFromProto)
	}
	return s, nil
}

func nodeStatusFromProto(n *pb.NodeStatus) NodeStatus {
	return NodeStatus{
		ID: nodeIDFromBytes(n.Id), Name: n.Name, Zone: n.Zone, Liveness: Liveness(n.Liveness),
		Ready: n.Ready, Reason: n.Reason,
		ClientAddr: n.ClientAddr, PeerAddr: n.PeerAddr, GossipAddr: n.GossipAddr, HTTPAddr: n.HttpAddr,
		Version:    n.Version,
		Partitions: int(n.Partitions), Share: n.Share, Member: n.Member, HintsWaiting: n.HintsWaiting,
		HintBytesWaiting: n.HintBytesWaiting,
		OldestHint:       durationFromMillis(n.OldestHintMs), Silent: durationFromMillis(n.SilentMs),
		Latency: time.Duration(n.LatencyUs) * time.Microsecond,
		Lag:     lagFromProto(n.Lag), Troubles: healthCountersFromProto(n.Troubles),
		MissingRanges: int(n.MissingRanges), Security: nodeSecurityFromProto(n.Security),
		RecentFailures: int(n.RecentFailures), Flapping: n.Flapping, StorageFailed: n.StorageFailed, Spare: n.Spare,
	}
}

func nodeSecurityFromProto(s *pb.NodeSecurity) *NodeSecurity {
	if s == nil {
		return nil
	}
	at := func(unixMs int64) time.Time {
		if unixMs == 0 {
			return time.Time{}
		}
		return time.UnixMilli(unixMs)
	}
	return &NodeSecurity{
		TLS: s.Tls, ClientTLS: s.ClientTls, Auth: s.Auth, Insecure: s.Insecure, OpenTo: s.OpenTo,
		TrustedCAs: s.TrustedCas, CertificateExpires: at(s.CertificateExpiresMs), CAExpires: at(s.CaExpiresMs),
		CertificateRenews: at(s.CertificateRenewsMs), DataKeyFingerprint: s.DataKeyFingerprint,
		OIDCAudience: s.OidcAudience, OIDCProblems: s.OidcProblems, SharedSettings: s.SharedSettings,
	}
}

func healthCountersFromProto(t *pb.NodeTroubles) *NodeTroubles {
	if t == nil {
		return nil
	}
	return &NodeTroubles{
		DataSetAside: t.DataSetAside, WantedCacheBytes: t.WantedCacheBytes, CorruptItems: t.CorruptItems, RepairOff: t.RepairOff,
		Shed: t.Shed, ShedAgo: durationFromMillis(t.ShedAgoMs), Stalls: t.Stalls, ForeignGossip: t.ForeignGossip,
		RejectedNodes: t.RejectedNodes, StuckLocks: t.StuckLocks, StuckRecords: t.StuckRecords, UDPBlocked: t.UdpBlocked,
		IndexBuilds: t.IndexBuilds, StreamLag: durationFromMillis(t.StreamLagMs), StreamLagTable: t.StreamLagTable,
		DuplicateNode: t.DuplicateNode, DuplicateAddr: t.DuplicateAddr, DuplicateOriginalAddr: t.DuplicateOriginalAddr,
		DuplicateAgo: durationFromMillis(t.DuplicateAgoMs), DiskForecast: diskForecastFromProto(t.DiskForecast),
		ForeignGossipAgo: durationFromMillis(t.ForeignGossipAgoMs), RejectedNodesAgo: durationFromMillis(t.RejectedNodesAgoMs),
	}
}

// Ring fetches the current ring.
//
// Supported options: [Timeout].
func (c *Client) Ring(ctx context.Context, opts ...CallOption) (*Ring, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("ring", kindRead, opts), pb.ClusterClient.Ring,
		&pb.RingRequest{WidePlacements: true})
	if err != nil {
		return nil, err
	}
	t, err := newTopology(reply, nil)
	if err != nil {
		return nil, &Error{Op: "ring", Code: codes.Internal, Message: "failed to decode the ring: " + err.Error()}
	}
	return &Ring{
		Number: reply.Number, Epoch: t.epoch, Time: time.UnixMilli(reply.ServerTimeMs), ClusterID: reply.ClusterId,
		Buckets: mapSlice(reply.Buckets, bucketFromProto), BucketDefaults: bucketDefaultsFromProto(reply.BucketDefaults),
		BucketLimits: mapSlice(reply.BucketLimits, bucketLimitFromProto),
		Nodes: mapSlice(reply.Nodes, func(n *pb.NodeAddress) RingNode {
			return RingNode{
				ID: nodeIDFromBytes(n.Id), Name: n.Name, Zone: n.Zone, ClientAddr: n.ClientAddr,
				Liveness: Liveness(n.Liveness),
			}
		}),
	}, nil
}

// Locate returns the ring position and preference list of a partition key.
//
// Supported options: [Timeout].
func (c *Client) Locate(ctx context.Context, bucket string, partition []byte, opts ...CallOption) (*Location, error) {
	reply, err := invokeCluster(ctx, c, newAdminCall("locate", kindRead, opts), pb.ClusterClient.Locate,
		&pb.LocateRequest{Bucket: bucket, PartitionKey: partition})
	if err != nil {
		return nil, err
	}
	return &Location{
		Token: reply.Token, Partition: int(reply.Partition), Epoch: reply.Epoch, N: int(reply.N),
		Preference: mapSlice(reply.Preference, func(p *pb.Placement) Placement {
			return Placement{
				ID: nodeIDFromBytes(p.Id), Name: p.Name, Zone: p.Zone, Liveness: Liveness(p.Liveness), Owner: p.Owner,
				Guardian: p.Guardian,
			}
		}),
	}, nil
}

// Hints returns the pending hints on all live nodes.
//
// Supported options: [Timeout] and [LocalOnly].
func (c *Client) Hints(ctx context.Context, opts ...CallOption) (*Hints, error) {
	req := &pb.HintsRequest{Local: newCallOptions(opts).localOnly}
	reply, err := invokeCluster(ctx, c, newAdminCall("hints", kindRead, opts, optLocalOnly),
		pb.ClusterClient.Hints, req)
	if err != nil {
		return nil, err
	}
	return &Hints{Missing: reply.Missing, Hints: mapSlice(reply.Hints, func(s *pb.HintStatus) HintStatus {
		return HintStatus{
			Holder: s.Holder, Target: s.Target, HolderID: nodeIDFromBytes(s.HolderId),
			TargetID: nodeIDFromBytes(s.TargetId),
			Items:    s.Items, Bytes: s.Bytes, Oldest: durationFromMillis(s.OldestMs),
		}
	})}, nil
}

// CompareScope selects the data for an anti-entropy exchange; see [Client.Compare].
type CompareScope struct {
	// Partitions lists the partitions to compare. If it is empty, all partitions that both nodes
	// own are compared.
	Partitions []int
	// Bucket is the ID of the bucket to compare, or 0 for all buckets.
	Bucket uint64
	// Look requests a dry run, which reports differences without repairing them.
	Look bool
}

// Comparison is the result of an anti-entropy exchange between two nodes. Repairs are counted per
// replica, so an item repaired on both nodes counts twice.
type Comparison struct {
	// Partitions is the number of partitions compared, and PartitionsDiffered is the number whose
	// Merkle hashes differed. Items is the number of items compared in the differing partitions.
	Partitions, PartitionsDiffered, Items uint64
	// Fetched is the number of replicas repaired on the first node passed to [Client.Compare], and
	// Pushed is the number repaired on the second. Refused is the number of repairs that either
	// node rejected.
	Fetched, Pushed, Refused uint64
	// Bytes is the total size of the items transferred.
	Bytes uint64
	// Unlike is the number of items that differ. It is set only in a dry run ([CompareScope.Look]).
	Unlike uint64
	// Keys identifies the first 100 items that differ. It is set only in a dry run.
	Keys []ComparedKey
}

// ComparedKey identifies an item that differs between two nodes.
type ComparedKey struct {
	// Bucket is the name of the item's bucket, or its hexadecimal ID if the name is unknown.
	Bucket string
	// Key is the item's key.
	Key Key
}

// Compare runs an anti-entropy exchange between two nodes, which compare the data that both own and
// repair any differences. Nodes also run these exchanges periodically in the background. Compare is
// safe to repeat, and succeeds without doing anything if the nodes have no partitions in common.
//
// Supported options: [Timeout]. An exchange can be slow, so allow enough time.
func (c *Client) Compare(
	ctx context.Context, node, with NodeID, scope CompareScope, opts ...CallOption,
) (*Comparison, error) {
	// Mark the call as non-idempotent so that a slow attempt is not retried. Comparing a lot of
	// data takes long, and another node would have to start over.
	op := newAdminCall("compare", kindNonIdempotent, opts)
	op.dryRun = scope.Look
	reply, err := invokeCluster(ctx, c, op, pb.ClusterClient.Compare, &pb.CompareRequest{
		NodeId: node[:], WithId: with[:], Look: scope.Look, BucketId: scope.Bucket,
		Partitions: partitionsProto(scope.Partitions),
	})
	if err != nil {
		return nil, err
	}
	names := c.discovery.topology.Load().bucketNames()
	return &Comparison{
		Partitions: reply.Partitions, PartitionsDiffered: reply.PartitionsDiffered, Items: reply.Items,
		Fetched: reply.Fetched,
		Pushed:  reply.Pushed, Refused: reply.Refused, Bytes: reply.Bytes, Unlike: reply.Unlike,
		Keys: mapSlice(reply.Keys, func(item *pb.ItemAddress) ComparedKey {
			name, ok := names[item.BucketId]
			if !ok {
				name = strconv.FormatUint(item.BucketId, 16)
			}
			return ComparedKey{Bucket: name, Key: Key{Partition: item.PartitionKey, Sort: item.SortKey}}
		}),
	}, nil
}

func partitionsProto(partitions []int) []uint32 {
	return mapSlice(partitions, func(p int) uint32 { return uint32(p) })
}

// newAdminCall describes an administrative call, which tries the addresses passed to Open first. It
// supports Timeout and the options in extra.
func newAdminCall(op string, kind retrySafety, opts []CallOption, extra ...optionSet) callSpec {
	o := adminOptions(extra).parse(opts)
	return callSpec{opName: op, retrySafety: kind, timeout: o.timeout, optionErr: o.optionErr,
		target: routeTarget{seedsFirst: true}}
}

// invokeCluster calls a method of the Cluster service.
func invokeCluster[Request, Reply any](ctx context.Context, c *Client, op callSpec,
	method func(pb.ClusterClient, context.Context, Request, ...grpc.CallOption) (Reply, error), request Request,
) (Reply, error) {
	return invoke(ctx, c, op, func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (Reply, error) {
		return method(e.cluster, ctx, request, opts...)
	})
}

// mapSlice returns the results of applying convert to each element of list.
func mapSlice[From, To any](list []From, convert func(From) To) []To {
	out := make([]To, len(list))
	for i, from := range list {
		out[i] = convert(from)
	}
	return out
}

// nodeIDFromBytes decodes a node ID. It returns the zero ID for an invalid length, which no server sends.
func nodeIDFromBytes(b []byte) NodeID {
	if len(b) != len(NodeID{}) {
		return NodeID{}
	}
	return NodeID(b)
}

func durationFromMillis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
