package metadata

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

var emailField = []*pb.IndexField{{Pointer: "/email", Type: pb.IndexFieldType_INDEX_FIELD_TYPE_STRING}}

func TestIndexesSurviveConcurrentChanges(t *testing.T) {
	c := bootstrapCluster(t, 3)
	var g errgroup.Group
	for i := range 6 {
		g.Go(func() error {
			catalog := c.node(i % 3).Catalog()
			_, err := catalog.CreateIndex(t.Context(), DefaultBucket, fmt.Sprint(i), emailField)
			if err == nil && i < 2 {
				_, err = catalog.Alter(t.Context(), &pb.AlterBucketRequest{Name: DefaultBucket})
			}
			return err
		})
	}
	if err := errors.Join(g.Wait(), c.node(1).Catalog().DropIndex(t.Context(), DefaultBucket, "0")); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if b, _ := c.node(2).Snapshot().Bucket(DefaultBucket); len(b.Indexes) != 5 {
		t.Errorf("got %d indexes, want 5", len(b.Indexes))
	}
}

func TestIndexesRequireFeatureLevel(t *testing.T) {
	c := bootstrapCluster(t, 1)
	old := c.attributes(nodeID(0))
	old.FeatureLevel = FeatureIndexes - 1
	if err := c.node(0).SetSelf(t.Context(), old); err != nil {
		t.Fatal(err)
	}
	_, err := c.node(0).Catalog().CreateIndex(t.Context(), DefaultBucket, "email", emailField)
	if !errors.As(err, new(*UnsupportedFeatureError)) {
		t.Errorf("got %v, want an unsupported feature", err)
	}
}
