// Package indexing manages secondary indexes. [Manager] serves the requests that create, list and drop
// them, and keeps the node's local indexes in step with the cluster metadata. Package kv serves queries.
package indexing

import (
	"bytes"
	"context"
	"crypto/sha256"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Options holds the dependencies of a Manager.
type Options struct {
	Store    *storage.IndexStore
	Metadata *metadata.Manager
	View     *cluster.View
	Buckets  *cluster.BucketResolver
	Peers    *peers.Peers
	Tasks    *task.Registry
	Log      *slog.Logger
}

// Manager manages the indexes of one node. It is safe for concurrent use.
type Manager struct {
	opts    Options
	reports reportCache
	// numCandidates counts the items that queries have read because an index entry pointed to them.
	// numStaleCandidates counts those that no longer matched the entry.
	numCandidates, numStaleCandidates atomic.Uint64
	numDegradedQueries                atomic.Uint64
}

// New returns a Manager, which builds no index until Run is called.
func New(o Options) *Manager {
	return &Manager{opts: o, reports: reportCache{byBucket: map[uint64]reports{}}}
}

// CreateIndex adds an index to the cluster metadata.
func (m *Manager) CreateIndex(ctx context.Context, req *pb.CreateIndexRequest) (*pb.CreateIndexResponse, error) {
	b, err := m.opts.Buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return nil, err
	}
	created, err := m.opts.Metadata.Catalog().CreateIndex(ctx, b.Name, req.GetIndex(), req.GetFields())
	if err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	if !created {
		admission.MarkUnchanged(ctx)
	}
	return &pb.CreateIndexResponse{Created: created}, nil
}

// DropIndex removes an index from the cluster metadata.
func (m *Manager) DropIndex(ctx context.Context, req *pb.DropIndexRequest) (*pb.DropIndexResponse, error) {
	b, err := m.opts.Buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return nil, err
	}
	if err := m.opts.Metadata.Catalog().DropIndex(ctx, b.Name, req.GetIndex()); err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	return &pb.DropIndexResponse{}, nil
}

// ListIndexes returns a bucket's indexes with the build progress of the nodes. If a node does not
// respond and is not known to be down, its last reply counts. Without one, it is listed as still
// building, because queries may depend on that node.
func (m *Manager) ListIndexes(ctx context.Context, req *pb.ListIndexesRequest) (*pb.ListIndexesResponse, error) {
	// An index may have just been created or dropped on another node.
	if err := m.opts.Buckets.RefreshMetadata(ctx); err != nil {
		return nil, err
	}
	b, err := m.opts.Buckets.Bucket(ctx, req.GetBucket())
	resp := &pb.ListIndexesResponse{MaxVersion: uint32(index.Extended)}
	if err != nil || len(b.Indexes) == 0 {
		return resp, err
	}
	for _, ix := range b.ProtoWithoutSchema().GetIndexes() {
		resp.Indexes = append(resp.Indexes, &pb.IndexStatus{Index: ix, Progress: 1, Legacy: b.IsLegacyIndex(ix)})
	}
	mayServe := func(node ring.NodeID) bool { return m.opts.View.Health(node) != coordinator.Down }
	earlier := m.reports.get(b.ID)
	fresh, missing := m.poll(ctx, b.ID, func(node ring.NodeID) bool {
		isUnfinished := func(ix *metadata.Index) bool { return earlier[node].GetProgress()[ix.ID] < 1 }
		return mayServe(node) && slices.ContainsFunc(b.Indexes, isUnfinished)
	})
	resp.Missing = missing
	latest, shares := m.reports.get(b.ID), ownedShares(m.opts.View.Snapshot().Epoch, b)
	for _, s := range resp.Indexes {
		for node, reply := range latest {
			if progress := reply.GetProgress()[s.Index.GetId()]; progress < 1 && (fresh[node] != nil || mayServe(node)) {
				s.Building, s.Progress = append(s.Building, m.opts.View.Name(node)), min(s.Progress, progress)
			}
		}
		slices.Sort(s.Building)
		s.Counts = estimateCounts(s.Index.GetId(), fresh, shares)
	}
	return resp, nil
}

// MembersWithout returns the names of the members that have not confirmed that they have built an index of a
// table with a stream, and that the table has the given schema.
func (m *Manager) MembersWithout(ctx context.Context, bucket, indexID uint64, schema string) (names []string) {
	hash := sha256.Sum256([]byte(schema))
	isUnconfirmed := func(node ring.NodeID) bool {
		reply := m.reports.get(bucket)[node]
		return reply.GetProgress()[indexID] < 1 || !bytes.Equal(reply.GetSchemaHash(), hash[:])
	}
	m.poll(ctx, bucket, isUnconfirmed)
	for _, member := range m.opts.View.Snapshot().Members() {
		if isUnconfirmed(member.ID) {
			names = append(names, m.opts.View.Name(member.ID))
		}
	}
	return names
}

// ServeProgress answers a peer's ReadIndexProgress request.
func (m *Manager) ServeProgress(_ context.Context, _ ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	return m.localProgress(req.GetIndexProgress().GetBucketId()), nil
}

func (m *Manager) localProgress(bucket uint64) *peerpb.PeerReply {
	reply := &peerpb.ReadIndexProgressReply{Progress: map[uint64]float64{}, Counts: map[uint64]*pb.IndexCounts{}}
	if b, ok := m.opts.View.Snapshot().BucketByID(bucket); ok && b.HasStream {
		hash := sha256.Sum256([]byte(b.Schema))
		reply.SchemaHash = hash[:]
	}
	for id, progress := range m.opts.Store.Progress() {
		if id.Bucket != bucket {
			continue
		}
		reply.Progress[id.Index] = progress
		if counts, ok := m.opts.Store.Counts(id); ok {
			reply.Counts[id.Index] = countsToProto(counts)
		}
	}
	return &peerpb.PeerReply{Body: &peerpb.PeerReply_IndexProgress{IndexProgress: reply}}
}

// RecordQueryCandidate counts an item that a query has read because an index entry pointed to it.
// matched is false if the entry was stale: the item did not have the indexed value.
func (m *Manager) RecordQueryCandidate(matched bool) {
	m.numCandidates.Add(1)
	if !matched {
		m.numStaleCandidates.Add(1)
	}
}

// RecordDegradedQuery counts a page of results for which some partition had no quorum.
func (m *Manager) RecordDegradedQuery() { m.numDegradedQueries.Add(1) }

// Stats returns the index metrics.
func (m *Manager) Stats() telemetry.Indexes {
	return telemetry.Indexes{
		Building: int64(m.opts.Store.NumBuilding()), Repaired: m.opts.Store.NumRepaired(),
		Candidates: m.numCandidates.Load(), StaleCandidates: m.numStaleCandidates.Load(),
		DegradedQueries: m.numDegradedQueries.Load(),
	}
}
