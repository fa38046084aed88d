package sim

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

// corruptionFaults damage stored data. Only anti-entropy and scrubbing repair them, so only plans
// with repair enabled include them.
var corruptionFaults = []FaultKind{TreeCorrupted, BitFlip}

// scrubInterval is the scrub interval in runs with corruption. It is short enough for one more
// scrub during quiescePeriod.
const scrubInterval = 8 * time.Second

func (f Fault) isCorruption() bool { return slices.Contains(corruptionFaults, f.Kind) }

// hasCorruption reports whether the plan corrupts stored data.
func (p *Plan) hasCorruption() bool { return slices.ContainsFunc(p.Faults, Fault.isCorruption) }

// addCorruption adds corruption faults to half of the plans with repair enabled. It corrupts
// records only if no disk loses synced data and ownership is fixed, so that an intact replica
// always exists.
func (p *Plan) addCorruption(rng *rand.Rand) {
	if p.RepairInterval == 0 || rng.IntN(2) == 0 {
		return
	}
	from := corruptionFaults
	if len(p.TopologyChanges) > 0 || slices.ContainsFunc(p.Faults,
		func(f Fault) bool { return f.Kind == DiskWiped || f.Kind == DiskReverted }) {
		from = []FaultKind{TreeCorrupted}
	}
	for range 1 + rng.IntN(6) {
		p.Faults = append(p.Faults, Fault{
			Kind: pick(rng, from...), At: time.Second + time.Duration(rng.Int64N(int64(p.Duration-2*time.Second))),
			Nodes: []int{rng.IntN(p.maxNodes())}, NumCorruptions: 1 + rng.IntN(8),
		})
	}
}

// DisableAntiEntropy disables anti-entropy and removes the faults that hinted handoff and read repair
// cannot fix.
func (p *Plan) DisableAntiEntropy() {
	p.RepairInterval = 0
	p.Faults = slices.DeleteFunc(p.Faults, Fault.isCorruption)
}

// placement maps items to their owners, according to the ring at the time it was loaded.
type placement struct {
	layout        *ring.Layout
	nodeIndexByID map[ring.NodeID]int
	buckets       map[uint64]Bucket // excludes memory buckets, whose other replicas a crash may lose
}

// loadPlacement reads the placement from the cluster. All nodes must be running.
func loadPlacement(c *cluster, buckets []Bucket, ids map[string]uint64) (*placement, error) {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	resp, err := c.admin(c.activeNodes()[0]).Ring(ctx, &pb.RingRequest{WidePlacements: true})
	if err != nil {
		return nil, fmt.Errorf("read the ring: %w", err)
	}
	epoch, err := ring.DecodeEpoch(resp.GetEpoch())
	if err != nil {
		return nil, err
	}
	h := &placement{layout: epoch.Base, nodeIndexByID: map[ring.NodeID]int{}, buckets: map[uint64]Bucket{}}
	for _, i := range c.activeNodes() {
		h.nodeIndexByID[c.runningNode(i).ID()] = i
	}
	for _, b := range buckets {
		if !b.MemoryDurability {
			h.buckets[ids[b.Name]] = b
		}
	}
	return h, nil
}

func (h *placement) owners(bucket, token uint64) (out []int) {
	for _, id := range h.layout.Owners(h.layout.PartitionOf(ring.Token(token)), h.buckets[bucket].N) {
		out = append(out, h.nodeIndexByID[id])
	}
	return out
}

func (h *placement) bucketIDs() []uint64 { return slices.Sorted(maps.Keys(h.buckets)) }

func (b Bucket) policy() causal.Policy {
	switch b.Policy {
	case history.LWW:
		return causal.LastWriteWins
	case history.Linear:
		return causal.Linear
	}
	return causal.Siblings
}

// corruptTimeout limits how long a corruption fault waits for the disk.
const corruptTimeout = 2 * time.Second

// corrupt injects a corruption fault and reports whether it changed anything.
func (in *injector) corrupt(ctx context.Context, f Fault) bool {
	n := in.c.runningNode(f.Nodes[0])
	if n == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, corruptTimeout)
	defer cancel()
	rng := in.plan.rng(string(f.Kind), int(f.At))
	if f.Kind == TreeCorrupted {
		return in.corruptLeaves(ctx, n.Store(), f, rng)
	}
	return in.flipBits(ctx, n.Store(), f, rng)
}

