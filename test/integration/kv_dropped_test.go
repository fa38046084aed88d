package integration

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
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

func TestNameIsNotReusedInPartition(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, testcluster.Options{Nodes: 5}), t.Context()
		c.createBucket(&pb.Bucket{Name: "b"})
		for i := range 3 {
			c.CutLinkBothWays(i, 3)
			c.CutLinkBothWays(i, 4)
		}
		db := c.ClientAt(0)
		var missed []string
		report := client.OnMissedNodes(func(names []string) { missed = append(missed, strings.Join(names, ",")) })
		_, err := db.AlterBucket(ctx, "b", client.BucketChange{NoTTL: true}, report)
		must(t, errors.Join(err, db.DropBucket(ctx, "b", report)))
		if !slices.Equal(missed, []string{"n4,n5", "n4,n5"}) {
			t.Errorf("the change and the drop missed %q", missed)
		}
		for range 2 { // before and after the failure detector notices the partition
			_, _, err = db.CreateBucket(ctx, client.Bucket{Name: "b"})
			if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "n4, n5") {
				t.Fatalf("reusing the name: %v", err)
			}
			time.Sleep(20 * time.Second)
		}
		c.Crash(3)
		c.Crash(4)
		_, _, err = db.CreateBucket(ctx, client.Bucket{Name: "b"}, client.StoppedNodes("n4", "n5"))
		must(t, err)
	})
}

func TestNameIsReusedWithOneDeadNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 5})
		c.createBucket(&pb.Bucket{Name: "b"})
		c.Crash(4)
		must(t, c.ClientAt(0).DropBucket(t.Context(), "b"))
		_, _, err := c.ClientAt(1).CreateBucket(t.Context(), client.Bucket{Name: "b"})
		must(t, err)
	})
}

// A coordinator that has missed a drop must not get a second replica for any kind of read.
func TestReplicaRejectsReadsOfDroppedBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 2})
		c.createBucket(&pb.Bucket{Name: "b"})
		id := hooks(c.Node(0)).BucketID("b")
		item := &pb.ItemAddress{BucketId: id, PartitionKey: []byte("k")}
		readAll := func(check func(name string, err error)) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			for name, req := range map[string]*peerpb.PeerRequest{
				"item":  {Body: &peerpb.PeerRequest_Read{Read: &peerpb.ReadState{Item: item, N: 2}}},
				"range": {Body: &peerpb.PeerRequest_Range{Range: &peerpb.ReadRange{BucketId: id, N: 2}}},
				"index": {Body: &peerpb.PeerRequest_ReadIndex{ReadIndex: &peerpb.ReadIndex{
					BucketId: id, Group: 2, IndexId: coordinator.SurveyIndex, Start: make([]byte, 8),
				}}},
				"digests": {Body: &peerpb.PeerRequest_ReadDigests{ReadDigests: &peerpb.ReadDigests{
					BucketId: id, N: 2, PartitionKeys: [][]byte{item.PartitionKey}, SortKeys: [][]byte{nil},
				}}},
			} {
				_, err := hooks(c.Node(0)).CallPeer(ctx, c.ID(1), req)
				check(name, err)
			}
		}
		readAll(func(_ string, err error) { must(t, err) })
		must(t, c.Client().DropBucket(t.Context(), "b"))
		readAll(func(name string, err error) {
			if err == nil || rpcerr.From(err).Reason != pb.Reason_REASON_UNKNOWN_BUCKET {
				t.Errorf("%s: the read returned %v", name, err)
			}
		})

		// This request found the bucket before the drop, and needs only the local replica.
		local := coordinator.GetRequest{Group: 2, R: 1}
		local.Item.Bucket, local.Item.Partition = id, item.PartitionKey
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := hooks(c.Node(0)).coordinator.Get(ctx, local); err == nil {
			t.Error("the local replica answered")
		}
	})
}
