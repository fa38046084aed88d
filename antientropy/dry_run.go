package antientropy

import (
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// Owners purge tombstones and expired values independently, so healthy replicas can differ in such
// garbage, and no repair copies it. A dry run therefore compares a differing item again, as if both
// owners had purged it up to the initiator's low watermark. No owner's GC threshold is higher.

// maxIgnoredPerRequest bounds the work of one request. Further garbage is reported as differing.
const maxIgnoredPerRequest = 1 << 16

// hashAfterPurge returns the hash that a local item would have after a purge up to threshold. exists
// is false if nothing would remain.
func hashAfterPurge(
	ctx context.Context, s Store, shared SharedReplicationGroup, item storage.LeafItem, threshold causal.HLC,
) (hash uint64, exists bool, err error) {
	k, err := decodeKey(item.Key)
	if err != nil {
		return item.Hash, true, nil
	}
	state, err := s.Get(ctx, k)
	if isCorrupt(err) {
		return item.Hash, true, nil
	}
	policy, _ := shared.policy(k.Bucket)
	state, _ = policy.Purge(state, threshold, causal.PurgeBefore(threshold, 0))
	return storage.ItemHash(item.Key, state.Digest()).A, !state.IsEmpty(), err
}

// matchesAfterPurge reports whether a local item differs from the initiator's only in garbage. It
// marks the matching hash in peerHashes.
func (a Responder) matchesAfterPurge(
	ctx context.Context, shared SharedReplicationGroup, item storage.LeafItem, threshold causal.HLC,
	peerHashes map[uint64]bool,
) (bool, error) {
	hash, exists, err := hashAfterPurge(ctx, a.Store, shared, item, threshold)
	_, same := peerHashes[hash]
	if same {
		peerHashes[hash] = true
	}
	return same || !exists, err
}

// reportPage records the differences that the peer found in a page of local items. If a differing
// item holds garbage, it first repeats the comparison without the garbage. It returns the last reply.
func (sess *session) reportPage(
	ctx context.Context, shared SharedReplicationGroup, page *peerpb.CompareItems, local []storage.LeafItem,
	resp *peerpb.CompareItemsReply, items []remoteItem,
) (_ *peerpb.CompareItemsReply, err error) {
	differs := make(map[uint64]bool, len(resp.GetLacks()))
	for _, h := range resp.GetLacks() {
		differs[h] = true
	}
	var remaining []storage.LeafItem
	var hashes []uint64
	for _, item := range local {
		exists := true
		if differs[item.Hash] {
			item.Hash, exists, err = hashAfterPurge(ctx, sess.opts.Store, shared, item, causal.HLC(page.GetFloor()))
			if err != nil {
				return nil, err
			}
		}
		if exists {
			remaining = append(remaining, item)
			hashes = append(hashes, item.Hash)
		}
	}
	if !slices.Equal(hashes, page.Hashes) {
		page.Hashes = hashes
		resp, items, err = sess.fetchItems(ctx, shared, page)
		if err != nil {
			return nil, err
		}
	}
	sess.recordDifferences(remaining, resp, items)
	return resp, nil
}

// recordDifferences counts a page's differing items for a dry run and records up to MaxDryRunKeys
// keys.
func (sess *session) recordDifferences(local []storage.LeafItem, resp *peerpb.CompareItemsReply, items []remoteItem) {
	seen := make(map[string]bool, len(items))
	record := func(key []byte) {
		if seen[string(key)] {
			return
		}
		seen[string(key)] = true
		if sess.Unlike++; len(sess.Keys) < MaxDryRunKeys {
			k, _ := decodeKey(key) // cannot fail: the key is local or was validated by fetchItems
			sess.Keys = append(sess.Keys, &pb.ItemAddress{
				BucketId: k.Bucket, PartitionKey: k.Partition, SortKey: k.Sort,
			})
		}
	}
	for _, item := range items {
		record(item.key)
	}
	for _, item := range itemsMissingOnPeer(local, resp) {
		record(item.Key)
	}
}
