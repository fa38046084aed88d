// Package transfer implements range streaming: it copies data to new owners during a rebalance and
// determines which data former owners may drop.
//
// A layout assigns partitions to owners, and a rebalance moves from the current layout to the next
// one. Each owner in the next layout reads a moving partition from enough current owners (its
// sources) to see every acknowledged write. Its replica is then complete, and it stores a
// completion marker to record that. Package ring implements the rules, which
// docs/internals/topology.md explains.
//
// Plan computes the ranges that a node must stream. Streamer fetches them page by page and resumes
// from checkpoints, and PageServer serves the pages. CompletionTracker collects the progress of
// other nodes. LeftoverRanges and DroppableRanges select the ranges to delete. Mover combines these
// for one node, and handles the peer requests of a rebalance.
package transfer

import (
	"context"
	"log/slog"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Store is the subset of *storage.Store that range streaming uses.
type Store interface {
	// StartMerge merges states into the stored items. The returned Commit waits for durability.
	StartMerge(ctx context.Context, merges []storage.MergeRequest) ([]error, storage.Commit)
	// StartBulkMerge is a cheaper StartMerge for many sorted items. It may block other writes.
	StartBulkMerge(ctx context.Context, merges []storage.MergeRequest) ([]error, storage.Commit)
	// VisitRange scans a key range of one bucket. exhausted is true if the scan reached the range's end.
	VisitRange(ctx context.Context, r storage.RangeRequest, visit storage.ItemVisitor) (exhausted bool, err error)
	Buckets() ([]uint64, error)
	// WatermarksFor returns the low watermark and tombstone GC threshold of the local replica that
	// holds the given ring token in a replication group.
	WatermarksFor(group int, token uint64) storage.Watermarks
	MerkleTrees() *storage.MerkleTrees
	Disk() storage.Disk
	// TransferLog returns the stored streaming checkpoints and records of fully streamed ranges.
	TransferLog() *storage.TransferLog
}

// WatermarkUpdate is the new low watermark of a fully streamed range: the time up to which the
// local replica now has every write.
type WatermarkUpdate struct {
	Task
	LowWatermark causal.HLC
	// Settled is the time up to which the ballots of a fully read source were settled, or zero.
	Settled causal.HLC
}

// Fetcher requests items from sources: the current owners from which a range is streamed.
type Fetcher interface {
	// FetchPage requests one page from a source, for a task planned at the given epoch. It returns
	// promptly once ctx is done, and fails if the source stops making progress.
	FetchPage(ctx context.Context, source ring.NodeID, epoch uint64,
		m *peerpb.PullRange) (*peerpb.PullRangeReply, error)
}

// Members describes the other nodes.
type Members interface {
	// Name returns a node's display name for messages.
	Name(ring.NodeID) string
	// FullyHealthy reports whether a node is alive, ready and not suspected of having failed.
	FullyHealthy(ring.NodeID) bool
	// IsDistant reports whether the round trip to a node is long enough to limit throughput.
	IsDistant(ring.NodeID) bool
}

// Catalog describes the buckets that this node knows.
type Catalog interface {
	// BucketsInGroup returns the IDs of a replication group's buckets in ascending order.
	BucketsInGroup(group int) []uint64
	// IsKnownBucket reports whether this node knows a bucket, either as live or as dropped.
	IsKnownBucket(bucket uint64) bool
	// Policy returns a bucket's conflict policy. keep is false if the bucket was dropped. It
	// returns ErrUnknownBucket if this node has not learned of the bucket yet.
	Policy(bucket uint64, group int) (p causal.Policy, keep bool, err error)
}

// Watermarks updates the watermarks of the replicas that are being streamed.
type Watermarks interface {
	// HandleSourceGCThreshold is called when the node being streamed from may have purged
	// tombstones that this replica has not seen: its tombstone GC threshold exceeds both the local
	// threshold and the local low watermark. The method must durably record the threshold before
	// returning.
	//
	// That is normal for a new replica (ReplicaIncoming). A replica that should have all data
	// (ReplicaComplete) must have lost some, because tombstones are purged only after every owner
	// has seen them. That replica must be rebuilt.
	HandleSourceGCThreshold(ctx context.Context, task Task, gcThreshold causal.HLC) error
	// AdvanceStreamedWatermarks durably raises the low watermarks of new replicas that have
	// finished streaming.
	AdvanceStreamedWatermarks(ctx context.Context, updates []WatermarkUpdate) error
}

// Options configures a Streamer.
type Options struct {
	Store      Store
	Fetcher    Fetcher
	Members    Members
	Catalog    Catalog
	Watermarks Watermarks
	// Clock is advanced to the highest timestamp in each page. If the clock rejects that timestamp,
	// the page is rejected too.
	Clock *causal.Clock
	// Budget limits the streaming rate and reports whether there is client traffic to protect.
	Budget *budget.Budget
	Logger *slog.Logger
}

const (
	// maxConcurrentReads is the number of ranges read in parallel, each from one source.
	maxConcurrentReads = 9
	// pageTimeout is how long a source may take to read one page. Sending the page may take any time.
	pageTimeout = 15 * time.Second
	// The backoff after a failure starts at minBackoff and doubles up to maxBackoff.
	minBackoff, maxBackoff = time.Second, time.Minute
)
