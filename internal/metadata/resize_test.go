package metadata

import (
	"errors"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// TestResizedBucket checks that the epoch determines a bucket's N, and that settings are validated
// against both the current and the pending N.
func TestResizedBucket(t *testing.T) {
	c := bootstrapCluster(t, 5)
	ctx := t.Context()
	bucket, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 3})
	if err != nil {
		t.Fatal(err)
	}
	setW3 := func(i int) error {
		_, err := c.node(i).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b", W: replicaCount(3)})
		return err
	}
	resize := func(to int) *ring.Epoch {
		t.Helper()
		e := c.node(0).Snapshot().Epoch
		return mustEpoch(e.Begin(e.Base.Renumber(e.Base.Version()+1), ring.Resize{Bucket: bucket.ID, Made: 3, To: to}))
	}
	want := func(n, next uint32) {
		t.Helper()
		c.converge(t)
		for i := range 5 {
			snap := c.node(i).Snapshot()
			b, ok := snap.Bucket("b")
			if !ok || b.N != int(n) || b.Proto().GetN() != n || b.Proto().GetNextN() != next ||
				b.ReplicationGroup != snap.Epoch.Column(bucket.ID, 3) {
				t.Fatalf("node %d: %+v, %v, want N=%d and then %d", i, b, b.Proto(), n, next)
			}
		}
	}
	want(3, 0)
	c.installEpochs(t, resize(5))
	want(3, 5)
	c.installEpochs(t, mustEpoch(c.node(0).Snapshot().Epoch.Commit()))
	want(5, 0)
	if b, created, err := c.node(1).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 5}); err != nil || created || b.N != 5 {
		t.Errorf("created again as it is: %+v, %v, %v", b, created, err)
	}
	if _, _, err := c.node(1).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 3}); !errors.Is(err, ErrBucketExists) {
		t.Errorf("created again as it was: %v", err)
	}
	if _, err := c.node(2).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b", W: replicaCount(5)}); err != nil {
		t.Errorf("as many acknowledgements as there are replicas: %v", err)
	}
	c.start(nodeID(3))
	want(5, 0)
	if err := setW3(3); err != nil {
		t.Error(err)
	}
	c.installEpochs(t, resize(2))
	want(5, 2)
	if err := setW3(4); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Errorf("more acknowledgements than there will be replicas: %v", err)
	}
	c.installEpochs(t, mustEpoch(c.node(0).Snapshot().Epoch.Abort()))
	want(5, 0)
	history := c.node(0).Snapshot().History
	if b := history[0].ResizedBuckets; len(b) != 1 || b[0].GetBucketId() != bucket.ID ||
		b[0].GetFrom() != 3 || b[0].GetTo() != 5 {
		t.Errorf("the history has %v", b)
	}
}

func TestStagedReplicas(t *testing.T) {
	ok := &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "b", BucketId: 5, N: 3}
	if why := ringChangeProblem(ok); why != "" || StagedChangeKey(ok) != "bucket/b" {
		t.Errorf("%s: %s", StagedChangeKey(ok), why)
	}
	for name, c := range map[string]*pb.RingChange{
		"no id":       {Kind: pb.RingChange_KIND_REPLICAS, Bucket: "b", N: 3},
		"no name":     {Kind: pb.RingChange_KIND_REPLICAS, BucketId: 5, N: 3},
		"no replicas": {Kind: pb.RingChange_KIND_REPLICAS, Bucket: "b", BucketId: 5},
		"too many":    {Kind: pb.RingChange_KIND_REPLICAS, Bucket: "b", BucketId: 5, N: 8},
	} {
		if ringChangeProblem(c) == "" {
			t.Errorf("%s: the change was accepted", name)
		}
	}
}

// TestBucketByDatacenter checks that the epoch determines a bucket's replicas per datacenter, and
// that Create cannot set them.
func TestBucketByDatacenter(t *testing.T) {
	c := bootstrapCluster(t, 3)
	ctx := t.Context()
	bucket, _, err := c.node(0).Catalog().Create(ctx, &pb.Bucket{Name: "b", N: 3})
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := c.node(0).Catalog().Create(ctx,
		&pb.Bucket{Name: "c", N: 1, Datacenters: map[string]uint32{"eu": 1}}); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Errorf("created with replicas by datacenter: %v", err)
	}
	e := c.node(0).Snapshot().Epoch
	c.installEpochs(t, mustEpoch(e.Begin(e.Base.Renumber(e.Base.Version()+1), ring.Resize{
		Bucket: bucket.ID, Made: 3, To: 3, Centers: ring.Centers{"": 2, "eu": 1},
	})))
	c.converge(t)
	if b, _ := c.node(1).Snapshot().Bucket("b"); b.Proto().GetNextN() != 3 || b.Proto().GetNextDatacenters()["eu"] != 1 || b.Proto().GetDatacenters() != nil {
		t.Errorf("while it changes: %v", b.Proto())
	}
	c.installEpochs(t, mustEpoch(c.node(0).Snapshot().Epoch.Commit()))
	if _, err := c.node(2).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: "b", W: replicaCount(3)}); err != nil {
		t.Errorf("altered: %v", err)
	}
	c.converge(t)
	snap := c.node(1).Snapshot()
	if b, _ := snap.Bucket("b"); b.Proto().GetNextN() != 0 || b.Proto().GetDatacenters()["eu"] != 1 || b.W != 3 {
		t.Errorf("afterwards: %v", b.Proto())
	}
	if last := snap.History[len(snap.History)-2].ResizedBuckets; len(last) != 1 ||
		last[0].GetToDatacenters()["eu"] != 1 || last[0].GetFromDatacenters() != nil {
		t.Errorf("epoch history: %v", last)
	}
}
