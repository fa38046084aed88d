package metadata

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// now returns the current value of the cluster's shared clock.
func (c *cluster) now() causal.HLC { return causal.HLC(c.hlc.Load()) }

func (c *cluster) bucketNames(id ring.NodeID) (out []string) {
	for _, b := range c.nodeByID(id).current.Load().doc.buckets {
		out = append(out, b.name)
	}
	return out
}

func TestDroppedBucketsArePurged(t *testing.T) {
	c := bootstrapCluster(t, 3)
	ctx := t.Context()
	ids := make(map[uint64]bool)
	for i := range 5 {
		b, _, err := c.node(i%3).Catalog().Create(ctx, &pb.Bucket{Name: fmt.Sprint("b", i)})
		if err != nil {
			t.Fatal(err)
		}
		ids[b.ID] = true
		c.converge(t)
	}
	for i := range 4 {
		if _, err := c.node((i+1)%3).Catalog().Drop(ctx, fmt.Sprint("b", i)); err != nil {
			t.Fatal(err)
		}
	}
	before := c.node(2).EncodedDocument() // from a node that has not seen all drops
	c.converge(t)
	if n, err := c.node(1).Catalog().PurgeDropped(ctx, c.now()); err != nil || n != 4 {
		t.Fatalf("purged %d names: %v", n, err)
	}
	c.converge(t)
	for _, id := range c.ids() {
		if got := c.bucketNames(id); !slices.Equal(got, []string{"b4", DefaultBucket}) {
			t.Errorf("%s remembers %v", c.names[id], got)
		}
	}
	if _, err := c.node(0).MergeRemote(ctx, before); err != nil {
		t.Fatal(err)
	}
	if got := c.bucketNames(nodeID(0)); len(got) != 2 {
		t.Errorf("an old document brought names back: %v", got)
	}
	for i := range 5 {
		b, created, err := c.node(i%3).Catalog().Create(ctx, &pb.Bucket{Name: fmt.Sprint("b", i)})
		if err != nil || created != (i < 4) || ids[b.ID] != (i == 4) {
			t.Errorf("create b%d again: %v, %v; it has an id that was used: %v", i, created, err, ids[b.ID])
		}
		c.converge(t)
	}
	if n, err := c.node(0).Catalog().PurgeDropped(ctx, c.now()); err != nil || n != 0 {
		t.Errorf("purged %d names of live buckets: %v", n, err)
	}
}

func TestPurgeNeedsAllNodes(t *testing.T) {
	c := bootstrapCluster(t, 3)
	ctx := t.Context()
	if _, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b"}); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if _, err := c.node(0).Catalog().Drop(ctx, "b"); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	c.setDead(nodeID(2), true)
	if n, err := c.node(0).Catalog().PurgeDropped(ctx, c.now()); n != 0 || err == nil {
		t.Errorf("while a member is down: purged %d names: %v", n, err)
	}
	c.setDead(nodeID(2), false)
	if n, err := c.node(0).Catalog().PurgeDropped(ctx, c.now()); n != 1 || err != nil {
		t.Errorf("at last: purged %d names: %v", n, err)
	}
}

// fakeBucketData reports the data of all dropped buckets as deleted while *deleted is true.
type fakeBucketData struct{ deleted *bool }

func (fakeBucketData) PrepareEpochChange(_, _ *ring.Epoch, _ []int) (func(), error) {
	return func() {}, nil
}
func (d fakeBucketData) IsBucketDeleted(uint64) bool { return *d.deleted }

// A node that was down while a bucket was dropped and purged still has the bucket's data. It lists
// the bucket as dropped until the data is deleted.
func TestPurgedBucketDataIsRemoved(t *testing.T) {
	removed := false
	c := newCluster(t, 3, func(o *Options) {
		o.ExpectedMembers, o.IsBootstrapNode = 3, o.ID == nodeID(0)
		if o.ID == nodeID(2) {
			o.Data = fakeBucketData{&removed}
		}
	})
	c.bootstrapAll(t)
	ctx := t.Context()
	b, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b"})
	if err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	disk := c.disks[nodeID(2)]
	image := maps.Clone(disk.meta)
	if _, err := c.node(0).Catalog().Drop(ctx, "b"); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if n, err := c.node(0).Catalog().PurgeDropped(ctx, c.now()); n != 1 || err != nil {
		t.Fatalf("purged %d names: %v", n, err)
	}
	disk.meta = image
	m := c.start(nodeID(2))
	c.converge(t)
	for _, when := range []string{"at once", "after a restart"} {
		if _, exists := m.Snapshot().Bucket("b"); exists || !m.Snapshot().IsBucketDropped(b.ID) {
			t.Fatalf("%s: the bucket is there: %v, or not listed as dropped", when, exists)
		}
		if err := m.PruneOrphanBuckets(ctx); err != nil || !m.Snapshot().IsBucketDropped(b.ID) {
			t.Fatalf("%s: the bucket was pruned before its data was deleted: %v", when, err)
		}
		m = c.start(nodeID(2))
	}
	removed = true
	if err := m.PruneOrphanBuckets(ctx); err != nil || m.Snapshot().IsBucketDropped(b.ID) {
		t.Errorf("it is still listed when its data is removed: %v", err)
	}
}

