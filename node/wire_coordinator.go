package node

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/replica"
)

// openCoordinator creates the coordinator of quorum reads and writes.
func (n *Node) openCoordinator(undo *cleanupStack) {
	n.coordinator = coordinator.New(coordinator.Options{
		Cluster: n.view, Peers: n.peers, Replicas: n.replicas, Local: n.replicas, Clock: n.clockGuard,
		Admission: n.admission, Workers: n.workers, Metrics: n.metrics, Log: n.log,
		Batches: n.replicas, Indexes: n.replicas, SlowWriteThreshold: n.cfg.SlowReplica, OnSloppyRead: n.opts.OnSloppyRead,
		StreamOf: func(item causal.ItemKey) tableitem.Stream {
			if b, ok := n.view.Snapshot().BucketByID(item.Bucket); ok && !archive.IsDrillMarker(item.Partition) {
				return b.Stream
			}
			return tableitem.Stream{}
		},
		IsBookkeeping: func(bucket uint64) bool {
			b, ok := n.view.Snapshot().BucketByID(bucket)
			return ok && b.IsBookkeeping()
		},
		CheckQuota:    func(item causal.ItemKey) error { return n.bucketSizes.Check(item.Bucket) },
		IsFullOverall: n.bucketSizes.IsFullOverall,
		GrowsIndexes: func(item causal.ItemKey, before, after causal.State) bool {
			return n.store.Indexes().Grows(replica.StorageKey(item), before, after)
		},
	})
	undo.add(func() error { n.coordinator.Close(); return nil })
}
