package metadata

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func TestBucketsAreCreatedAlteredAndDropped(t *testing.T) {
	c := bootstrapCluster(t, 3)
	ctx := t.Context()
	b, created, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 2})
	if err != nil || !created || b.N != 2 || b.ID != BucketID("b", 1) {
		t.Fatalf("create: %+v, %v, %v", b, created, err)
	}
	c.converge(t)
	if again, created, err := c.node(1).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 2, R: replicaCount(2)}); err != nil || created || again.ID != b.ID {
		t.Fatalf("create again with the same settings: %v, %v", created, err)
	}
	if _, _, err := c.node(1).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 3}); !errors.Is(err, ErrBucketExists) {
		t.Fatalf("create again with other settings: %v", err)
	}
	altered, err := c.node(2).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b", W: namedLevel(pb.Level_LEVEL_ONE), Durability: pb.Durability_DURABILITY_MEMORY})
	if err != nil || altered.W != 1 || altered.R != ring.Majority || altered.Sync || altered.ID != b.ID {
		t.Fatalf("alter: %+v, %v", altered, err)
	}
	if _, err := c.node(2).Catalog().Alter(ctx,
		&pb.AlterBucketRequest{Name: "b", R: replicaCount(3)}); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Fatalf("alter R beyond N: %v", err)
	}
	for _, step := range []struct {
		ttl  *pb.TimeToLive
		want time.Duration
	}{
		{&pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: 60_000}}, time.Minute},
		{nil, time.Minute},
		{&pb.TimeToLive{Kind: &pb.TimeToLive_None{None: true}}, 0},
	} {
		if altered, err := c.node(2).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b", Ttl: step.ttl}); err != nil || altered.TTL != step.want || altered.W != 1 {
			t.Fatalf("alter to %v: %+v, %v", step.ttl, altered, err)
		}
	}
	if _, err := c.node(2).Catalog().Alter(ctx,
		&pb.AlterBucketRequest{Name: "b", Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{}}}); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Fatalf("alter to a zero TTL: %v", err)
	}
	if _, _, err := c.node(2).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 2, W: namedLevel(pb.Level_LEVEL_ONE), Durability: pb.Durability_DURABILITY_MEMORY, TtlMs: 1}); !errors.Is(err, ErrBucketExists) {
		t.Fatalf("create it again, with a time to live: %v", err)
	}
	if _, err := c.node(2).Catalog().Drop(ctx, "b"); err != nil {
		t.Fatalf("drop: %v", err)
	}
	c.converge(t)
	for _, id := range c.ids() {
		s := c.nodeByID(id).Snapshot()
		if _, ok := s.Bucket("b"); ok || !s.IsBucketDropped(b.ID) || len(s.Buckets()) != 1 {
			t.Errorf("%s still has the bucket", c.names[id])
		}
	}
	if _, err := c.node(0).Catalog().Drop(ctx, "b"); !errors.Is(err, ErrUnknownBucket) {
		t.Errorf("drop it again: %v", err)
	}
	if _, err := c.node(0).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b"}); !errors.Is(err, ErrUnknownBucket) {
		t.Errorf("alter a dropped bucket: %v", err)
	}
	next, created, err := c.node(1).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 3})
	if err != nil || !created || next.Generation != 2 || next.ID == b.ID {
		t.Errorf("create after the drop: %+v, %v, %v", next, created, err)
	}
	if got, ok := c.node(1).Snapshot().BucketByID(next.ID); !ok || got.Name != "b" {
		t.Error("the new bucket is not found by its id")
	}
}

func TestDefaultBucketCannotBeDropped(t *testing.T) {
	c := bootstrapCluster(t, 1)
	if _, err := c.node(0).Catalog().Drop(t.Context(), DefaultBucket); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Errorf("drop: %v", err)
	}
}

func TestBucketOpsNeedACluster(t *testing.T) {
	c := newCluster(t, 1, nil)
	if _, _, err := c.node(0).Catalog().Create(t.Context(), &pb.Bucket{Name: "b"}); !errors.Is(err, ErrNotBootstrapped) {
		t.Errorf("create: %v", err)
	}
}

// bucketOps holds the three bucket operations. Alter and drop use the existing bucket "b".
var bucketOps = map[string]func(context.Context, *Manager) error{
	"create": func(ctx context.Context, m *Manager) error {
		_, _, err := m.Catalog().Create(ctx, &pb.Bucket{Name: "new"})
		return err
	},
	"alter": func(ctx context.Context, m *Manager) error {
		_, err := m.Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b", R: replicaCount(1)})
		return err
	},
	"drop": func(ctx context.Context, m *Manager) error { return errorOf(m.Catalog().Drop(ctx, "b")) },
}

func clusterWithBucket(t *testing.T, n int) *cluster {
	t.Helper()
	c := bootstrapCluster(t, n)
	if _, _, err := c.node(0).Catalog().Create(t.Context(), &pb.Bucket{Name: "b"}); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	return c
}

