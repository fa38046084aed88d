package kv

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/indexing"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Indexes serves the Indexes service. The embedded manager handles all calls except for queries.
type Indexes struct {
	pb.UnsafeIndexesServer
	*indexing.Manager
	kv *Service
	// recentItemBytes holds the size of the largest item that the latest query of an index has read. It is
	// indexed by a hash of the index. A collision only changes the size of a query's first batch.
	recentItemBytes [64]atomic.Int64
}

var _ pb.IndexesServer = (*Indexes)(nil)

// NewIndexes returns the Indexes service.
func NewIndexes(s *Service, m *indexing.Manager) *Indexes { return &Indexes{Manager: m, kv: s} }

// WithIndexPartitionKey declares that every match of an in-process index query has the given partition
// key. The query then asks only that key's owners.
func WithIndexPartitionKey(ctx context.Context, partitionKey []byte) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.IndexPartitionKey = string(partitionKey) })
}

// WithDegradedIndexReads lets an in-process index query take the entries of a partition without a quorum
// from one complete replica. The query can then miss items, but still reads each candidate from a quorum.
func WithDegradedIndexReads(ctx context.Context) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.DegradedIndexReads = true })
}

// QueryIndex looks up matching keys in the owners' local indexes. Index entries may be stale, so it
// then reads each item and returns only the items that still match.
func (s *Indexes) QueryIndex(ctx context.Context, req *pb.QueryIndexRequest) (*pb.QueryIndexResponse, error) {
	q := &indexQuery{Indexes: s}
	if err := q.resolveIndex(ctx, req); err != nil {
		return nil, err
	}
	resp, err := q.run(ctx, req)
	if !isIndexBuilding(err) {
		return resp, err
	}
	// Owners also report a dropped index as still building. This node may have missed the drop, so
	// refresh the metadata and look up the index again. Without a majority, "building" is still no
	// claim that anything is absent.
	_ = s.kv.buckets.RefreshMetadata(ctx)
	latest := &indexQuery{Indexes: s}
	if err := latest.resolveIndex(ctx, req); err != nil {
		return nil, err
	}
	if latest.bucket.ID != q.bucket.ID || latest.index.ID != q.index.ID {
		resp, err = latest.run(ctx, req)
	}
	return resp, latest.convertError(err)
}

// indexQuery is the state of one QueryIndex call.
type indexQuery struct {
	*Indexes
	bucket *metadata.Bucket
	index  *metadata.Index
	// queryRange holds the index entries of all pages, and entryRange those that remain to be read.
	queryRange, entryRange index.Range
	// fingerprint is a hash of the query's parameters, used to reject page tokens of other queries.
	fingerprint []byte
	// limit is the maximum number of items in the page. readLevel is the read consistency level.
	limit, readLevel int
	readOptions      *pb.ReadOptions
	keysOnly         bool

	items           []*pb.Item // matching items for the response
	responseBytes   int        // encoded size of items
	targetBytes     int        // the responseBytes at which the query stops reading
	maxItemBytes    int        // size of the largest item read so far, matching or not
	batchSize       int        // maximum number of items to read in the next batch
	numStaleEntries int        // number of index entries whose item no longer matched
	numRepeats      int        // number of index entries whose item belongs at an earlier entry
	isCostly        bool       // the reads exceed the response by more than maxUnreturnedBytes
	isDegraded      bool       // see coordinator.IndexPage.Degraded
	// returned holds hashes of the keys of items that this or an earlier page has returned, so that their
	// other array elements cost no read. It is empty unless the index has a wildcard.
	returned map[[sha256.Size]byte]bool
}

// run executes the query and returns one page. resolveIndex must have been called.
func (q *indexQuery) run(ctx context.Context, req *pb.QueryIndexRequest) (*pb.QueryIndexResponse, error) {
	if err := q.parseOptions(req); err != nil {
		return nil, err
	}
	if err := q.parseRange(req); err != nil {
		return nil, err
	}
	token, err := q.fillPage(ctx)
	if err != nil {
		return nil, err
	}
	if q.isDegraded {
		q.RecordDegradedQuery()
	}
	return &pb.QueryIndexResponse{Items: q.items, NextPageToken: token}, nil
}

