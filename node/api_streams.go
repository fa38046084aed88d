package node

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/node/telemetry"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// IsFirstLiveOwner reports whether this node is the first live node in a key's preference list, within the
// key's home datacenter if it has one. For an unknown bucket, it reports whether this node is the first
// live member.
func (b *APIBackend) IsFirstLiveOwner(bucketName string, partitionKey []byte) bool {
	first, ok := b.firstLiveOwner(bucketName, partitionKey)
	return ok && first == b.node.id
}

func (b *APIBackend) firstLiveOwner(bucketName string, partitionKey []byte) (_ ring.NodeID, ok bool) {
	view := b.node.view
	snapshot := view.Snapshot()
	bucket, ok := snapshot.Bucket(bucketName)
	if !ok {
		return view.FirstLiveMember()
	}
	partition := snapshot.Epoch.PartitionOf(ring.TokenOf(bucket.ID, partitionKey))
	owners := snapshot.Epoch.ActiveOwners(partition, bucket.ReplicationGroup)
	if home := b.homeOwners(snapshot.Epoch, owners); home != nil {
		return home[0], true
	}
	// The preference list begins with the owners. Computing the rest of it walks the whole ring.
	if first, ok := b.firstLive(owners); ok {
		return first, true
	}
	return b.firstLive(snapshot.Epoch.Preference(partition, bucket.ReplicationGroup))
}

func (b *APIBackend) firstLive(nodes []ring.NodeID) (_ ring.NodeID, ok bool) {
	for _, id := range nodes {
		if id == b.node.id || b.node.view.FullyHealthy(id) {
			return id, true
		}
	}
	return ring.NodeID{}, false
}

// homeOwners returns a majority of owners that are live and in one datacenter, or nil if there is none.
func (b *APIBackend) homeOwners(epoch *ring.Epoch, owners []ring.NodeID) []ring.NodeID {
	live := map[string][]ring.NodeID{}
	for _, id := range owners {
		if id != b.node.id && !b.node.view.FullyHealthy(id) {
			continue
		}
		datacenter, _ := epoch.DatacenterOf(id)
		live[datacenter] = append(live[datacenter], id)
		if len(live[datacenter]) > len(owners)/2 {
			return live[datacenter]
		}
	}
	return nil
}

// StreamPublishers is the part of an API handler that publishes DynamoDB streams.
type StreamPublishers interface {
	// WakePublisher serves another node's request. It must not block.
	WakePublisher(*peerpb.WakePublisher) *peerpb.WakePublisherReply
	// DrainStream publishes the last changes of a table that a native request is about to drop. The caller
	// must have checked the permission to drop it.
	DrainStream(ctx context.Context, table string) error
}

// SetStreamPublishers makes p serve the node's WakePublisher requests, and drain the streams of dropped tables.
func (b *APIBackend) SetStreamPublishers(p StreamPublishers) { b.node.publishers.Store(&p) }

func (n *Node) serveWakePublisher(
	_ context.Context, _ ring.NodeID, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	reply := new(peerpb.WakePublisherReply)
	if p := n.publishers.Load(); p != nil {
		reply = (*p).WakePublisher(req.GetWakePublisher())
	}
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_WakePublisher{WakePublisher: reply}}, nil
}

// drainStream calls StreamPublishers.DrainStream if the bucket is a table with a stream.
func (n *Node) drainStream(ctx context.Context, bucket string) error {
	b, ok := n.view.Snapshot().Bucket(bucket)
	if p := n.publishers.Load(); ok && b.HasStream && p != nil {
		return (*p).DrainStream(ctx, bucket)
	}
	return nil
}

// wakeTimeout bounds a WakePublisher request within a datacenter.
const wakeTimeout = time.Second

