package antientropy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// ErrInvalidMessage indicates a malformed request or reply. Messages from peers are untrusted.
var ErrInvalidMessage = errors.New("antientropy: invalid message")

// Responder handles the requests of an anti-entropy session that another owner initiated.
type Responder struct {
	Store Store
	// Plan lists the buckets and partitions that both nodes own at the request's epoch.
	Plan         SyncPlan
	StaleHandler StaleReplicaHandler // notified if a local replica may have missed a delete
}

// findGroup returns the replication group that req refers to. It fails unless both nodes own all
// the given partitions in that group.
func (a Responder) findGroup(req interface {
	GetN() uint32
	GetBucketId() uint64
}, partitions ...uint32) (SharedReplicationGroup, error) {
	groups := a.Plan.ForBucket(req.GetBucketId()).Groups
	i := slices.IndexFunc(groups, func(s SharedReplicationGroup) bool { return s.Group == int(req.GetN()) })
	if i < 0 {
		return SharedReplicationGroup{}, fmt.Errorf(
			"%w: the two nodes share no partitions with replication factor %d in bucket %x (bucket id 0 means any bucket)",
			ErrInvalidMessage, req.GetN(), req.GetBucketId())
	}
	for _, p := range partitions {
		if _, ok := slices.BinarySearch(groups[i].Partitions, int(p)); !ok {
			return SharedReplicationGroup{},
				fmt.Errorf("%w: partition %d is not owned by both nodes in the exchange", ErrInvalidMessage, p)
		}
	}
	return groups[i], nil
}

// CompareRoots returns the requested partitions whose local Merkle root differs from the
// initiator's.
func (a Responder) CompareRoots(req *peerpb.CompareRoots) (*peerpb.CompareRootsReply, error) {
	partitions := req.GetPartitions()
	shared, err := a.findGroup(req, partitions...)
	if err != nil {
		return nil, err
	}
	hashes, err := merkle.DecodeHashes(req.GetSums())
	if err != nil || len(partitions) != len(hashes) || len(partitions) > MaxRootsPerRequest {
		return nil, fmt.Errorf(
			"%w: got %d partitions and %d Merkle hashes, expected one hash per partition and at most %d partitions",
			ErrInvalidMessage, len(partitions), len(hashes), MaxRootsPerRequest)
	}
	reply := new(peerpb.CompareRootsReply)
	for i, p := range partitions {
		if i > 0 && partitions[i-1] >= p {
			return nil, fmt.Errorf("%w: partitions are not sorted", ErrInvalidMessage)
		}
		if rootHash(a.Store, a.Plan, shared, int(p)) != hashes[i] {
			reply.Differ = append(reply.Differ, p)
		}
	}
	if len(reply.Differ) > 0 {
		reply.LeafLogBucketsHash = shared.bucketsHash()
	}
	return reply, nil
}

// DescendantHashes returns the hashes below the requested nodes of a partition's Merkle tree.
func (a Responder) DescendantHashes(req *peerpb.CompareNodes) (*peerpb.CompareNodesReply, error) {
	shared, err := a.findGroup(req, req.GetPartition())
	if err != nil {
		return nil, err
	}
	if len(req.GetNodes()) > MaxTreeNodesPerRequest {
		return nil, fmt.Errorf("%w: too many Merkle tree nodes: %d (maximum %d)",
			ErrInvalidMessage, len(req.GetNodes()), MaxTreeNodesPerRequest)
	}
	hashes, err := merkle.DescendantHashes(buildTree(a.Store, a.Plan, shared, int(req.GetPartition())),
		int(req.GetDepth()),
		ToInts(req.GetNodes()))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrInvalidMessage, err)
	}
	return &peerpb.CompareNodesReply{Sums: merkle.AppendHashes(nil, hashes...)}, nil
}

// CompareItems compares one page of the initiator's item hashes with the local items in a range of
// Merkle tree leaves. The reply lists the differences in both directions: local items that the
// initiator lacks, and hashes that match no local item. If req.Recount is set, CompareItems only
// recomputes the leaf hashes.
func (a Responder) CompareItems(ctx context.Context, req *peerpb.CompareItems) (*peerpb.CompareItemsReply, error) {
	shared, err := a.findGroup(req, req.GetPartition())
	if err != nil {
		return nil, err
	}
	if err := validateItemsRequest(a.Plan, req); err != nil {
		return nil, err
	}
	first, last := int(req.GetFirstLeaf()), int(req.GetLastLeaf())
	if req.GetRecount() {
		_, _, err := rehashLeaves(ctx, a.Store, shared, first, last)
		return new(peerpb.CompareItemsReply), err
	}
	part := GroupPartition{shared.Group, int(req.GetPartition())}
	local := a.Store.WatermarksFor(part.Group, firstToken(a.Plan, part.Partition))
	if gcThreshold := decodeWatermarks(req).PurgeLevel; gcThreshold > local.LowWatermark && !local.Rebuilding {
		a.StaleHandler.OnStaleReplica(part, gcThreshold)
		local = a.Store.WatermarksFor(part.Group, firstToken(a.Plan, part.Partition))
	}
	// peerHashes has a key for each item hash that the peer sent. The value becomes true when a
	// local item has the same hash.
	peerHashes := make(map[uint64]bool, len(req.GetHashes()))
	for _, h := range req.GetHashes() {
		peerHashes[h] = false
	}
	reply := &peerpb.CompareItemsReply{
		Floor: uint64(outgoingWatermarks(local).Floor), PurgeLevel: uint64(outgoingWatermarks(local).PurgeLevel),
	}
	if reply.Damaged, err = a.Store.MerkleTrees().HasQuarantinedItems(shared.Buckets, first, last); err != nil {
		return nil, err
	}
	if err := a.addDifferingItems(ctx, shared, req, local, peerHashes, reply); err != nil {
		return nil, err
	}
	reply.Lacks = missingHashes(req.GetHashes(), peerHashes)
	return reply, nil
}

