package metadata

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Canceling a restore on a node that does not know that the restore has finished must not drop the
// bucket, which may have accepted writes since.
func TestDropRestoringOnAStaleNode(t *testing.T) {
	c, ctx := bootstrapCluster(t, 3), t.Context()
	b, _, err := c.node(0).catalog.createBucket(ctx, &pb.Bucket{Name: "carts"}, &peerpb.Restore{BucketId: 1, AtHlc: 1})
	if err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	c.setMessageFilter(onlyBetween(0, 1))
	if err := c.node(0).Catalog().FinishRestore(ctx, b); err != nil {
		t.Fatal(err)
	}
	c.setMessageFilter(onlyBetween(0, 1, 2))
	if stale, _ := c.node(2).Snapshot().Bucket("carts"); stale.Restore == nil {
		t.Fatal("node 2 has not missed the end of the restore")
	}
	if err := c.node(2).Catalog().DropIfRestoring(ctx, b); err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	if now, exists := c.node(0).Snapshot().Bucket("carts"); !exists || now.Restore != nil {
		t.Errorf("the bucket is %+v, want it open", now)
	}
}

// Node 0 finishes a restore while node 2 cancels it. Either may win, but once the bucket has been
// opened for requests, it must not be dropped.
func TestDropIfRestoringRacesWithFinish(t *testing.T) {
	for _, lossy := range []bool{false, true} {
		for at := int32(1); at <= 4; at++ {
			c, b := restoringCluster(t)
			var messages atomic.Int32
			opened := sync.OnceValue(func() bool {
				_ = c.node(0).Catalog().FinishRestore(t.Context(), b) // it fails if the cancellation wins
				now, exists := c.node(0).Snapshot().Bucket("carts")
				return exists && now.Restore == nil
			})
			c.setMessageFilter(func(from, to ring.NodeID) bool {
				if onlyBetween(1, 2)(from, to) && messages.Add(1) == at {
					opened()
				}
				return !lossy || !onlyBetween(0, 2)(from, to)
			})
			if err := c.node(2).Catalog().DropIfRestoring(t.Context(), b); err != nil && !lossy {
				t.Fatal(err)
			}
			want := opened()
			c.setMessageFilter(nil)
			if err := c.node(2).Catalog().DropIfRestoring(t.Context(), b); err != nil {
				t.Fatal(err)
			}
			c.converge(t)
			if now, exists := c.node(0).Snapshot().Bucket("carts"); exists != want || exists && now.Restore != nil {
				t.Errorf("lossy %v, message %d: opened is %v, but the bucket is %+v", lossy, at, want, now)
			}
		}
	}
}

// Canceling a restore requires all members, not just a majority, because an unreachable node may
// already have finished the restore and opened the bucket.
func TestDropRestoringNeedsAllMembers(t *testing.T) {
	c, b := restoringCluster(t)
	c.setMessageFilter(onlyBetween(1, 2))
	if err := c.node(0).Catalog().FinishRestore(t.Context(), b); err == nil {
		t.Fatal("node 0 reached a majority")
	}
	if err := c.node(2).Catalog().DropIfRestoring(t.Context(), b); err == nil {
		t.Error("the cancellation succeeded without node 0")
	}
	c.setMessageFilter(nil)
	c.converge(t)
	if now, exists := c.node(2).Snapshot().Bucket("carts"); !exists || now.Restore != nil {
		t.Errorf("the bucket is %+v, want it open", now)
	}
}

func TestInterruptedDropRestoringKeepsTheBucketClosed(t *testing.T) {
	c, b := restoringCluster(t)
	c.setMessageFilter(onlyBetween(1, 2))
	if err := c.node(2).Catalog().DropIfRestoring(t.Context(), b); err == nil {
		t.Fatal("the cancellation succeeded without node 0")
	}
	c.setMessageFilter(nil)
	c.converge(t)
	if c.node(0).Catalog().FinishRestore(t.Context(), b) == nil || c.node(0).Catalog().CancelRestore(t.Context(), b) == nil {
		t.Error("the bucket was opened during a cancellation")
	}
	if err := c.node(1).Catalog().DropIfRestoring(t.Context(), b); err != nil {
		t.Fatal(err)
	}
	if _, exists := c.node(1).Snapshot().Bucket("carts"); exists {
		t.Error("another node did not complete the cancellation")
	}
}

// restoringCluster returns three nodes that know of a restore into the bucket "carts".
func restoringCluster(t *testing.T) (*cluster, *Bucket) {
	c := bootstrapCluster(t, 3)
	b, _, err := c.node(0).catalog.createBucket(t.Context(),
		&pb.Bucket{Name: "carts"}, &peerpb.Restore{BucketId: 1, AtHlc: 1})
	if err != nil {
		t.Fatal(err)
	}
	c.converge(t)
	return c, b
}

// Changing a bucket on a stale node must not put it back into the restoring state. A merge keeps
// the later bucket entry as a whole, so the change must start from the current entry.
func TestChangeOnStaleNodeKeepsBucketOpen(t *testing.T) {
	for _, op := range []string{"alter", "allow partial"} {
		t.Run(op, func(t *testing.T) {
			c, b := restoringCluster(t)
			ctx := t.Context()
			c.setDead(nodeID(2), true)
			if err := c.node(0).Catalog().FinishRestore(ctx, b); err != nil {
				t.Fatal(err)
			}
			c.setDead(nodeID(2), false)
			var err error
			want := b.entry.GetBucket().GetDurability()
			if op == "alter" {
				want = pb.Durability_DURABILITY_MEMORY
				_, err = c.node(2).Catalog().Alter(ctx, &pb.AlterBucketRequest{Name: b.Name, Durability: want})
			} else {
				_, err = c.node(2).Catalog().AllowPartialRestore(ctx, b)
			}
			if err != nil {
				t.Fatal(err)
			}
			c.converge(t)
			if e := c.node(0).catalog.entry(b.Name); activeRestore(e) != nil || e.GetBucket().GetDurability() != want {
				t.Errorf("the bucket is %v, want it open with durability %v", e, want)
			}
		})
	}
}
