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
	// roundEvery is the interval between a partition's watermark rounds.
	roundEvery = 10 * time.Second
	// twoRounds is the time limit for two watermark rounds, allowing for a retry of the first.
	twoRounds = 100 * time.Second
	// pastAll exceeds the minimum age at which a tombstone can be purged.
	pastAll = 10 * time.Minute
)

// rounds is a small cluster for scripted tests. By default it runs anti-entropy and watermark
// rounds.
type rounds struct {
	*testing.T
	plan    *Plan
	c       *cluster
	holds   *placement
	bucket  uint64
	keys    []storage.Key
	deleted map[string]bool
}

// newRounds starts four nodes, so each partition has three owners and one other eligible
// coordinator. It also creates the given number of spare nodes, without starting them. see is
// called for every peer message, and before is called before any node starts.
func newRounds(t *testing.T, spare int, see tap, before func(*cluster)) *rounds {
	return newRoundsOf(t, 4, spare, see, before)
}

// newRoundsOf starts a scripted test cluster with the given number of nodes.
func newRoundsOf(t *testing.T, nodes, spare int, see tap, before func(*cluster)) *rounds {
	p := &Plan{
		Seed: 1, Nodes: nodes, Spare: spare, Partitions: 8, MemTable: 1 << 20, MaxSiblings: 100, Clocks: make([]Clock, nodes+spare), Repair: roundEvery,
	}
	c, err := newCluster(p, newTrace())
	if err != nil {
		t.Fatal(err)
	}
	r := &rounds{T: t, plan: p, c: c, deleted: map[string]bool{}}
	t.Cleanup(r.end)
	c.tap = see
	for _, m := range c.members {
		m.cfg.RequestTimeout, m.cfg.ScrubRate = time.Second, 0
	}
	before(c)
	for _, m := range c.members {
		if !m.idle {
			r.must(c.start(int(m.host)))
		}
	}
	r.must(c.awaitReady(startTimeout, r.all()))
	list, err := c.admin(0).ListBuckets(context.Background(), &pb.ListBucketsRequest{})
	r.must(err)
	r.bucket = list.GetBuckets()[0].GetId()
	r.findHoldings()
	return r
}

// findHoldings reloads item placement from the current ring.
func (r *rounds) findHoldings() {
	var err error
	r.holds, err = loadPlacement(r.c, []Bucket{{Name: "default", Policy: history.Siblings, N: 3}}, map[string]uint64{"default": r.bucket})
	r.must(err)
}

// end stops the cluster, and logs the trace if the test failed in verbose mode.
func (r *rounds) end() {
	r.c.close()
	time.Sleep(time.Minute) // wait for in-flight memberlist probes to time out
	if r.Failed() && testing.Verbose() {
		r.Log(r.c.trace.String())
	}
}

func (r *rounds) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rounds) all() []int { return r.c.inUse() }

func (r *rounds) store(i int) *storage.Store { return r.c.running(i).Store() }

func (r *rounds) owners(k storage.Key) []int { return r.holds.owners(k.Bucket, k.Token) }

// put writes an item to all its owners.
func (r *rounds) put(name string) storage.Key {
	k := r.key(name)
	_, err := r.c.kv(0).Put(context.Background(), &pb.PutRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: k.Partition}, Value: k.Partition, Options: &pb.WriteOptions{W: replicas(3)},
	})
	r.must(err)
	r.keys = append(r.keys, k)
	return k
}

// remove deletes an item at all its owners.
func (r *rounds) remove(k storage.Key) {
	_, err := r.c.kv(0).Delete(context.Background(), &pb.DeleteRequest{
		Bucket: "default", Key: &pb.ItemKey{PartitionKey: k.Partition}, Options: &pb.WriteOptions{W: replicas(3)},
	})
	r.must(err)
	r.deleted[string(k.Partition)] = true
}

// passTime steps every node's clock forward by d.
func (r *rounds) passTime(d time.Duration) {
	for _, m := range r.c.members {
		m.clock.jump(d)
	}
}

func (r *rounds) key(name string) storage.Key {
	key := []byte(name)
	return storage.Key{Bucket: r.bucket, Token: uint64(ring.TokenOf(r.bucket, key)), Partition: key}
}

