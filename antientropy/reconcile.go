package antientropy

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// differingItem is an item of a page whose replicas differ.
type differingItem struct {
	key []byte // encoded as in storage.LeafItem
	// record is the local record that the page listed. It is nil if there was none, or it was not kept.
	record   *storage.Prefetched
	isListed bool // the page has the item, and the peer has no such state
	isSent   bool // the peer sent its state
	// remote is the peer's state. If the peer has none, it carries at most the peer's watermarks.
	remote causal.State
}

// itemsMissingOnPeer returns the local items that are missing or different on the peer. It omits
// items after resp.Through, because a later page will compare them.
func itemsMissingOnPeer(local []storage.LeafItem, resp *peerpb.CompareItemsReply) (items []storage.LeafItem) {
	missing := make(map[uint64]bool, len(resp.GetLacks()))
	for _, h := range resp.GetLacks() {
		missing[h] = true
	}
	for _, item := range coveredBy(resp, local) {
		if missing[item.Hash] {
			items = append(items, item)
		}
	}
	return items
}

// pairItems joins the two sides' differing items by key. The arguments and the result are sorted.
func pairItems(local []storage.LeafItem, remote []remoteItem) []differingItem {
	items := make([]differingItem, 0, max(len(local), len(remote)))
	for len(local) > 0 || len(remote) > 0 {
		var d differingItem
		d.isListed = len(remote) == 0 || len(local) > 0 && bytes.Compare(local[0].Key, remote[0].key) <= 0
		if d.isListed {
			d.key, d.record = local[0].Key, local[0].Record
			local = local[1:]
		}
		d.isSent = !d.isListed || len(remote) > 0 && bytes.Equal(d.key, remote[0].key)
		if d.isSent {
			d.key, d.remote = remote[0].key, remote[0].state
			remote = remote[1:]
		}
		items = append(items, d)
	}
	return items
}

// newMerge returns a request to merge state s into the item with the given key.
func (sess *session) newMerge(shared SharedReplicationGroup, key []byte, s causal.State) storage.MergeRequest {
	k, _ := storage.DecodeLeafItemKey(key) // fetchItems or stateToPush has validated the key
	policy, _ := shared.policy(k.Bucket)
	return storage.MergeRequest{Key: k, Policy: policy, State: s, Group: shared.Group, Sync: true,
		Epoch: sess.plan.Epoch, BypassCache: true}
}

// reconcile merges the fetched items locally and pushes the items that the peer lacks. watermarks
// are the local ones from before the page was listed.
func (sess *session) reconcile(
	ctx context.Context, shared SharedReplicationGroup, watermarks storage.Watermarks, local []storage.LeafItem,
	resp *peerpb.CompareItemsReply, fetched []remoteItem,
) error {
	items, peerWatermarks := pairItems(itemsMissingOnPeer(local, resp), fetched), decodeWatermarks(resp)
	isStale := peerWatermarks.PurgeLevel > watermarks.LowWatermark
	if isStale && !watermarks.Rebuilding {
		sess.opts.StaleHandler.OnStaleReplica(GroupPartition{shared.Group, sess.currentPartition},
			peerWatermarks.PurgeLevel)
	}
	merges := make([]storage.MergeRequest, 0, len(fetched))
	size := 0
	for i := range items {
		d := &items[i]
		switch {
		case d.isSent:
			size += d.remote.Size()
		case isStale && !resp.GetDamaged():
			// The peer may lack an item because the item was deleted and the peer has purged the
			// tombstone. Merge an empty state that carries the peer's watermarks, which drops the
			// deleted versions locally.
			d.remote = peerWatermarks
		default:
			continue
		}
		m := sess.newMerge(shared, d.key, d.remote)
		m.Prefetched = d.record
		merges = append(merges, m)
	}
	if err := sess.throttle(ctx, size); err != nil {
		return err
	}
	// A local merge failure does not prevent pushing the items that the peer lacks.
	localErr := sess.mergeLocally(ctx, merges)
	// If the local tombstone GC threshold (PurgeLevel) exceeds the peer's low watermark (Floor),
	// the peer may have missed a delete whose tombstone this node has purged. Push the local state
	// of the fetched items too, so that the peer drops the deleted versions.
	if outgoingWatermarks(watermarks).PurgeLevel <= peerWatermarks.Floor {
		items = slices.DeleteFunc(items, func(d differingItem) bool { return !d.isListed })
	}
	return errors.Join(sess.pushDiffering(ctx, shared, watermarks, items), localErr)
}

