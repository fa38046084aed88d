package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

const (
	// roundInterval is the interval between a partition's watermark rounds.
	roundInterval = 10 * time.Second
	// twoRoundsTimeout is the time limit for two watermark rounds, allowing for a retry of the first.
	twoRoundsTimeout = 100 * time.Second
	// purgeableAge exceeds the minimum age at which a tombstone can be purged.
	purgeableAge = 10 * time.Minute
)

// scriptedCluster is a small cluster for scripted tests. By default it runs anti-entropy and watermark
// rounds.
type scriptedCluster struct {
	*testing.T
	plan          *Plan
	c             *cluster
	itemPlacement *placement
	bucketID      uint64
	keys          []storage.Key
	deleted       map[string]bool
}

// newScriptedCluster starts four nodes, so each partition has three owners and one other eligible
// coordinator. It also creates the given number of spare nodes, without starting them. The tap
// receives every peer message, and the callback can configure the cluster before any node starts.
func newScriptedCluster(t *testing.T, spare int, onMessage tap, configure func(*cluster)) *scriptedCluster {
	return newScriptedClusterOfSize(t, 4, spare, onMessage, configure)
}

// newScriptedClusterOfSize starts a scripted test cluster with the given number of nodes.
func newScriptedClusterOfSize(
	t *testing.T, nodes, spare int, onMessage tap, configure func(*cluster),
) *scriptedCluster {
	p := &Plan{
		Seed: 1, Nodes: nodes, SpareNodes: spare, Partitions: 8, MemTableBytes: 1 << 20,
		MaxSiblings: 100, Clocks: make([]ClockSkew, nodes+spare), RepairInterval: roundInterval,
	}
	c, err := newCluster(p, newTestTrace(t))
	if err != nil {
		t.Fatal(err)
	}
	r := &scriptedCluster{T: t, plan: p, c: c, deleted: map[string]bool{}}
	t.Cleanup(r.shutdown)
	c.tap = onMessage
	for _, m := range c.members {
		m.cfg.RequestTimeout, m.cfg.ScrubRate = time.Second, 0
	}
	configure(c)
	for _, m := range c.members {
		if !m.inactive {
			r.must(c.start(int(m.host)))
		}
	}
	r.must(c.awaitReady(startTimeout, r.activeNodes()))
	list, err := c.admin(0).ListBuckets(context.Background(), &pb.ListBucketsRequest{})
	r.must(err)
	r.bucketID = list.GetBuckets()[0].GetId()
	r.reloadPlacement()
	return r
}

// reloadPlacement reloads item placement from the current ring.
func (r *scriptedCluster) reloadPlacement() {
	var err error
	r.itemPlacement, err = loadPlacement(r.c, []Bucket{{Name: "default", Policy: history.Siblings, N: 3}},
		map[string]uint64{"default": r.bucketID})
	r.must(err)
}

// shutdown stops the cluster.
func (r *scriptedCluster) shutdown() {
	r.c.close()
	time.Sleep(time.Minute) // wait for in-flight memberlist probes to time out
}

func (r *scriptedCluster) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *scriptedCluster) activeNodes() []int { return r.c.activeNodes() }

func (r *scriptedCluster) store(i int) *storage.Store { return r.c.runningNode(i).Store() }

func (r *scriptedCluster) owners(k storage.Key) []int {
	return r.itemPlacement.owners(k.Bucket, k.Token)
}

// put writes an item to all its owners.
func (r *scriptedCluster) put(name string) storage.Key {
	k := r.key(name)
	_, err := r.c.kv(0).Put(context.Background(), &pb.PutRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: k.Partition},
		Value: k.Partition, Options: &pb.WriteOptions{W: replicaCountLevel(3)},
	})
	r.must(err)
	r.keys = append(r.keys, k)
	return k
}

// deleteItem deletes an item at all its owners.
func (r *scriptedCluster) deleteItem(k storage.Key) {
	_, err := r.c.kv(0).Delete(context.Background(), &pb.DeleteRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: k.Partition},
		Options: &pb.WriteOptions{W: replicaCountLevel(3)},
	})
	r.must(err)
	r.deleted[string(k.Partition)] = true
}

// advanceClocks steps every node's clock forward by d.
func (r *scriptedCluster) advanceClocks(d time.Duration) {
	for _, m := range r.c.members {
		m.clock.jump(d)
	}
}

func (r *scriptedCluster) key(name string) storage.Key {
	key := []byte(name)
	return storage.Key{Bucket: r.bucketID, Token: uint64(ring.TokenOf(r.bucketID, key)), Partition: key}
}

// putOnOneOwner stores a put on a single owner, as if it had arrived late from a dead coordinator.
func (r *scriptedCluster) putOnOneOwner(at int, k storage.Key) {
	if !r.storeOrphanWrite(k, causal.Write{Value: k.Partition}, at) {
		r.Errorf("a late write of %s was refused by %s", k.Partition, nodeName(at))
		return
	}
	if !slices.ContainsFunc(r.keys, func(known storage.Key) bool { return bytes.Equal(known.Partition, k.Partition) }) {
		r.keys = append(r.keys, k)
	}
}