// addDifferingItems scans the requested items until the reply is full. It adds those to the reply whose
// hashes are not in peerHashes, and marks the hashes of the others. watermarks predate the call.
func (a Responder) addDifferingItems(
	ctx context.Context, shared SharedReplicationGroup, req *peerpb.CompareItems, watermarks storage.Watermarks,
	peerHashes map[uint64]bool, reply *peerpb.CompareItemsReply,
) error {
	maxItems := maxBatchItems
	if req.GetKeysOnly() {
		maxItems = MaxHashesPerPage
	}
	scan := storage.LeafScan{
		Buckets: shared.Buckets, First: int(req.GetFirstLeaf()), Last: int(req.GetLastLeaf()),
		After: req.After, Through: req.Through, Keys: req.GetKeys(),
		UseSummaries: req.GetKeysOnly() || len(peerHashes) > 0 && !req.GetMostDiffer(),
	}
	var sent []*storage.Prefetched
	size, ignored := 0, 0
	stats, err := a.Store.MerkleTrees().Scan(ctx, scan, func(item *storage.ScannedItem) (bool, error) {
		if _, same := peerHashes[item.Hash]; same {
			peerHashes[item.Hash] = true
			return true, nil
		}
		if req.GetKeysOnly() && ignored < maxIgnoredPerRequest {
			same, err := a.matchesAfterPurge(ctx, shared, item.Clone(false), causal.HLC(req.GetFloor()), peerHashes)
			if same || err != nil {
				ignored++
				return true, err
			}
		}
		if !req.GetKeysOnly() {
			if intact, err := item.Load(); !intact {
				return true, err
			}
		}
		// An initiator that has items may have a newer state of this one, and will then push it.
		keepRecord := !req.GetKeysOnly() && len(peerHashes) > 0 && item.RecordBytes() <= maxBatchBytes
		clone := item.Clone(keepRecord)
		if keepRecord {
			sent = append(sent, clone.Record)
		}
		compared := &peerpb.ComparedItem{Key: clone.Key}
		if !req.GetKeysOnly() {
			state := storage.WithWatermarks(watermarks, a.Store.WatermarksFor(shared.Group, item.Token()), item.State())
			compared.State = causal.AppendState(make([]byte, 0, state.Size()), state)
		}
		reply.Items = append(reply.Items, compared)
		size += len(compared.Key) + len(compared.State)
		if size >= maxBatchBytes || len(reply.Items) >= maxItems {
			reply.Through = compared.Key
		}
		return reply.Through == nil, nil
	})
	// If a corrupt item was skipped, tell the initiator, which must not treat the item as absent.
	reply.Damaged = reply.Damaged || stats.Damaged
	reply.BytesRead = uint64(stats.BytesRead)
	a.Store.MerkleTrees().ExpectOverwrites(sent)
	return err
}

// missingHashes returns the peer's item hashes that matched no local item. found[h] is true if hash
// h matched.
func missingHashes(hashes []uint64, found map[uint64]bool) []uint64 {
	var out []uint64
	for _, h := range hashes {
		if !found[h] {
			out = append(out, h)
		}
	}
	return out
}

// validateItemsRequest checks the Merkle leaf range, the number of item hashes and the key range of req.
func validateItemsRequest(plan SyncPlan, req *peerpb.CompareItems) error {
	first, count := leafRange(plan, int(req.GetPartition()))
	from, to := int(req.GetFirstLeaf()), int(req.GetLastLeaf())
	switch {
	case from < first || to < from || to >= first+count:
		return fmt.Errorf("%w: Merkle tree leaves %d to %d are not in partition %d",
			ErrInvalidMessage, from, to, req.GetPartition())
	case len(req.GetHashes()) > MaxHashesPerPage:
		return fmt.Errorf("%w: too many items: %d (maximum %d)", ErrInvalidMessage, len(req.GetHashes()),
			MaxHashesPerPage)
	case req.After != nil && req.Through != nil && bytes.Compare(req.After, req.Through) >= 0:
		return fmt.Errorf("%w: invalid key range: the end key must be greater than the start key", ErrInvalidMessage)
	case len(req.GetKeys()) > MaxHashesPerPage:
		return fmt.Errorf("%w: too many keys: %d (maximum %d)", ErrInvalidMessage, len(req.GetKeys()), MaxHashesPerPage)
	}
	for i := 1; i < len(req.GetKeys()); i++ {
		if bytes.Compare(req.Keys[i-1], req.Keys[i]) >= 0 {
			return fmt.Errorf("%w: keys are not sorted", ErrInvalidMessage)
		}
	}
	return nil
}

