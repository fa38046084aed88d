package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// PutBatch and GetBatch handle only the common case: the ring is stable, this node owns the item,
// all its owners are up, and every replica that is asked succeeds. They leave all other items to
// Put and Get, so fallbacks, replanning, read repair and error reporting are implemented once.

// maxBatchWait is the longest that a batch waits for a replica to answer. After that, the caller
// retries the affected items with Put or Get, which can use other nodes.
const maxBatchWait = 500 * time.Millisecond

// BatchReplicas gives the coordinator access to many items of a replica at once. The asynchronous
// methods follow the callback contract of Replicas.Write.
type BatchReplicas interface {
	// SupportsBatches reports whether all members serve WriteBatch and ReadDigests.
	SupportsBatches() bool
	// CreateVersions writes new versions to the local replica, and returns before they are durable.
	// After an error, nothing was written, unless LocalReplica.IsDiskFailure is true.
	CreateVersions(context.Context, BatchScope, []BatchWrite) (CreatedBatch, error)
	// WriteBatch merges states into another owner's replica. Unless the request fails as a whole,
	// done receives one outcome per state.
	WriteBatch(
		ctx context.Context, to ring.NodeID, scope BatchScope, states []*BatchState, done func([]WriteOutcome, error),
	)
	// ReadLocalBatch reads the durable states of items from the local replica. It skips large items.
	ReadLocalBatch(context.Context, BatchScope, []causal.ItemKey) []BatchRead
	// ReadDigests reads the digests of items from another owner's replica. Unless the request fails
	// as a whole, done receives one entry per item.
	ReadDigests(
		ctx context.Context, from ring.NodeID, scope BatchScope, items []causal.ItemKey, done func([]BatchRead, error),
	)
}

// BatchScope holds the settings that all items of a batch share.
type BatchScope struct {
	Bucket uint64        // bucket ID
	Group  int           // the bucket's replication group at Epoch
	Epoch  uint64        // ring epoch with which the request was routed
	Policy causal.Policy // how concurrent versions are resolved
	// Sync requires replicas to fsync the writes before acknowledging them.
	Sync bool
}

// BatchWrite is one put or delete in a batch.
type BatchWrite struct {
	Item  causal.ItemKey
	Write causal.Write
}

// CreatedBatch is the result of BatchReplicas.CreateVersions.
type CreatedBatch struct {
	// States has one entry per write.
	States []BatchState
	// NotifyWhenDurable calls done once the local writes are as durable as BatchScope.Sync
	// requires. done receives one outcome for each state that was written.
	NotifyWhenDurable func(done func([]WriteOutcome, error))
}

// BatchState is an item's state after a write in a batch.
type BatchState struct {
	// Written is false if the write was skipped and had no effect. The other fields are then unset.
	Written bool
	Item    causal.ItemKey
	State   causal.State
	Version causal.Version // the new version
	Encoded []byte         // encoding of State, set by the first WriteBatch that sends it

	Predecessor []byte // identifies the overwritten state; see CreatedVersion.Predecessor
}

// WriteOutcome is a replica's answer for one write in a batch. Its values equal those of the
// protobuf enum of the same name.
type WriteOutcome uint8

const (
	// WriteFailed means that the replica's answer does not count toward the quorum.
	WriteFailed WriteOutcome = iota
	// WriteStored means that the replica holds the state with the requested durability.
	WriteStored
	// WriteOnlyVersion means the same as WriteStored, and also that the new version is the item's
	// only version on the replica. Only a replica that counts toward read quorums gives this
	// answer.
	WriteOnlyVersion
)

// BatchRead is a replica's answer for one read in a batch.
type BatchRead struct {
	// OK is false if the read failed or was skipped, or if the replica may be missing the item.
	OK     bool
	Digest causal.Digest
	State  causal.State // set only by ReadLocalBatch
}

// batchPlacer finds the placement (the owners and fallbacks) of each item in a batch, at one ring
// epoch. Items with the same owners and fallbacks share one placement.
type batchPlacer struct {
	c           *Coordinator
	epoch       *ring.Epoch
	scope       BatchScope   // bucket and settings that all items share
	placements  []*placement // the distinct placements found so far
	byPartition map[int]int  // maps a ring partition to an index in placements
}

// newBatchPlacer returns nil if batches cannot be used at present. It fills in the epoch of scope
// and resolves its replication group.
func (c *Coordinator) newBatchPlacer(scope BatchScope) *batchPlacer {
	epoch := c.cluster.Epoch()
	if epoch.Joint() || scope.Policy == causal.Linear || !c.batches.SupportsBatches() {
		return nil
	}
	scope.Epoch, scope.Group = epoch.Number, epoch.Column(scope.Bucket, scope.Group)
	return &batchPlacer{c: c, epoch: epoch, scope: scope, byPartition: make(map[int]int)}
}

// place finds the owners and fallbacks of a ring token, and returns the index of their entry in
// p.placements. It adds the entry if necessary.
func (p *batchPlacer) place(token ring.Token) int {
	partition := p.epoch.PartitionOf(token)
	i, ok := p.byPartition[partition]
	if ok {
		return i
	}
	nodes := p.epoch.Guardians(partition, p.scope.Group)
	i = slices.IndexFunc(p.placements, func(pl *placement) bool { return slices.Equal(pl.nodes, nodes) })
	if i < 0 {
		i = len(p.placements)
		p.placements = append(p.placements, p.c.tokenPlacement(p.scope.Bucket, token, p.scope.Group, nil))
	}
	p.byPartition[partition] = i
	return i
}

// canBatch reports whether a batch may handle the items with placement pl: the ring is unchanged,
// this node owns the items, and all their owners are up.
func (p *batchPlacer) canBatch(pl *placement) bool {
	return pl.epoch == p.epoch && pl.selfIndex >= 0 && pl.selfIndex < pl.numOwners &&
		!slices.ContainsFunc(pl.health[:pl.numOwners], func(h Health) bool { return h != Up })
}

// batchWait returns how long a batch waits for replicas to answer. It leaves at least half of the
// request's remaining time for retrying items with Put or Get.
func batchWait(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(maxBatchWait, time.Until(deadline)/2)
	}
	return maxBatchWait
}