// onlyBetween returns a message filter that delivers only messages between the given nodes.
func onlyBetween(nodes ...int) func(from, to ring.NodeID) bool {
	return func(from, to ring.NodeID) bool {
		among := func(id ring.NodeID) bool {
			return slices.ContainsFunc(nodes, func(i int) bool { return nodeID(i) == id })
		}
		return among(from) && among(to)
	}
}

// A create request for an existing bucket leaves reservations on members that do not know the
// bucket yet. Resolving them after the bucket is dropped must not resurrect it.
func TestStaleReservationDoesNotResurrectBucket(t *testing.T) {
	c := bootstrapCluster(t, 5)
	ctx := t.Context()
	for range 3 {
		if _, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "often"}); err != nil {
			t.Fatal(err)
		}
		if _, err := c.node(0).Catalog().Drop(ctx, "often"); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
	}
	if n, err := c.node(0).Catalog().PurgeDropped(ctx, c.now()); n != 1 || err != nil {
		t.Fatalf("purged %d names: %v", n, err)
	}
	c.setMessageFilter(onlyBetween(1, 2, 3))
	b, _, err := c.node(1).Catalog().Create(ctx, &pb.Bucket{Name: "x"})
	if err != nil || b.Generation != 1 {
		t.Fatalf("create: %+v, %v", b, err)
	}
	c.setMessageFilter(onlyBetween(0, 4, 3))
	if _, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "x", N: 1}); !errors.Is(err, ErrBucketExists) {
		t.Fatalf("create it with other settings: %v", err)
	}
	c.node(0).catalog.peerCalls.Wait() // wait for its in-flight messages
	c.setMessageFilter(onlyBetween(1, 2, 3))
	if _, err := c.node(1).Catalog().Drop(ctx, "x"); err != nil {
		t.Fatal(err)
	}
	c.setMessageFilter(nil)
	reservations, err := c.node(4).Catalog().PendingReservations(ctx)
	if err != nil || len(reservations) == 0 {
		t.Fatalf("no reservation is pending: %v", err)
	}
	for i := range 5 {
		if err := c.node(i).Catalog().ResolveReservations(ctx, reservations); err != nil && i != 0 {
			t.Errorf("ResolveReservations on node %d: %v", i, err)
		}
	}
	c.converge(t)
	for i := range 5 {
		if b, exists := c.node(i).Snapshot().Bucket("x"); exists {
			t.Errorf("node %d has the bucket that was dropped: %+v", i, b)
		}
	}
}

// A node that learns an epoch must also learn all buckets created before it, even if the epoch
// arrives with a change to another bucket. Otherwise the new members could create an existing
// bucket again.
func TestEpochPropagatesWithAllBuckets(t *testing.T) {
	c := bootstrapCluster(t, 5)
	ctx := t.Context()
	first := beginRebalance(t, c.node(0).Snapshot().Epoch, 0, 1, 2)
	c.installEpochs(t, first, mustEpoch(first.Commit()))
	begun := beginRebalance(t, c.node(0).Snapshot().Epoch, 2, 3, 4)
	c.installEpochs(t, begun)
	c.setMessageFilter(onlyBetween(0, 1))
	b, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 3})
	if err != nil {
		t.Fatal(err)
	}
	if err := c.node(0).InstallEpoch(ctx, mustEpoch(begun.Commit())); err != nil {
		t.Fatal(err)
	}
	c.setMessageFilter(onlyBetween(0, 2, 3, 4))
	if _, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: DefaultBucket}); err != nil {
		t.Fatal(err)
	}
	c.node(0).catalog.peerCalls.Wait() // wait until all reachable peers have the update
	c.setMessageFilter(onlyBetween(2, 3, 4))
	if _, _, err := c.node(3).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 1}); !errors.Is(err, ErrBucketExists) {
		t.Errorf("bucket %x was replaced by a second create: %v", b.ID, err)
	}
}

