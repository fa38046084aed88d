package metadata

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/protocol/index"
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

func TestIndexVersionsDuringUpgrade(t *testing.T) {
	const rejected = -1
	const table = `{"Format":"dynamodb/1"}`
	for _, test := range []struct {
		schema, pointer string
		kind            index.Type
		during, after   int // the version of a new index
	}{
		{"", "/a*", index.String, 0, 0},
		{"", "/n", index.Number, 0, 1},
		{"", "/b", index.Boolean, rejected, 1},
		{"", "/*/S", index.String, rejected, 1},
		{table, "/*/N", index.Number, 0, 0},
		{table, "/tags/SS/*", index.String, rejected, 1},
	} {
		c := bootstrapCluster(t, 1)
		m := c.node(0)
		fields := []*pb.IndexField{{Pointer: test.pointer, Type: pb.IndexFieldType(test.kind)}}
		check := func(level uint32, name string, want int) {
			t.Helper()
			self := c.attributes(nodeID(0))
			self.FeatureLevel = level
			if err := m.SetSelf(t.Context(), self); err != nil {
				t.Fatal(err)
			}
			_, _, err := m.Catalog().Create(t.Context(), &pb.Bucket{
				Name: name, Schema: []byte(test.schema), Indexes: []*pb.Index{{Name: "i", Fields: fields}},
			})
			if want == rejected && errors.As(err, new(*UnsupportedFeatureError)) {
				return
			}
			created, repeatErr := m.Catalog().CreateIndex(t.Context(), name, "i", fields)
			if err := errors.Join(err, repeatErr); err != nil || created {
				t.Fatalf("%+v: created again: %t, %v", test, created, err)
			}
			b, _ := m.Snapshot().Bucket(name)
			got := int(b.Indexes[0].Definition.Version())
			raised := m.Snapshot().requiredFeatureLevel >= FeatureExtendedIndexes
			legacy := b.IsLegacyIndex(b.Proto().Indexes[0])
			if got != want || raised != (want == 1) || legacy != (want < test.after) {
				t.Errorf("%+v: version %d, want %d; raised the level: %t; legacy: %t", test, got, want, raised, legacy)
			}
		}
		check(FeatureExtendedIndexes-1, "during", test.during)
		if test.during != rejected {
			check(FeatureExtendedIndexes, "during", test.during)
		}
		check(FeatureExtendedIndexes, "after", test.after)
	}
}
