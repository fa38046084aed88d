package integration

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// scrubMetric returns one of a node's scrub metrics.
func (c *cluster) scrubMetric(at int, name string) int {
	c.t.Helper()
	return int(c.metricValue(at, "scrub_"+name))
}

// newScrubCluster starts a cluster with anti-entropy disabled. If passes is set, nodes scrub
// continuously; otherwise they detect corruption only on reads.
func newScrubCluster(t *testing.T, passes bool) *cluster {
	return newCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) {
		cfg.RepairInterval, cfg.ScrubInterval, cfg.ScrubRate = 0, time.Second, 1<<30
		if !passes {
			cfg.ScrubRate = 0
		}
	}})
}

// corruptItems flips a bit of each item on a node that is down.
func (c *cluster) corruptItems(at int, bucket uint64, keys ...*pb.ItemKey) {
	c.t.Helper()
	s := c.Storage(at)
	for _, k := range keys {
		stored := storage.Key{
			Bucket: bucket, Token: uint64(ring.TokenOf(bucket, k.GetPartitionKey())), Partition: k.GetPartitionKey(), Sort: k.GetSortKey(),
		}
		if err := s.FaultInjector().InjectCorruption(context.Background(), stored); err != nil {
			c.t.Fatal(err)
		}
		if _, err := s.Get(context.Background(), stored); err == nil {
			c.t.Fatalf("%q is not damaged on %s", k.GetPartitionKey(), c.Name(at))
		}
	}
	if err := s.Close(); err != nil {
		c.t.Fatal(err)
	}
}

// countDifferences returns the total number of differences between all pairs of the given nodes.
func (c *cluster) countDifferences(nodes []int) (n uint64) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	for _, a := range nodes {
		for _, b := range nodes {
			if a >= b {
				continue
			}
			by, with := c.ID(a), c.ID(b)
			got, err := c.Admin(a).Compare(ctx, &pb.CompareRequest{NodeId: by[:], WithId: with[:], Look: true})
			if err != nil {
				c.t.Fatal(err)
			}
			n += got.GetUnlike() + got.GetPartitionsDiffered()
		}
	}
	return n
}

// The scrub finds corrupt records that are never read and repairs them from other owners. Reads of
// all replicas meanwhile return correct data or fail. Afterward all replicas are equal.
func TestScrubRepairs(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newScrubCluster(t, true)
		// The values are large enough to be stored separately from their keys after a restart.
		valueOf := func(k *pb.ItemKey) string { return strings.Repeat(string(k.GetPartitionKey()), 100) }
		var keys []*pb.ItemKey
		for i := range 60 {
			k := key(fmt.Sprint("item-", i), "")
			c.put(0, &pb.PutRequest{
				Bucket: "default", Key: k, Value: []byte(valueOf(k)), Options: &pb.WriteOptions{W: levelAll},
			})
			if owners, _ := c.Owners("default", k.GetPartitionKey()); slices.Contains(owners, 1) {
				keys = append(keys, k)
			}
		}
		if len(keys) < 10 {
			t.Fatalf("only %d items to damage", len(keys))
		}
		id := c.lookUpBucket(0, "default").GetId()
		c.Crash(1)
		c.corruptItems(1, id, keys...)
		c.Start(1)
		watched := keys[0]
		wantValue := valueOf(watched)
		c.Eventually("all items are repaired", func() bool {
			got, err := c.tryGet(0, &pb.GetRequest{Bucket: "default", Key: watched, Options: &pb.ReadOptions{R: levelAll}})
			if err == nil && !slices.Equal(valuesOf(got.GetVersions()), []string{wantValue}) {
				t.Errorf("read %q, want %s", valuesOf(got.GetVersions()), wantValue)
			}
			return c.scrubMetric(1, "mended_total") >= len(keys)
		})
		for _, k := range keys {
			c.checkValues(2, "default", k, valueOf(k))
		}
		if n := c.countDifferences([]int{0, 1, 2, 3, 4}); n != 0 {
			t.Errorf("%d differences after the repair", n)
		}
		scrubbed := c.scrubMetric(1, "records_total")
		c.Eventually("scrubbing continues", func() bool { return c.scrubMetric(1, "records_total") > scrubbed+2*len(keys) })
		for name, want := range map[string]int{"damaged_total": len(keys), "mended_total": len(keys), "waiting": 0} {
			if got := c.scrubMetric(1, name); got != want {
				t.Errorf("%s is %d, want %d", name, got, want)
			}
		}
		c.SetClockOffset(1, -time.Hour)
		scrubbed = c.scrubMetric(1, "records_total")
		c.Eventually("scrubbing continues after the clock is set back", func() bool {
			return c.scrubMetric(1, "records_total") > scrubbed+2*len(keys)
		})
	})
}

