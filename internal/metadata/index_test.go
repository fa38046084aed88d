package metadata

import (
	"errors"
	"fmt"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/peerpb"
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

func TestIndexVersions(t *testing.T) {
	const table = `{"Format":"dynamodb/1"}`
	for _, test := range []struct {
		schema, pointer string
		kind            index.Type
		want            index.Version
	}{
		{"", "/a*", index.String, index.Original},
		{"", "/n", index.Number, index.Extended},
		{"", "/b", index.Boolean, index.Extended},
		{"", "/*/S", index.String, index.Extended},
		{table, "/*/N", index.Number, index.Original},
		{table, "/tags/SS/*", index.String, index.Extended},
	} {
		c := bootstrapCluster(t, 1)
		m := c.node(0)
		fields := []*pb.IndexField{{Pointer: test.pointer, Type: pb.IndexFieldType(test.kind)}}
		ensure := func(want index.Version) {
			t.Helper()
			_, _, err := m.Catalog().Create(t.Context(), &pb.Bucket{
				Name: "b", Schema: []byte(test.schema), Indexes: []*pb.Index{{Name: "i", Fields: fields}},
			})
			created, repeatErr := m.Catalog().CreateIndex(t.Context(), "b", "i", fields)
			if err := errors.Join(err, repeatErr); err != nil || created {
				t.Fatalf("%+v: created again: %t, %v", test, created, err)
			}
			b, _ := m.Snapshot().Bucket("b")
			got, legacy := b.Indexes[0].Definition.Version(), b.IsLegacyIndex(b.Proto().Indexes[0])
			if got != want || legacy != (want < test.want) {
				t.Errorf("%+v: version %d, want %d; legacy: %t", test, got, want, legacy)
			}
		}
		ensure(test.want)
		if test.kind == index.Number { // an index of release 0.3 keeps its version
			c.storeOldState(t, func(w *peerpb.ClusterDocument) { w.Buckets["b"].Bucket.Indexes[0].Version = 0 })
			ensure(index.Original)
		}
	}
}