// mergeLocally applies merges, and returns the first error that is not specific to one item.
func (sess *session) mergeLocally(ctx context.Context, merges []storage.MergeRequest) (firstErr error) {
	for i, err := range sess.opts.Store.Merge(ctx, merges) {
		sess.logRepair(ctx, sess.opts.Self, &merges[i])
		counter := &sess.Fetched
		if len(merges[i].State.Versions) == 0 {
			counter = new(uint64)
		}
		if err := sess.recordMerge(err, counter, "here"); err != nil && firstErr == nil {
			firstErr = err
		}
	}
	return firstErr
}

// logRepair reports m to the RepairLog if it has brought a write to target.
func (sess *session) logRepair(ctx context.Context, target ring.NodeID, m *storage.MergeRequest) {
	if m.OldestRepaired != 0 && sess.opts.RepairLog != nil {
		sess.opts.RepairLog.LogRepair(ctx, target, m)
	}
}

// pushDiffering pushes the local states of those items that the peer still needs, in batches.
func (sess *session) pushDiffering(
	ctx context.Context, shared SharedReplicationGroup, watermarks storage.Watermarks, items []differingItem,
) error {
	var push []storage.MergeRequest
	size, keyBytes := 0, 0
	for i, d := range items {
		items[i].remote = causal.State{} // a push can take long, and the peer's state may be large
		state, err := sess.stateToPush(ctx, shared, watermarks, d)
		if isCorrupt(err) {
			continue // the item became corrupt after it was listed
		}
		if err != nil {
			return err
		}
		if state.Digest() == d.remote.Digest() {
			continue // the item is gone or now equals the peer's state
		}
		if sess.opts.Members.IsDiskFull(sess.peer) && state.Grows(d.remote) {
			sess.Refused++ // sending the item would end the session before the deletes that follow it
			sess.markPartitionUnresolved()
			continue
		}
		if len(push) == sess.pushBatchItems() || size > 0 && keyBytes+size+state.Size() > maxBatchBytes {
			if err := sess.push(ctx, push, size); err != nil {
				return err
			}
			push, size, keyBytes = nil, 0, 0
			if err := sess.yieldToForeground(ctx); err != nil {
				return err
			}
		}
		m := sess.newMerge(shared, d.key, state)
		m.OldestRepaired = state.OldestWriteMissingFrom(d.remote) // the peer does not report it
		push = append(push, m)
		size += state.Size()
		keyBytes += len(d.key)
	}
	return sess.push(ctx, push, size)
}

// stateToPush returns the local state of an item after the merge of d.remote. Usually one side's
// versions have won, and the result follows from the listed record. It then omits any write since
// the listing, which the session need not deliver.
func (sess *session) stateToPush(
	ctx context.Context, shared SharedReplicationGroup, beforeListing storage.Watermarks, d differingItem,
) (causal.State, error) {
	k, err := decodeKey(d.key)
	if err != nil {
		return causal.State{}, err
	}
	if d.record != nil {
		listed, err := d.record.State(ctx)
		if err != nil {
			return causal.State{}, err
		}
		listed = storage.WithWatermarks(beforeListing, sess.opts.Store.WatermarksFor(shared.Group, k.Token), listed)
		policy, _ := shared.policy(k.Bucket)
		switch causal.MergeKeepingTouches(policy, listed, d.remote).Digest() {
		case d.remote.Digest():
			return d.remote, nil
		case listed.Digest():
			return listed, nil
		}
	}
	before := sess.opts.Store.WatermarksFor(shared.Group, k.Token)
	state, err := sess.opts.Store.Get(ctx, k)
	return storage.WithWatermarks(before, sess.opts.Store.WatermarksFor(shared.Group, k.Token), state), err
}