// resolveIndex sets q.bucket and q.index. An unknown index may have just been created, so
// resolveIndex refreshes the metadata from a majority of nodes before it returns an error.
func (q *indexQuery) resolveIndex(ctx context.Context, req *pb.QueryIndexRequest) (err error) {
	var refreshErr error
	for refreshed := false; ; refreshed = true {
		if q.bucket, err = q.kv.buckets.Bucket(ctx, req.GetBucket()); err != nil {
			return err
		}
		for _, ix := range []*metadata.Index{q.bucket.ExpiryIndex, q.bucket.StreamIndex} {
			if ix != nil && ix.Name == req.GetIndex() {
				q.index = ix
				return nil
			}
		}
		if q.index, err = q.bucket.Index(req.GetIndex()); err == nil {
			return nil
		}
		if refreshErr != nil {
			return refreshErr
		}
		if refreshed {
			return rpcerr.FromBucketError(err)
		}
		refreshErr = q.kv.buckets.RefreshMetadata(ctx)
	}
}

// parseOptions sets the query's consistency level, read options and item limit from req.
func (q *indexQuery) parseOptions(req *pb.QueryIndexRequest) error {
	o := req.GetOptions()
	if o.GetExplain() || o.GetMode() == pb.QuorumMode_QUORUM_MODE_SLOPPY {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "an index query supports neither a sloppy quorum nor explain")
	}
	read, err := q.kv.newRangeRead(q.bucket, o)
	if err != nil {
		return err
	}
	q.readLevel = read.R
	q.keysOnly = req.GetKeysOnly()
	q.readOptions = &pb.ReadOptions{R: o.GetR(), Datacenter: o.GetDatacenter(), Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
	q.limit, err = queryLimit(&pb.QueryRequest{Limit: req.GetLimit()})
	return err
}

// parseRange sets the range of index entries to read, from the condition and page token in req.
func (q *indexQuery) parseRange(req *pb.QueryIndexRequest) error {
	r, err := q.index.Definition.Range(index.Condition{
		Equal: req.GetEqual(), From: indexBound(req.GetFrom()), To: indexBound(req.GetTo()), Prefix: req.GetPrefix(),
	})
	if err != nil {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "index %q: %v", q.index.Name, err)
	}
	r.Reverse = req.GetReverse()
	q.queryRange = r
	q.entryRange, q.fingerprint = r, indexFingerprint(q.bucket.ID, q.index.ID, r)
	if len(req.GetPageToken()) == 0 {
		return nil
	}
	last, err := decodePageToken(q.fingerprint, req.GetPageToken())
	if err != nil || !r.Contains(last) {
		return errInvalidPageToken
	}
	q.entryRange = r.After(last)
	return nil
}

func indexBound(b *pb.IndexBound) *index.Bound {
	if b == nil {
		return nil
	}
	return &index.Bound{Value: b.GetValue(), Exclusive: b.GetExclusive()}
}

// isIndexBuilding reports whether err is a quorum failure in which some owner was still building
// the index.
func isIndexBuilding(err error) bool {
	failed, ok := errors.AsType[*coordinator.QuorumError](err)
	return ok && slices.ContainsFunc(failed.Causes, func(c coordinator.NodeFailure) bool {
		return rpcerr.From(c.Err).Reason == pb.Reason_REASON_INDEX_BUILDING
	})
}

// convertError reports a quorum failure due to an unfinished build as INDEX_BUILDING.
func (q *indexQuery) convertError(err error) error {
	if !isIndexBuilding(err) {
		return err
	}
	return &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_INDEX_BUILDING, Message: fmt.Sprintf(
		"index %q of bucket %q is still being built (starling index list shows the progress)", q.index.Name, q.bucket.Name)}
}