// corruptLeaves corrupts the hashes and item counts of random Merkle leaves. Half of them are
// chosen among the leaves that have items.
func (in *injector) corruptLeaves(ctx context.Context, s *storage.Store, f Fault, rng *rand.Rand) (changed bool) {
	for _, bucket := range in.placement.bucketIDs() {
		used := usedLeaves(s, bucket)
		for i := range f.NumCorruptions {
			leaf := rng.IntN(storage.LeafCount)
			if i%2 == 0 && len(used) > 0 {
				leaf = pick(rng, used...)
			}
			by := storage.Leaf{
				Hash:  storage.ItemHash(binary.BigEndian.AppendUint64(nil, rng.Uint64()), causal.Digest{}),
				Items: int64(rng.IntN(5) - 2),
			}
			changed = s.FaultInjector().InjectLeafError(ctx, bucket, leaf, by) == nil || changed // fails if the node has just crashed
		}
	}
	return changed
}

func usedLeaves(s *storage.Store, bucket uint64) (used []int) {
	for leaf, l := range s.MerkleTrees().Leaves(nil, []uint64{bucket}, 0, storage.LeafCount-1) {
		if l.Items > 0 {
			used = append(used, leaf)
		}
	}
	return used
}

// flipBits corrupts items that another owner also stores durably. Each item is corrupted on at most
// one node per run.
func (in *injector) flipBits(ctx context.Context, s *storage.Store, f Fault, rng *rand.Rand) bool {
	keys := in.listKeys(ctx, s)
	hit := 0
	for _, i := range rng.Perm(len(keys)) {
		if hit == f.NumCorruptions {
			break
		}
		k := keys[i]
		digest, elsewhere := in.hasRedundantReplica(ctx, s, k, f.Nodes[0])
		if !elsewhere || !in.markCorrupted(k, f.Nodes[0]) {
			continue
		}
		if done, err := s.FaultInjector().InjectCorruptionIf(ctx, k, digest); err == nil && done {
			in.trace.add(hostID(f.Nodes[0]), "damaged %x", storage.AppendKey(nil, k))
			hit++
		}
	}
	return hit > 0
}

// corruptRecord is the replica of an item that a fault has chosen to corrupt.
type corruptRecord struct {
	key  storage.Key
	node int
}

// markCorrupted records that an item is corrupted on a node. It returns false if the item already was,
// on any node.
func (in *injector) markCorrupted(k storage.Key, node int) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	name := string(storage.AppendKey(nil, k))
	if _, ok := in.corrupted[name]; ok {
		return false
	}
	in.corrupted[name] = corruptRecord{key: k, node: node}
	return true
}

// corruptedKeys returns the items that markCorrupted has recorded for a node.
func (in *injector) corruptedKeys(node int) (keys []storage.Key) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, record := range in.corrupted {
		if record.node == node {
			keys = append(keys, record.key)
		}
	}
	return keys
}

// listKeys returns the keys in a node's store in order, regardless of ownership.
func (in *injector) listKeys(ctx context.Context, s *storage.Store) (keys []storage.Key) {
	for _, bucket := range in.placement.bucketIDs() {
		for _, leaf := range usedLeaves(s, bucket) {
			items, _, _, err := s.MerkleTrees().LeafItems(ctx, []uint64{bucket}, leaf, leaf, nil, 1024)
			if err != nil {
				return nil
			}
			for _, item := range items {
				if k, err := storage.DecodeLeafItemKey(item.Key); err == nil {
					keys = append(keys, k)
				}
			}
		}
	}
	return keys
}

// hasRedundantReplica returns the digest of the item in s, and reports whether another running owner has
// stored or superseded all of its versions.
func (in *injector) hasRedundantReplica(
	ctx context.Context, s *storage.Store, k storage.Key, at int,
) (causal.Digest, bool) {
	owners := in.placement.owners(k.Bucket, k.Token)
	own, err := s.Get(ctx, k)
	if err != nil || len(own.Versions) == 0 || !slices.Contains(owners, at) {
		return causal.Digest{}, false
	}
	for _, i := range owners {
		n := in.c.runningNode(i)
		if i == at || n == nil {
			continue
		}
		other, err := n.Store().Get(ctx, k)
		if err == nil && causal.Merge(in.placement.buckets[k.Bucket].policy(), other.WithoutWatermarks(),
			own.WithoutWatermarks()).Digest() == other.Digest() {
			return own.Digest(), true
		}
	}
	return causal.Digest{}, false
}
