package metadata

import (
	"errors"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestQuotasNeedAllNodes(t *testing.T) {
	c := bootstrapCluster(t, 3)
	announce := func(featureLevel uint32) NodeAttributes {
		a := c.attributes(nodeID(1))
		a.FeatureLevel = featureLevel
		if err := c.node(1).SetSelf(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		c.converge(t)
		return a
	}
	old, catalog := announce(FeatureQuotas-1), c.node(0).Catalog()
	alter := &pb.AlterBucketRequest{Name: DefaultBucket, MaxBytes: new(uint64(1000))}
	_, _, createErr := catalog.Create(t.Context(), &pb.Bucket{Name: "team", MaxBytes: 1000})
	_, alterErr := catalog.Alter(t.Context(), alter)
	for _, err := range []error{createErr, alterErr, c.node(0).EnableQuotas(t.Context())} {
		if !errors.As(err, new(*UnsupportedFeatureError)) {
			t.Errorf("with an older member: %v", err)
		}
	}
	announce(FeatureQuotas)
	if b, err := catalog.Alter(t.Context(), alter); err != nil || b.MaxBytes != 1000 {
		t.Fatalf("after the upgrade: %+v, %v", b, err)
	}
	if c.node(0).Snapshot().CheckCompatible(old) == nil {
		t.Error("an older node can still join")
	}
}