// WakeFirstLiveOwner sends req to the node for which IsFirstLiveOwner is true, as this node sees it. It
// returns nil if that is this node, or if it gets no reply.
func (b *APIBackend) WakeFirstLiveOwner(
	ctx context.Context, bucketName string, partitionKey []byte, req *peerpb.WakePublisher,
) *peerpb.WakePublisherReply {
	first, ok := b.firstLiveOwner(bucketName, partitionKey)
	if !ok || first == b.node.id {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, wakeTimeout+b.node.view.NodeAllowance(first))
	defer cancel()
	reply, _ := b.node.peers.Call(ctx, first,
		&peerpb.PeerRequest{Body: &peerpb.PeerRequest_WakePublisher{WakePublisher: req}})
	return reply.GetWakePublisher()
}

// HasStreamEntries reports whether this node's copy of bucket.StreamIndex has an entry within r. It reads
// nothing if the whole index is empty.
func (b *APIBackend) HasStreamEntries(ctx context.Context, bucket *metadata.Bucket, r index.Range) bool {
	indexes, id := b.node.store.Indexes(), storage.IndexID{Bucket: bucket.ID, Index: bucket.StreamIndex.ID}
	if counts, ok := indexes.Counts(id); ok && counts[index.Indexed] == 0 {
		return false
	}
	entries, _, _ := indexes.Entries(ctx, id, r, 1) // the other replicas make up for an error
	return len(entries) > 0
}

// MembersWithoutStream returns the names of the members that have not confirmed that they have built
// bucket.StreamIndex, and that the bucket has the given schema.
func (b *APIBackend) MembersWithoutStream(ctx context.Context, bucket *metadata.Bucket, schema string) []string {
	return b.node.indexes.MembersWithout(ctx, bucket.ID, bucket.StreamIndex.ID, schema)
}

// StreamCandidates returns up to limit entries of bucket.StreamIndex, merged from a majority of the owners
// of every partition. It checks no permission.
func (b *APIBackend) StreamCandidates(
	ctx context.Context, bucket *metadata.Bucket, r index.Range, limit int,
) (coordinator.IndexPage, error) {
	ctx, cancel := context.WithTimeout(ctx, b.Config.RequestTimeout+b.node.view.RemoteAllowance())
	defer cancel()
	return b.node.coordinator.IndexCandidates(ctx, coordinator.IndexRequest{
		Bucket: bucket.ID, Group: bucket.ReplicationGroup, Index: bucket.StreamIndex.ID,
		Range: r, Limit: limit, Linearizable: true,
	}, ring.Majority)
}

// HasDistantMembers reports whether some requests get extra time to reach another datacenter.
func (b *APIBackend) HasDistantMembers() bool { return b.node.view.RemoteAllowance() > 0 }

// NewTimestamp issues a timestamp of the node's hybrid logical clock that is later than after, and than the
// clock of each peer at its latest message.
func (b *APIBackend) NewTimestamp(ctx context.Context, after causal.HLC) (causal.HLC, error) {
	return b.node.clockGuard.NowAfterContext(ctx, after)
}

// LatestTimestamp reads the node's hybrid logical clock.
func (b *APIBackend) LatestTimestamp() causal.HLC { return b.node.clockGuard.Peek() }

// CheckStreamRead returns an error unless the caller may read all items of a table, which may have been
// deleted. tableID is the ID of its bucket.
func (b *APIBackend) CheckStreamRead(ctx context.Context, table string, tableID uint64) error {
	return b.CheckRequest(ctx, auth.StreamReadMethod, auth.StreamReadRequest{Table: table, TableID: tableID})
}

// streamLag is the largest publication lag among the DynamoDB stream shards that a node publishes.
type streamLag struct {
	table string
	lag   time.Duration
}

// SetStreamLag sets the publication lag in the node's metrics and status.
func (b *APIBackend) SetStreamLag(table string, lag time.Duration) {
	b.node.streamLag.Store(&streamLag{table, lag})
}

func (n *Node) largestStreamLag() (table string, lag time.Duration) {
	if l := n.streamLag.Load(); l != nil {
		return l.table, l.lag
	}
	return "", 0
}

func (n *Node) streamStats() telemetry.Streams {
	_, lag := n.largestStreamLag()
	return telemetry.Streams{Lag: lag}
}