func TestBucketOpsRejectedWithoutLiveMajority(t *testing.T) {
	c := clusterWithBucket(t, 3)
	c.setDead(nodeID(1), true)
	c.setDead(nodeID(2), true)
	before := c.node(0).Fingerprint()
	for name, op := range bucketOps {
		var e *MajorityError
		if err := op(t.Context(), c.node(0)); !errors.As(err, &e) || !e.NotAttempted || e.RequiredAcks != 2 ||
			e.LiveMembers != 1 || e.Members != 3 {
			t.Errorf("%s: %v", name, err)
		}
	}
	if c.node(0).Fingerprint() != before {
		t.Error("a rejected operation changed the metadata")
	}
}

func TestBucketOpsReportUnknownOutcome(t *testing.T) {
	for name, op := range bucketOps {
		t.Run(name, func(t *testing.T) {
			c := clusterWithBucket(t, 3)
			c.setMessageFilter(func(_, _ ring.NodeID) bool { // a drop has no effect until its second round
				return name == "drop" && !c.node(0).Catalog().entry("b").GetDropped()
			})
			var e *MajorityError
			if err := op(t.Context(), c.node(0)); !errors.As(err, &e) || e.NotAttempted || e.ReceivedAcks != 1 ||
				e.LiveMembers != 3 || len(e.Causes) != 2 {
				t.Fatalf("%v", err)
			}
			c.setMessageFilter(nil)
			err := op(t.Context(), c.node(0))
			if name == "drop" && errors.Is(err, ErrUnknownBucket) {
				err = nil // the first attempt took effect locally
			}
			if err != nil {
				t.Errorf("trying again: %v", err)
			}
		})
	}
}

func TestBucketOpsSurviveMajorityRestart(t *testing.T) {
	c := bootstrapCluster(t, 5)
	c.setDead(nodeID(3), true)
	c.setDead(nodeID(4), true)
	if _, _, err := c.node(0).Catalog().Create(t.Context(), &pb.Bucket{Name: "b", N: 5}); err != nil {
		t.Fatal(err)
	}
	for i := range 3 {
		c.start(nodeID(i))
		if _, ok := c.node(i).Snapshot().Bucket("b"); !ok {
			t.Errorf("node %d has forgotten the bucket", i)
		}
	}
}

// Nodes concurrently create the same bucket with different settings over a lossy network. At most
// one succeeds, and all nodes then have its settings. Once messages are delivered again, every
// create gets a definite result.
func TestConflictingCreatesNeverBothSucceed(t *testing.T) {
	c := bootstrapCluster(t, 5)
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(3, 4))
	wins := 0
	for round := range 60 {
		name, loss := fmt.Sprint("b", round), []float64{0, 0.2, 0.5}[round%3]
		c.setMessageFilter(func(_, _ ring.NodeID) bool { mu.Lock(); defer mu.Unlock(); return r.Float64() >= loss })
		errs := make([]error, 4)
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() {
				_, _, errs[i] = c.node(i).Catalog().Create(t.Context(), &pb.Bucket{Name: name, N: uint32(i%3) + 1})
			})
		}
		all.Wait()
		c.setMessageFilter(nil)
		ackedN := uint32(0)
		for i, err := range errs {
			switch n := uint32(i%3) + 1; {
			case err != nil:
				if !errors.Is(err, ErrBucketExists) && !errors.Is(err, ErrNoMajority) {
					t.Fatalf("round %d: %v", round, err)
				}
			case ackedN > 0 && ackedN != n:
				t.Fatalf("round %d: created with N=%d and with N=%d", round, ackedN, n)
			default:
				ackedN = n
				wins++
			}
		}
		if _, _, err := c.node(4).Catalog().Create(t.Context(), &pb.Bucket{Name: name, N: 4}); err != nil && !errors.Is(err, ErrBucketExists) {
			t.Fatalf("round %d: a create without rivals or losses: %v", round, err)
		}
		c.converge(t)
		for _, id := range c.ids() {
			b, ok := c.nodeByID(id).Snapshot().Bucket(name)
			if !ok || ackedN > 0 && b.N != int(ackedN) {
				t.Fatalf("round %d: %s has %+v, acknowledged was N=%d", round, c.names[id], b, ackedN)
			}
		}
	}
	if wins == 0 {
		t.Error("no create ever succeeded")
	}
}

// Conflicting creates must back off so that one succeeds. With equal network latencies, immediate
// retries would livelock: each node would reserve the next bucket generation locally before the
// others' messages arrive.
func TestConflictingCreatesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrapCluster(t, 3)
		c.converge(t)
		c.setMessageFilter(func(_, _ ring.NodeID) bool {
			<-time.After(time.Millisecond) // fake clock
			return true
		})
		errs := make([]error, 3)
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() {
				_, _, errs[i] = c.node(i).Catalog().Create(t.Context(), &pb.Bucket{Name: "b", N: uint32(i + 1)})
			})
		}
		all.Wait()
		wins := 0
		for i, err := range errs {
			if err == nil {
				wins++
			} else if !errors.Is(err, ErrBucketExists) {
				t.Errorf("node %d: %v", i, err)
			}
		}
		if wins != 1 {
			t.Errorf("%d requests succeeded, want 1", wins)
		}
	})
}