// While another owner is down, a corrupt item is excluded from quorums but still stores writes
// coordinated by another owner, even after a restart. When the down owner returns, the versions
// that only it held are preserved.
func TestCorruptionWhileOwnerIsDown(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newScrubCluster(t, false)
		k := key("item", "")
		owners, _ := c.Owners("default", k.GetPartitionKey())
		corrupt, downOwner, third := owners[0], owners[1], owners[2]
		strict := pb.QuorumMode_QUORUM_MODE_STRICT
		c.put(0, &pb.PutRequest{Bucket: "default", Key: k, Value: []byte("first"), Options: &pb.WriteOptions{W: levelAll}})
		c.waitHintsDrained() // a hint for a slow owner would restore the item
		id := c.lookUpBucket(0, "default").GetId()
		for _, i := range []int{corrupt, third} {
			c.Crash(i)
		}
		c.crashAndWaitDead(downOwner)
		s := c.Storage(third)
		stored := storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, k.GetPartitionKey())), Partition: k.GetPartitionKey()}
		if err := s.FaultInjector().InjectLoss(context.Background(), stored, false); err != nil {
			t.Fatal(err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		c.corruptItems(corrupt, id, k)
		c.startAndWaitReady(corrupt, third)
		checkNoQuorum := func() {
			t.Helper()
			for _, at := range []int{corrupt, third} {
				got, err := c.tryGet(at, &pb.GetRequest{
					Bucket: "default", Key: k, Options: &pb.ReadOptions{R: levelQuorum, Mode: strict},
				})
				if err == nil {
					t.Errorf("a quorum read counted the corrupt replica: %q", valuesOf(got.GetVersions()))
				}
			}
		}
		checkNoQuorum()
		c.Eventually("the item awaits repair", func() bool { return c.scrubMetric(corrupt, "waiting") == 1 })
		checkNoQuorum()
		c.put(corrupt, &pb.PutRequest{
			Bucket: "default", Key: k, Value: []byte("second"),
			Options: &pb.WriteOptions{W: consistencyReplicas(2), Mode: strict},
		})
		checkNoQuorum()
		got := c.get(corrupt, &pb.GetRequest{
			Bucket: "default", Key: k, Options: &pb.ReadOptions{R: levelOne, Mode: strict},
		})
		if !slices.Equal(valuesOf(got.GetVersions()), []string{"second"}) {
			t.Errorf("the intact replica returned %q", valuesOf(got.GetVersions()))
		}
		c.Crash(corrupt)
		c.startAndWaitReady(corrupt)
		c.Eventually("the item awaits repair after a restart", func() bool {
			return c.scrubMetric(corrupt, "waiting") == 1
		})
		checkNoQuorum()
		c.startAndWaitReady(downOwner)
		c.Eventually("the item is repaired", func() bool {
			return c.scrubMetric(corrupt, "mended_total") == 1 && c.scrubMetric(corrupt, "waiting") == 0
		})
		c.checkValues(corrupt, "default", k, "first", "second")
		// Poll, because a hint may still be in flight.
		c.Eventually("all replicas are equal", func() bool { return c.countDifferences(owners) == 0 })
	})
}

// A corrupt item with no other replica cannot be repaired. It stays unreadable, and the node logs
// why.
func TestCorruptionOfOnlyReplica(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newScrubCluster(t, true)
		c.createBucket(&pb.Bucket{Name: "single", N: 1, R: consistencyReplicas(1), W: consistencyReplicas(1)})
		k := key("item", "")
		c.put(0, &pb.PutRequest{Bucket: "single", Key: k, Value: []byte("v")})
		owners, _ := c.Owners("single", k.GetPartitionKey())
		id := c.lookUpBucket(0, "single").GetId()
		c.Crash(owners[0])
		c.corruptItems(owners[0], id, k)
		c.startAndWaitReady(owners[0])
		c.Eventually("the corruption is detected", func() bool { return c.scrubMetric(owners[0], "waiting") == 1 })
		for at := range c.Size() {
			if got, err := c.tryGet(at, &pb.GetRequest{Bucket: "single", Key: k}); err == nil {
				t.Errorf("read %q through %s", valuesOf(got.GetVersions()), c.Name(at))
			}
		}
		if log := c.Log(owners[0]); !strings.Contains(log, "no other node owns a replica of it") {
			t.Error("the log does not say why")
		}
	})
}

func TestFirstScrubOfAnEmptyStoreStartsAtOnce(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		c.EventuallyWithin(50*time.Second, "the first pass ends before its usual delay of a minute", func() bool {
			return strings.Contains(c.Log(0), "scrub finished")
		})
	})
}
