package metadata

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

var (
	// ErrCancelBlocked means that not all members could confirm that a restore is still running.
	ErrCancelBlocked = errors.New("canceling a restore requires all members and no running rebalance")
	// ErrRestoreCanceling means that a restore cannot end because its bucket is about to be
	// dropped.
	ErrRestoreCanceling = errors.New("the restore is being canceled, and its bucket will be dropped")
)

// DropIfRestoring drops a bucket if it is still being filled by the same restore as b. It has no
// effect on a bucket that any member has opened to clients. If it fails, the bucket may remain marked
// as canceled, and a call on any node completes the drop. Errors are those of Drop, ErrCancelBlocked
// and *UnsupportedFeatureError.
//
// Asking a majority is not enough to establish that the restore is still running, because a member
// opens a bucket to clients before it notifies the others. A drop would then delete the open
// bucket, since it wins over any concurrent change in a metadata merge. The drop is therefore a
// two-phase commit. First, all members store a canceled flag that keeps them from opening the
// bucket. Then the bucket is dropped, but only if no member has a later entry for it.
func (c *Catalog) DropIfRestoring(ctx context.Context, b *Bucket) error {
	if b.Name == DefaultBucket {
		return c.Drop(ctx, b.Name) // returns the usual error
	}
	_, err := retryIfSuperseded(func() (*Bucket, error) {
		marked, err := c.markCanceled(ctx, b)
		if marked == nil || err != nil {
			return nil, err
		}
		if err := c.syncMembers(ctx); err != nil && b.stillRestoring(c.entry(b.Name)) {
			return nil, err
		}
		release, err := c.beginBucketOp(ctx, opDrop, b.Name)
		if err != nil {
			return nil, err
		}
		defer release()
		if !proto.Equal(c.entry(b.Name), marked) {
			return nil, errSuperseded
		}
		return c.dropEntry(ctx, marked)
	})
	return err
}

// markCanceled marks the restore into b as canceled on this node. It returns the marked entry, or
// nil if the restore has ended. The entry's timestamp is left unchanged. In a merge, the marked
// entry therefore loses to a later entry that ends the restore, but beats the unmarked entry
// because its encoding is longer (see compareMessages).
func (c *Catalog) markCanceled(ctx context.Context, b *Bucket) (*pb.BucketEntry, error) {
	release, err := c.beginBucketOp(ctx, opDrop, b.Name)
	if err != nil {
		return nil, err
	}
	defer release()
	existing, snap := c.entry(b.Name), c.meta.Snapshot()
	if !b.stillRestoring(existing) {
		return nil, nil
	}
	if snap.Epoch.Joint() {
		return nil, ErrCancelBlocked
	}
	for _, id := range c.otherMembers() {
		if !c.meta.opts.Peers.Alive(id) {
			return nil, fmt.Errorf("node %s is down: %w", snap.NodeName(id), ErrCancelBlocked)
		}
	}
	if err := c.meta.enableFeature(ctx, FeatureCheckedRestore); err != nil { // old releases ignore Canceled
		return nil, err
	}
	marked := proto.CloneOf(existing)
	marked.Restore.Canceled = true
	return marked, c.mergeEntry(ctx, marked)
}

// syncMembers exchanges the metadata with every member. Each member first waits for its own bucket
// change in flight, if any, before it replies, so the caller must not hold opLock.
func (c *Catalog) syncMembers(ctx context.Context) error {
	epoch := c.meta.Snapshot().Epoch.Number
	var failed error
	err := c.broadcast(ctx, c.otherMembers(),
		c.newRequestPusher(&pb.PushState{Document: c.meta.EncodedDocument(), SettleHlc: 1}), func(a pushResult) bool {
			if a.err == nil {
				_, a.err = c.meta.MergeRemote(ctx, a.reply.GetDocument())
			}
			if a.err != nil || !a.reply.GetSettled() {
				failed = fmt.Errorf("node %s did not confirm the cancellation, which remains pending: %w",
					c.meta.Snapshot().NodeName(a.from), ErrCancelBlocked)
			}
			return false
		})
	if cur := c.meta.Snapshot().Epoch; err == nil && failed == nil && (cur.Number != epoch || cur.Joint()) {
		return ErrCancelBlocked
	}
	return errors.Join(failed, err)
}

func (c *Catalog) otherMembers() (out []ring.NodeID) {
	for _, member := range c.meta.Snapshot().Members() {
		out = append(out, member.ID)
	}
	return slices.DeleteFunc(out, func(id ring.NodeID) bool { return id == c.meta.opts.ID })
}
