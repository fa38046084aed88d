package metadata

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// createAt creates a bucket with default settings through a node.
func (c *cluster) createAt(node int, name string, stopped ...string) error {
	_, _, err := c.node(node).Catalog().Create(c.t.Context(), &pb.Bucket{Name: name}, stopped...)
	return err
}

// dropMissing drops the bucket b through node 0, and checks which nodes the drop has missed.
func (c *cluster) dropMissing(want ...string) {
	c.t.Helper()
	if missed, err := c.node(0).Catalog().Drop(c.t.Context(), "b"); err != nil || !slices.Equal(missed, want) {
		c.t.Fatalf("the drop missed %v, want %v: %v", missed, want, err)
	}
}

func wantSilentNodes(t *testing.T, err error, want ...string) {
	t.Helper()
	if e, ok := errors.AsType[*UnconfirmedDropError](err); !ok || !slices.Equal(e.Silent, want) {
		t.Fatalf("got %v, want a refusal that names %v", err, want)
	}
}

func TestReuseNeedsAllNodesButOne(t *testing.T) {
	for name, remedy := range map[string]func(*cluster) error{
		"another name": func(c *cluster) error { return c.createAt(1, "other") },
		"stopped":      func(c *cluster) error { return c.createAt(1, "b", "n3", "n4") },
		"declared dead": func(c *cluster) error {
			return errors.Join(c.node(1).DeclareDead(c.t.Context(), nodeID(3)), c.createAt(1, "b"))
		},
		"one node returns": func(c *cluster) error {
			c.setMessageFilter(onlyBetween(0, 1, 2, 3))
			return c.createAt(1, "b")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clusterWithBucket(t, 5)
				c.setMessageFilter(onlyBetween(0, 1, 2)) // the others still seem alive
				c.dropMissing("n3", "n4")
				wantSilentNodes(t, c.createAt(1, "b"), "n3", "n4")
				wantSilentNodes(t, c.createAt(1, "b", "n2"), "n3", "n4")
				_, err := c.node(2).Catalog().CreateForRestore(t.Context(), &pb.Bucket{Name: "b"}, &peerpb.Restore{})
				wantSilentNodes(t, err, "n3", "n4")
				if err := c.createAt(1, "b", "n3", "typo"); !errors.Is(err, ErrInvalidBucketSettings) {
					t.Errorf("with an unknown stopped node: %v", err)
				}
				if err := remedy(c); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestReuseThroughNodeThatMissedTheDrop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithBucket(t, 5)
		c.setMessageFilter(onlyBetween(0, 1, 2))
		c.dropMissing("n3", "n4")
		c.setMessageFilter(onlyBetween(1, 2, 3))
		wantSilentNodes(t, c.createAt(3, "b"), "n0", "n4")
	})
}

// Programs create their buckets at every start, also through a node that knows only of the drop.
func TestCreatingExistingBucketNeedsOnlyMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithBucket(t, 5)
		c.dropMissing()
		c.setMessageFilter(onlyBetween(0, 1, 2, 3))
		if err := c.createAt(0, "b"); err != nil {
			t.Fatal(err)
		}
		c.setMessageFilter(onlyBetween(2, 3, 4))
		if err := errors.Join(c.createAt(4, "b"), c.createAt(2, "b")); err != nil {
			t.Error(err)
		}
	})
}

func TestReuseCountsJoiningAndDepartingNodes(t *testing.T) {
	t.Run("joining", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithBucket(t, 3)
			c.installEpochs(t, beginRebalance(t, c.node(0).Snapshot().Epoch, 0, 1, 2, 3))
			c.add(nodeID(3), "n3")
			c.converge(t)
			b, err := c.node(0).Catalog().Alter(t.Context(), &pb.AlterBucketRequest{Name: "b"})
			if err != nil || len(b.MissedNodes) > 0 {
				t.Fatalf("a change with all nodes up: %+v, %v", b, err)
			}
			c.setMessageFilter(onlyBetween(0, 1))
			c.dropMissing("n2", "n3")
			wantSilentNodes(t, c.createAt(0, "b"), "n2", "n3")
		})
	})
	t.Run("departing", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := clusterWithBucket(t, 4)
			joint := beginRebalance(t, c.node(0).Snapshot().Epoch, 0, 1, 2)
			c.installEpochs(t, joint, mustEpoch(joint.Commit()))
			c.setMessageFilter(onlyBetween(0, 1))
			c.dropMissing("n2", "n3")
			wantSilentNodes(t, c.createAt(0, "b"), "n2", "n3")
		})
	})
}

func TestFailedDropHasNoEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithBucket(t, 3)
		c.setMessageFilter(onlyBetween(1, 2))
		_, err := c.node(0).Catalog().Drop(t.Context(), "b")
		if e, ok := errors.AsType[*MajorityError](err); !ok || !e.NotAttempted {
			t.Errorf("got %v, want a rejection", err)
		}
		c.setMessageFilter(nil)
		c.converge(t)
		if _, exists := c.node(1).Snapshot().Bucket("b"); !exists {
			t.Error("the failed drop destroyed the bucket")
		}
	})
}

// A partition between the two rounds of a drop leaves the drop on one node.
func TestRepeatedDropReachesMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithBucket(t, 3)
		catalog := c.node(0).Catalog()
		c.setMessageFilter(func(_, _ ring.NodeID) bool { return !catalog.entry("b").GetDropped() })
		for range 2 {
			_, err := catalog.Drop(t.Context(), "b")
			if !errors.Is(err, ErrNoMajority) || !strings.Contains(err.Error(), "repeat the drop") {
				t.Fatalf("got %v, want the advice to repeat the drop", err)
			}
		}
		c.setMessageFilter(nil)
		if _, err := catalog.Drop(t.Context(), "b"); !errors.Is(err, ErrUnknownBucket) {
			t.Errorf("the repeated drop: %v", err)
		}
		if _, exists := c.node(1).Snapshot().Bucket("b"); exists {
			t.Error("a majority still serves the bucket")
		}
	})
}

// A purge that only the creating node knows of raises its generation above that of a drop that it has missed.
func TestReuseThroughNodeThatKnowsOnlyOfPurge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clusterWithBucket(t, 5)
		c.dropMissing()
		if n, err := c.node(0).Catalog().PurgeDropped(t.Context(), c.now()); n != 1 {
			t.Fatalf("purged %d names: %v", n, err)
		}
		c.setMessageFilter(onlyBetween(1, 2, 3, 4))
		if err := c.createAt(1, "x"); err != nil {
			t.Fatal(err)
		}
		c.setMessageFilter(onlyBetween(1, 2, 3))
		if _, err := c.node(1).Catalog().Drop(t.Context(), "x"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		c.setMessageFilter(onlyBetween(0, 1, 2))
		wantSilentNodes(t, c.createAt(0, "x"), "n3", "n4")
		if err := c.createAt(0, "b"); err != nil {
			t.Errorf("all nodes knew of the purged drop: %v", err)
		}
	})
}
