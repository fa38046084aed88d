package metadata

import (
	"errors"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestStrictBucketsNeedAllNodes(t *testing.T) {
	c, ctx := clusterWithBucket(t, 3), t.Context()
	announce := func(featureLevel uint32) NodeAttributes {
		a := c.attributes(nodeID(1))
		a.FeatureLevel = featureLevel
		if err := c.node(1).SetSelf(ctx, a); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		return a
	}
	old, catalog := announce(FeatureStrictBuckets-1), c.node(0).Catalog()
	target, _ := c.node(0).Snapshot().Bucket("b")
	settings := target.Proto()
	settings.Name, settings.Strict = "new", true
	alter := &pb.AlterBucketRequest{Name: "b", Strict: new(true)}
	_, _, createErr := catalog.Create(ctx, settings)
	for name, err := range map[string]error{
		"create":       createErr,
		"alter":        errorOf(catalog.Alter(ctx, alter)),
		"restore":      errorOf(catalog.CreateForRestore(ctx, settings, &pb.Restore{})),
		"restore into": errorOf(catalog.BeginRestoreInto(ctx, target, settings, &pb.Restore{})),
	} {
		if !errors.As(err, new(*UnsupportedFeatureError)) {
			t.Errorf("%s with a member of release 0.6: %v", name, err)
		}
	}
	if _, err := catalog.Alter(ctx, &pb.AlterBucketRequest{Name: "b", Strict: new(false)}); err != nil {
		t.Errorf("keeping the bucket sloppy: %v", err)
	}
	announce(FeatureStrictBuckets)
	if b, err := catalog.Alter(ctx, alter); err != nil || !b.Strict {
		t.Fatalf("after the upgrade: %+v, %v", b, err)
	}
	if c.node(0).Snapshot().CheckCompatible(old) == nil {
		t.Error("a node of release 0.6 can still join")
	}
	alter.Schema = []byte("s")
	if _, err := catalog.Alter(ctx, alter); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Errorf("together with a schema: %v", err)
	}
}

// Of two concurrent creations that differ in the quorum mode, only one may be told that it has succeeded.
func TestReservationHasAQuorumMode(t *testing.T) {
	entry := func(strict bool) *pb.BucketEntry {
		return &pb.BucketEntry{Generation: 1, Bucket: &pb.Bucket{Name: "b", N: 3, Strict: strict}}
	}
	for _, requested := range []bool{false, true} {
		if got := matchesReservation(entry(false), entry(requested)); got == requested {
			t.Errorf("the reservation of a sloppy bucket matches a request with strict = %t: %t", requested, got)
		}
	}
}
