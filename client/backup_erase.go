package client

import (
	"context"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ErasureRequest specifies the items that [Client.StartErasure] erases.
type ErasureRequest struct {
	// Bucket is the name of the bucket.
	Bucket string
	// Partition selects the items with this partition key, and Prefix those whose partition key starts
	// with it. Exactly one of them must be nonempty.
	Partition, Prefix []byte
	// Cutoff is zero for a new erasure. To resume one, pass its [Erasure.Cutoff].
	Cutoff time.Time
	// Apply erases the items. If it is false, the task only counts them.
	Apply bool
}

// Erasure is an erasure that has started.
type Erasure struct {
	// Bucket is the name of the bucket.
	Bucket string
	// Task is the task, which counts the items that it has "deleted" or, in a dry run, "would-delete".
	// At its end, the counter "spared" has the number of items with a value from after the cutoff.
	Task *Task
	// Cutoff is the time up to which writes are erased.
	Cutoff time.Time
	// Covered describes the buckets whose backups honor the erasure. It is empty without backups.
	Covered []string
	// Unreached describes the copies of the data that the erasure cannot reach.
	Unreached []string
	// Retained describes the restore points and locks that keep the erased bytes in the archive beyond
	// the retention period.
	Retained []string
}

// StartErasure starts a task that deletes items so that the backups honor the delete. Once the task has
// succeeded, no read, restore, undo, history, export or change feed returns a version up to the cutoff.
// Writes that follow the task are ordinary data. An erasure cannot be reverted. Use [Client.WaitErasure] to wait for it.
//
// A touch, patch or increment can copy erased data into a later version. In linearizable and counter buckets, the
// task therefore also erases writes that are made while it runs. In a counter bucket, and if it was resumed, it
// fails instead of deleting the later values that it finds.
//
// The task needs all members, and [Task.Awaiting] names those that it waits for. If it is canceled or its
// node stops, the backups already hide items that may still be live; resume it with [ErasureRequest.Cutoff].
// If it fails, start a new erasure instead, because a restore or undo may have written the items again.
//
// The call needs [RightManage] on the bucket. Possible errors include [ErrUnknownBucket], [ErrUnsupported],
// [ErrOverloaded] if the node runs too many erasures, and [ErrArchive] if the archive is unreachable or a
// restore or undo of the bucket is running.
//
// Supported options: [Timeout].
func (c *Client) StartErasure(ctx context.Context, r ErasureRequest, opts ...CallOption) (*Erasure, error) {
	req := &pb.StartErasureRequest{Bucket: r.Bucket, PartitionKey: r.Partition, Prefix: r.Prefix, Apply: r.Apply}
	if !r.Cutoff.IsZero() {
		req.CutoffMs = max(r.Cutoff.UnixMilli(), 1) // 0 would mean now
	}
	// Do not retry, because a second task would have a later cutoff.
	op := newAdminCall("start erasure", kindNonIdempotent, opts)
	op.dryRun = !r.Apply
	reply, err := invokeCluster(ctx, c, op, pb.ClusterClient.StartErasure, req)
	if err != nil {
		return nil, err
	}
	return &Erasure{
		Bucket: reply.GetBucket(), Task: taskFromProto(reply.GetTask()), Cutoff: time.UnixMilli(reply.GetCutoffMs()),
		Covered: reply.GetCovered(), Unreached: reply.GetUnreached(), Retained: reply.GetRetained(),
	}, nil
}

// WaitErasure is like [Client.WaitTask] for the task of e, but needs only the permission that started it.
//
// Supported options: [Timeout], which applies to each request.
func (c *Client) WaitErasure(ctx context.Context, e *Erasure, onProgress func(*Task), opts ...CallOption) (*Task, error) {
	return waitTask(ctx, c, &pb.GetTaskRequest{Id: e.Task.ID, ErasureBucket: e.Bucket}, onProgress, opts)
}
