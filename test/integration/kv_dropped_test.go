package integration

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// TestCutOffNodeServesDroppedBucket reproduces "Dropped buckets" in docs/reference/edge-cases.md, and
// checks that the write never reaches the new bucket.
func TestCutOffNodeServesDroppedBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx, item := newCluster(t, testcluster.Options{Nodes: 3}), t.Context(), client.NewKey("k", "")
		create := func(db *client.Client) error {
			_, _, err := db.CreateBucket(ctx, client.Bucket{Name: "b", N: 1, Conflict: client.ConflictLinearizable})
			return err
		}
		if err := create(c.Client()); err != nil {
			t.Fatal(err)
		}
		owners, _ := c.Owners("b", item.Partition)
		minority, majority := c.ClientAt(owners[0]), c.ClientAt((owners[0]+1)%3)
		c.Isolate(owners[0])
		if err := errors.Join(majority.DropBucket(ctx, "b"), create(majority)); err != nil {
			t.Fatal(err)
		}
		if _, err := minority.Set(ctx, "b", item, []byte("v")); err != nil {
			t.Fatalf("the edge case is gone, so remove it from the manual: %v", err)
		}
		c.Heal()
		c.Eventually("the write is dropped with its bucket", func() bool {
			got, err := minority.Get(ctx, "b", item)
			return err == nil && !got.Found()
		})
	})
}