// Buckets are created, dropped and purged through random nodes while the network is partitioned. In
// the end, every node has each live bucket with a distinct ID, and no dropped bucket. A request
// with an unknown outcome can take effect later, so its bucket is not used again.
func TestPurgeNeverLosesOrResurrectsBuckets(t *testing.T) {
	numPurged := 0
	for seed := range uint64(61) {
		if seed == 60 {
			seed = 1347 // a request sees a dropped generation of a bucket, but not the live one
		}
		r := rand.New(rand.NewPCG(seed, 7))
		c := bootstrapCluster(t, 3)
		used := make(map[uint64]bool)
		want := make(map[string]uint64) // 0: dropped
		names, next := []string{"b0", "b1", "b2", "b3"}, 4
		for range 80 {
			c.setMessageFilter(nil)
			if r.IntN(2) == 0 { // a one-way partition, which drops requests or replies
				receiver, to := nodeID(r.IntN(3)), nodeID(r.IntN(3))
				c.setMessageFilter(func(a, b ring.NodeID) bool { return a != to || b != receiver })
			}
			m, at := c.node(r.IntN(3)), r.IntN(len(names))
			name, unknown := names[at], false
			switch r.IntN(5) {
			case 0, 1:
				b, created, err := m.Catalog().Create(t.Context(), &pb.Bucket{Name: name, N: 1})
				if unknown = err != nil; unknown {
					break
				}
				if was := want[name]; created != (was == 0) || was != 0 && was != b.ID || created && used[b.ID] {
					t.Fatalf("seed %d: create %s: %v; it had the id %x, has %x, which was used: %v", seed, name, created, was, b.ID, used[b.ID])
				}
				used[b.ID], want[name] = true, b.ID
			case 2, 3:
				_, err := m.Catalog().Drop(t.Context(), name)
				if unknown = err != nil && !errors.Is(err, ErrUnknownBucket); err == nil {
					want[name] = 0
				}
			default:
				n, _ := m.Catalog().PurgeDropped(t.Context(), c.now()) // fails unless all nodes respond
				numPurged += n
			}
			if unknown {
				delete(want, name)
				names[at] = fmt.Sprint("b", next)
				next++
			}
		}
		c.setMessageFilter(nil)
		c.converge(t)
		for _, id := range c.ids() {
			for name, bucket := range want {
				b, exists := c.nodeByID(id).Snapshot().Bucket(name)
				if exists != (bucket != 0) || exists && b.ID != bucket {
					t.Fatalf("seed %d: node %s has %s: %v; want %v", seed, c.names[id], name, exists, bucket != 0)
				}
			}
		}
	}
	if numPurged < 100 {
		t.Errorf("only %d names were purged", numPurged)
	}
}

// A cluster can create and drop any number of bucket names over time, and reuse a name any number
// of times.
func TestUnboundedCreateAndDrop(t *testing.T) {
	c := bootstrapCluster(t, 1)
	m := c.node(0)
	for i := range MaxBuckets + 100 {
		name := fmt.Sprint("test", i)
		if _, _, err := m.Catalog().Create(t.Context(), &pb.Bucket{Name: name}); err != nil {
			t.Fatal(err)
		}
		if _, err := m.Catalog().Drop(t.Context(), name); err != nil {
			t.Fatal(err)
		}
		if m.Snapshot().ShouldPurgeDropped(c.now()) {
			if n, err := m.Catalog().PurgeDropped(t.Context(), c.now()); n != purgeBatchSize || err != nil {
				t.Fatalf("purged %d names: %v", n, err)
			}
		}
	}
	if n := len(m.current.Load().doc.buckets); n > 1+purgeBatchSize {
		t.Errorf("the document has %d names", n)
	}
	const uses = 1 << 16
	old := proto.CloneOf(m.current.Load().doc.wire)
	old.Buckets["often"] = &peerpb.BucketEntry{Generation: uses, Dropped: true, DroppedHlc: 3, Bucket: &pb.Bucket{
		Name: "often", Id: BucketID("often", uses), N: 1, R: levelOrQuorum(nil), W: levelOrQuorum(nil), Conflict: 1, Durability: 1, CreatedHlc: old.ForgottenHlc + 1, AlteredHlc: old.ForgottenHlc + 1,
	}}
	raw, err := proto.Marshal(old)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.MergeRemote(t.Context(), raw); err != nil {
		t.Fatal(err)
	}
	if b, _, err := m.Catalog().Create(t.Context(), &pb.Bucket{Name: "often"}); err != nil || b.Generation != uses+1 {
		t.Errorf("a name that was used %d times: %+v, %v", uses, b, err)
	}
}

// A node with a wrong clock is not ready, but peers still send it epochs and purge requests.
func TestUnconfirmedClockIssuesNoTimestamps(t *testing.T) {
	c := bootstrapCluster(t, 3)
	c.configure = func(o *Options) { o.ClockConfirmed = func() bool { return false } }
	m := c.start(nodeID(1))
	before := c.now()
	if m.Catalog().drainBucketOps(t.Context(), before) {
		t.Error("the node agreed to a purge")
	}
	if err := m.InstallEpoch(t.Context(), beginRebalance(t, m.Epoch(), 0, 1)); err != nil || m.Epoch().Number != 1 {
		t.Errorf("installed epoch %d: %v", m.Epoch().Number, err)
	}
	if c.now() != before {
		t.Errorf("the clock advanced from %v to %v", before, c.now())
	}
}