// late stores a put on a single owner, as if it had arrived late from a dead coordinator.
func (r *rounds) late(at int, k storage.Key) {
	if !r.orphan(k, causal.Write{Value: k.Partition}, at) {
		r.Errorf("a late write of %s was refused by %s", k.Partition, nodeName(at))
		return
	}
	if !slices.ContainsFunc(r.keys, func(known storage.Key) bool { return bytes.Equal(known.Partition, k.Partition) }) {
		r.keys = append(r.keys, k)
	}
}

// orphan stores a write on only the given owners, as if its coordinator had died before persisting
// the write or any hint. The write gets the lowest timestamp that the first owner still accepts.
// The result reports whether all the given owners accepted it.
func (r *rounds) orphan(k storage.Key, write causal.Write, at ...int) bool {
	before := r.state(at[0], k).WithoutWatermarks()
	h := max(r.store(at[0]).WatermarkStore().ClosedTimestamp(), before.MaxHLC()) + 1
	write.RequestID[0] = 1 // no other write of the item has it
	state, _ := causal.Mint(causal.Siblings, before, causal.Actor(h), h, write)
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	took := true
	for _, i := range at {
		errs := r.store(i).Merge(ctx, []storage.MergeRequest{{Key: k, Policy: causal.Siblings, State: state,
			Group: 3, NewWriteTimestamp: h, Sync: true}})
		took = took && errs[0] == nil
	}
	return took
}

// state reads an owner's copy.
func (r *rounds) state(at int, k storage.Key) causal.State {
	state, err := r.store(at).Get(context.Background(), k)
	r.must(err)
	return state
}

// converged returns an error unless all owners hold identical replicas of each live item, and no
// node holds anything else, including tombstones.
func (r *rounds) converged() error {
	for _, k := range r.keys {
		owners := r.owners(k)
		for _, i := range r.all() {
			state := r.state(i, k)
			live, want := len(state.Versions) > 0 && state.Live(), slices.Contains(owners, i) && !r.deleted[string(k.Partition)]
			switch {
			case live != want, !want && len(state.Versions) > 0:
				return fmt.Errorf("%s, deleted %v, owned by %v, is on %s: %v%s",
					k.Partition, r.deleted[string(k.Partition)], owners, nodeName(i), state.Versions, r.claims(k))
			case want && state.Digest() != r.state(owners[0], k).Digest():
				return fmt.Errorf("%s differs between %s and %s", k.Partition, nodeName(i), nodeName(owners[0]))
			}
		}
	}
	return nil
}

// claims formats each node's version count and watermarks for an item, for failure messages.
func (r *rounds) claims(k storage.Key) (out string) {
	for _, i := range r.all() {
		c := r.store(i).WatermarksFor(3, k.Token)
		out += fmt.Sprintf("\n%s has %d versions, %+v, attested %v", nodeName(i), len(r.state(i, k).Versions), c, r.store(i).WatermarkStore().ClosedTimestamp())
	}
	return out
}

// await polls check until it returns nil, and fails the test on timeout.
func (r *rounds) await(what string, within time.Duration, check func() error) {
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

// floorsReach returns an error unless every owner of every item has a low watermark of at least h.
func (r *rounds) floorsReach(h causal.HLC) error {
	for _, k := range r.keys {
		for _, i := range r.owners(k) {
			if c := r.store(i).WatermarksFor(3, k.Token); c.LowWatermark < h {
				return fmt.Errorf("the floor of %s for %s is %v, below %v", nodeName(i), k.Partition, c.LowWatermark, h)
			}
		}
	}
	return nil
}

// checkFloors verifies the low watermark invariant against the other owners' data: an owner must
// have stored or superseded every write up to its watermark. The order of the reads makes the check
// safe on a running cluster.
func (r *rounds) checkFloors(when string) {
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
						r.Errorf("%s %s claims to have every write up to %v and lacks one of %v, of %s, that %s has",
							when, nodeName(at), before.LowWatermark, v.Dot.HLC, k.Partition, nodeName(from))
					}
				}
			}
		}
	}
}
