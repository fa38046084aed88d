package metadata

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func tableWithProtection(name string, on bool) *pb.Bucket {
	return &pb.Bucket{
		Name: name, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
		Schema: fmt.Appendf(nil, `{"Format":"dynamodb/1","Name":%q,"DeletionProtection":%t}`, name, on),
	}
}

func setProtection(t *testing.T, m *Manager, name string, on bool) error {
	return errorOf(m.Catalog().Alter(WithTableAccess(t.Context()), &pb.AlterBucketRequest{
		Name: name, IfSchema: tableWithProtection(name, !on).Schema, Schema: tableWithProtection(name, on).Schema,
	}))
}

func TestDropThroughNodeThatMissedTheProtection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrapCluster(t, 3)
		_, _, err := c.node(0).Catalog().Create(t.Context(), tableWithProtection("t", false))
		c.setDead(nodeID(2), true)
		if err := errors.Join(err, setProtection(t, c.node(0), "t", true)); err != nil {
			t.Fatal(err)
		}
		c.setDead(nodeID(2), false)
		if _, err := c.node(2).Catalog().Drop(t.Context(), "t"); !errors.Is(err, ErrInvalidBucketSettings) {
			t.Fatalf("dropping a protected table returned %v", err)
		}
		if err := errors.Join(setProtection(t, c.node(0), "t", false), errorOf(c.node(2).Catalog().Drop(t.Context(), "t"))); err != nil {
			t.Errorf("without the protection: %v", err)
		}
	})
}

func TestDropAndProtectionNeverBothSucceed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrapCluster(t, 3)
		// The drop's node is far away, so the protection can pass through the others while the drop awaits its replies.
		c.setMessageFilter(func(from, to ring.NodeID) bool {
			if from == nodeID(2) {
				time.Sleep(rand.N(100 * time.Millisecond))
			}
			if to == nodeID(2) {
				time.Sleep(200 * time.Millisecond)
			}
			return true
		})
		for i := range 20 {
			name := fmt.Sprint("t", i)
			if _, _, err := c.node(0).Catalog().Create(t.Context(), tableWithProtection(name, false)); err != nil {
				t.Fatal(err)
			}
			var dropErr error
			var drop sync.WaitGroup
			drop.Go(func() { _, dropErr = c.node(2).Catalog().Drop(t.Context(), name) })
			time.Sleep(time.Duration(i) * 10 * time.Millisecond)
			protectErr := setProtection(t, c.node(0), name, true)
			if drop.Wait(); (dropErr == nil) == (protectErr == nil) {
				t.Errorf("%s: the drop returned %v, and the protection %v", name, dropErr, protectErr)
			}
		}
		time.Sleep(time.Minute) // for the last messages
	})
}

func TestRestoredTablesThatCanBeDropped(t *testing.T) {
	c, ctx := bootstrapCluster(t, 1), t.Context()
	catalog, renamed := c.node(0).Catalog(), tableWithProtection("t", true)
	renamed.Name = "copy"
	b, err := catalog.CreateForRestore(ctx, renamed, &peerpb.Restore{})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(catalog.FinishRestore(ctx, b), errorOf(catalog.Drop(ctx, "copy"))); err != nil {
		t.Errorf("a copy with another name: %v", err)
	}
	_, err = catalog.CreateForRestore(ctx, tableWithProtection("t", true), &peerpb.Restore{})
	if err := errors.Join(err, errorOf(catalog.Drop(ctx, "t"))); err != nil {
		t.Errorf("an unfinished restore: %v", err)
	}
}