func TestReservationsAreBindingAndDurable(t *testing.T) {
	c := bootstrapCluster(t, 3)
	ctx := t.Context()
	reserve := func(i int, n uint32) *peerpb.BucketEntry {
		t.Helper()
		w, err := normalizeBucket(&pb.Bucket{Name: "b", N: n}, 3)
		if err != nil {
			t.Fatal(err)
		}
		e, err := c.node(i).catalog.newReservation(c.node(i).current.Load(), w, 1)
		if err != nil {
			t.Fatal(err)
		}
		granted, err := c.node(i).catalog.grantReservation(ctx, e, 0, 0)
		if err != nil {
			t.Fatal(err)
		}
		return granted
	}
	if e := reserve(0, 1); e.GetBucket().GetN() != 1 {
		t.Fatalf("the first reservation returned %v", e)
	}
	c.start(nodeID(0))
	if e := reserve(0, 2); e.GetBucket().GetN() != 1 {
		t.Fatalf("after a restart a competing reservation returned %v", e)
	}
	reserve(1, 2)
	c.setDead(nodeID(2), true)
	var e *MajorityError
	if _, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 1}); !errors.As(err, &e) ||
		e.NotAttempted || e.ReceivedAcks != 1 {
		t.Fatalf("while the outcome depends on the dead member: %v", err)
	}
	c.setDead(nodeID(2), false)
	reserve(2, 3)
	b, created, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 1})
	if err != nil || !created || b.Generation != 2 {
		t.Fatalf("when no reservation of a generation can win: %+v, %v, %v", b, created, err)
	}
}

func TestNextCreateCompletesWinningReservation(t *testing.T) {
	c := bootstrapCluster(t, 3)
	w, err := normalizeBucket(&pb.Bucket{Name: "b", N: 2}, 3)
	if err != nil {
		t.Fatal(err)
	}
	e, err := c.node(0).catalog.newReservation(c.node(0).current.Load(), w, 1)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 2 { // the creator crashes after a majority has granted the reservation
		if _, err := c.node(i).catalog.grantReservation(t.Context(), proto.CloneOf(e), 0, 0); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := c.node(2).Catalog().Create(t.Context(), &pb.Bucket{Name: "b", N: 3}); !errors.Is(err, ErrBucketExists) {
		t.Fatalf("create with other settings: %v", err)
	}
	if b, ok := c.node(2).Snapshot().Bucket("b"); !ok || b.N != 2 {
		t.Errorf("the bucket is %+v", b)
	}
}

func FuzzDecodeEntry(f *testing.F) {
	u := newDocumentGenerator(f, 1)
	d, err := proto.Marshal(&peerpb.ClusterDocument{
		Name: "test", ClusterId: u.clusterID, Buckets: map[string]*peerpb.BucketEntry{"a": u.bucketEntry("a")},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add("a", d)
	f.Add("", []byte{1})
	f.Fuzz(func(t *testing.T, name string, raw []byte) {
		e, _, err := decodeEntry(raw, name)
		if err == nil && (e.GetBucket().GetName() != name || e.GetGeneration() == 0) {
			t.Fatalf("accepted %v", e)
		}
	})
}

// A create request must use a single snapshot. If it first saw no bucket and then found the ID
// taken, it would reserve a second generation and replace a concurrently created bucket, losing its
// data.
func TestCreateUsesOneSnapshot(t *testing.T) {
	c := bootstrapCluster(t, 5)
	n := c.node(0)
	staleState := n.current.Load()
	if _, created, err := c.node(1).Catalog().Create(t.Context(), &pb.Bucket{Name: "b", N: 2}); err != nil || !created {
		t.Fatalf("created: %t, %v", created, err)
	}
	c.converge(t)
	want, err := normalizeBucket(&pb.Bucket{Name: "b", N: 1}, 5)
	if err != nil {
		t.Fatal(err)
	}
	reservation, err := n.catalog.newReservation(staleState, want, staleState.entry("b").GetGeneration()+1)
	if err != nil || reservation.GetGeneration() != 1 {
		t.Fatalf("%+v, %v", reservation, err)
	}
	result, other, err := n.catalog.reserveBucketName(t.Context(), reservation, n.Snapshot().Epoch)
	if err != nil || result != reserveSuperseded || isReservation(other) || other.GetBucket().GetN() != 2 {
		t.Errorf("outcome %d: %+v, %v; want the existing bucket", result, other, err)
	}
}