// storeOrphanWrite stores a write on only the given owners, as if its coordinator had died before persisting
// the write or any hint. The write gets the lowest timestamp that the first owner still accepts.
// The result reports whether all the given owners accepted it.
func (r *scriptedCluster) storeOrphanWrite(k storage.Key, write causal.Write, at ...int) bool {
	before := r.state(at[0], k).WithoutWatermarks()
	h := max(r.store(at[0]).WatermarkStore().ClosedTimestamp(), before.MaxHLC()) + 1
	write.RequestID[0] = 1 // unique among the item's writes
	state, _ := causal.Mint(causal.Siblings, before, causal.Actor(h), h, write)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	allAccepted := true
	for _, i := range at {
		errs := r.store(i).Merge(ctx, []storage.MergeRequest{{Key: k, Policy: causal.Siblings, State: state,
			Group: 3, NewWriteTimestamp: h, Sync: true}})
		allAccepted = allAccepted && errs[0] == nil
	}
	return allAccepted
}

// state reads an item directly from a node's store.
func (r *scriptedCluster) state(at int, k storage.Key) causal.State {
	state, err := r.store(at).Get(context.Background(), k)
	r.must(err)
	return state
}

// checkConverged returns an error unless all owners hold identical replicas of each live item, and no
// node holds anything else, including tombstones.
func (r *scriptedCluster) checkConverged() error {
	for _, k := range r.keys {
		owners := r.owners(k)
		for _, i := range r.activeNodes() {
			state := r.state(i, k)
			live, want := len(state.Versions) > 0 && state.Live(), slices.Contains(owners, i) && !r.deleted[string(k.Partition)]
			switch {
			case live != want, !want && len(state.Versions) > 0:
				return fmt.Errorf("%s, deleted %v, owned by %v, is on %s: %v%s",
					k.Partition, r.deleted[string(k.Partition)], owners, nodeName(i), state.Versions, r.describeWatermarks(k))
			case want && state.Digest() != r.state(owners[0], k).Digest():
				return fmt.Errorf("%s differs between %s and %s", k.Partition, nodeName(i), nodeName(owners[0]))
			}
		}
	}
	return nil
}

// describeWatermarks formats each node's version count and watermarks for an item, for failure messages.
func (r *scriptedCluster) describeWatermarks(k storage.Key) (out string) {
	for _, i := range r.activeNodes() {
		c := r.store(i).WatermarksFor(3, k.Token)
		out += fmt.Sprintf("\n%s has %d versions, %+v, closed timestamp %v", nodeName(i), len(r.state(i, k).Versions), c, r.store(i).WatermarkStore().ClosedTimestamp())
	}
	return out
}

// await polls check until it returns nil, and fails the test on timeout.
func (r *scriptedCluster) await(what string, within time.Duration, check func() error) {
	r.Helper()
	deadline := time.Now().Add(within)
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			r.Fatalf("%s, after %v: %v", what, within, err)
		}
		time.Sleep(2 * time.Second)
	}
}

// checkWatermarksAtLeast returns an error unless every owner of every item has a low watermark of
// at least h.
func (r *scriptedCluster) checkWatermarksAtLeast(h causal.HLC) error {
	for _, k := range r.keys {
		for _, i := range r.owners(k) {
			if c := r.store(i).WatermarksFor(3, k.Token); c.LowWatermark < h {
				return fmt.Errorf("the low watermark of %s for %s is %v, below %v", nodeName(i), k.Partition, c.LowWatermark, h)
			}
		}
	}
	return nil
}

// checkWatermarks verifies the low watermark invariant against the other owners' data: an owner must
// have stored or superseded every write up to its watermark. The order of the reads makes the check
// safe on a running cluster.
func (r *scriptedCluster) checkWatermarks(when string) {
	r.Helper()
	for _, k := range r.keys {
		for _, from := range r.owners(k) {
			for _, at := range r.owners(k) {
				theirs := r.state(from, k).WithoutWatermarks()
				before := r.store(at).WatermarksFor(3, k.Token)
				own := r.state(at, k).WithoutWatermarks()
				purged := r.store(at).WatermarksFor(3, k.Token).GCThreshold
				for _, v := range causal.Merge(causal.Siblings, own, theirs).Versions {
					if v.Dot.HLC > purged && v.Dot.HLC <= before.LowWatermark && !own.Has(v.Dot) {
						r.Errorf("%s: %s has low watermark %v, but lacks the write at %v to %s that %s has",
							when, nodeName(at), before.LowWatermark, v.Dot.HLC, k.Partition, nodeName(from))
					}
				}
			}
		}
	}
}