// leafRange returns the first Merkle leaf of partition p and the number of its leaves.
func leafRange(plan SyncPlan, p int) (first, count int) {
	count = 1 << (storage.LeafBits - plan.PartitionBits)
	return p * count, count
}

// rootHash returns the Merkle root of partition p, which is the sum of its leaf hashes.
func rootHash(s Store, plan SyncPlan, shared SharedReplicationGroup, p int) merkle.Hash {
	first, count := leafRange(plan, p)
	var sum merkle.Hash
	for _, l := range s.MerkleTrees().Leaves(make([]storage.Leaf, 0, count), shared.Buckets, first, first+count-1) {
		sum = sum.Add(l.Hash)
	}
	return sum
}

// buildTree builds the Merkle tree of partition p from the current leaf hashes.
func buildTree(s Store, plan SyncPlan, shared SharedReplicationGroup, p int) *merkle.Tree {
	t := merkle.New(storage.LeafBits - plan.PartitionBits)
	first, count := leafRange(plan, p)
	for i, l := range s.MerkleTrees().Leaves(make([]storage.Leaf, 0, count), shared.Buckets, first, first+count-1) {
		t.SetLeaf(i, l.Hash)
	}
	return t
}

// firstToken returns the lowest ring token of partition p.
func firstToken(plan SyncPlan, p int) uint64 { return uint64(p) << (64 - plan.PartitionBits) }

// outgoingWatermarks converts replica watermarks to the form that is sent to a peer: a causal.State
// that has watermarks but no versions.
func outgoingWatermarks(watermarks storage.Watermarks) causal.State {
	return storage.WithWatermarks(watermarks, watermarks, causal.State{})
}

// decodeWatermarks returns the low watermark (Floor) and tombstone GC threshold (PurgeLevel) of a
// peer's message, as a causal.State without versions. It caps the threshold at the low watermark.
func decodeWatermarks(req interface {
	GetFloor() uint64
	GetPurgeLevel() uint64
}) causal.State {
	lowWatermark := causal.HLC(req.GetFloor())
	return causal.State{Floor: lowWatermark, PurgeLevel: min(causal.HLC(req.GetPurgeLevel()), lowWatermark)}
}

// isCorrupt reports whether err indicates an unreadable item. Such an item must not be treated as
// absent, and must not prevent the repair of other items.
func isCorrupt(err error) bool {
	_, ok := errors.AsType[*storage.CorruptRecordError](err)
	return ok
}

// decodeKey decodes an item key and verifies that the ring token stored in the key is the hash of
// the key's bucket and partition key.
func decodeKey(key []byte) (storage.Key, error) {
	k, err := storage.DecodeLeafItemKey(key)
	if err != nil {
		return storage.Key{}, err
	}
	if want := ring.TokenOf(k.Bucket, k.Partition); uint64(want) != k.Token {
		return storage.Key{}, fmt.Errorf(
			"antientropy: a key is stored under ring token %x, but its partition key hashes to ring token %x",
			k.Token, uint64(want))
	}
	return k, nil
}

// rehashLeaves recomputes the hashes of the Merkle tree leaves first through last in every bucket
// of the group. It returns the number of leaves whose stored hash was wrong, and the bytes that it read.
func rehashLeaves(
	ctx context.Context, s Store, shared SharedReplicationGroup, first, last int,
) (numWrong, read int, err error) {
	for _, bucket := range shared.Buckets {
		result, err := s.MerkleTrees().Recount(ctx, storage.LeafRange{
			Bucket: bucket, First: first, Last: last,
		}, func(n int) error {
			read += n
			return nil
		})
		if err != nil {
			return numWrong, read, err
		}
		numWrong += result.CorrectedLeaves
	}
	return numWrong, read, nil
}

// ToInts converts partition or Merkle node numbers from their wire type.
func ToInts(in []uint32) []int {
	out := make([]int, len(in))
	for i, v := range in {
		out[i] = int(v)
	}
	return out
}

// ToUint32s converts partition or Merkle node numbers to their wire type.
func ToUint32s(in []int) []uint32 {
	out := make([]uint32, len(in))
	for i, v := range in {
		out[i] = uint32(v)
	}
	return out
}
