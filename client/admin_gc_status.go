package client

import (
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// GCStatus describes the deleted and expired data that a node has yet to purge.
type GCStatus struct {
	// QueuedItems estimates the items in the purge queue, including those that have yet to expire.
	QueuedItems uint64
	// Oldest is how long the oldest deleted or expired item has waited, or 0 if there is none.
	Oldest time.Duration
	// Overdue is true if Oldest is greater than it should be in a healthy cluster.
	Overdue bool
	// Waits lists what garbage collection waits for. Only the leader of a partition's watermark
	// rounds reports their failures, which delay all owners of the partition.
	Waits []GCWait
}

// GCWait is one reason why garbage collection waits.
type GCWait struct {
	// Cause is "node_down", "hints", "handover", "rebuild", "repair", "rebalance", "restore",
	// "schedule", "backup", "migration" or, if the node knows of no obstacle, "time". Later releases
	// may add causes.
	Cause string
	// Detail is a human-readable explanation.
	Detail string
}

func gcStatusFromProto(g *pb.GarbageCollection) *GCStatus {
	if g == nil {
		return nil
	}
	return &GCStatus{
		QueuedItems: g.QueuedItems, Oldest: durationFromMillis(g.OldestMs), Overdue: g.Overdue,
		Waits: mapSlice(g.Waits, func(w *pb.GarbageCollectionWait) GCWait { return GCWait{w.Cause, w.Detail} }),
	}
}
