package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
)

var nineReplicas = ring.Centers{"dc0": 3, "dc1": 3, "dc2": 3}

// inDatacentersOf puts the first size nodes in dc0, the next ones in dc1, and so on.
func inDatacentersOf(size int) func(int, *config.Config) {
	return func(i int, cfg *config.Config) { cfg.Zone, cfg.Partitions = fmt.Sprintf("dc%d/%d", i/size, i), 4 }
}

func placementChange(bucket string, centers ring.Centers) *pb.RingChange {
	return &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: bucket, Datacenters: centers}
}

// putAndGetTen writes ten items with a strict quorum, and reads them back. The items are new for each value.
func (c *cluster) putAndGetTen(db *client.Client, bucket, value string, minReplicas int) {
	c.t.Helper()
	for i := range 10 {
		k := client.NewKey(fmt.Sprint(value, i), "")
		put, err := db.Put(c.t.Context(), bucket, k, []byte(value), client.Strict())
		must(c.t, err)
		got, err := db.Get(c.t.Context(), bucket, k, client.Strict())
		must(c.t, err)
		if len(got.Versions) != 1 || string(got.Versions[0].Value) != value {
			c.t.Fatalf("%s: got %v, want %q", bucket, got.Versions, value)
		}
		if min(put.Acknowledged, got.Answered) < minReplicas {
			c.t.Fatalf("%s: %d acknowledgments and %d answers, want %d", bucket, put.Acknowledged, got.Answered, minReplicas)
		}
	}
}

func TestNineReplicasSurviveFailures(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 9, Configure: inDatacentersOf(3)})
		local := consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM)
		c.createBucket(&pb.Bucket{Name: "carts", Datacenters: nineReplicas, R: local, W: local})
		c.createBucket(&pb.Bucket{Name: "accounts", Datacenters: nineReplicas, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		db := c.Client()
		transact := func() {
			t.Helper()
			item := client.ItemRef{Bucket: "accounts", Key: client.NewKey("ann", "")}
			_, err := db.Transactions().Write(t.Context(), []client.Action{item.Put([]byte("1"))})
			must(t, err)
		}
		transact()
		routing, err := db.Ring(t.Context())
		must(t, err)
		for _, b := range routing.Buckets {
			if b.Name != "default" && len(routing.Epoch.Owners(0, b.SharedGroup)) != 9 {
				t.Errorf("bucket %s does not have nine owners: %+v", b.Name, b)
			}
		}
		c.waitClientCoordinatedRead(db, "accounts", client.NewKey("ann", ""))

		for _, i := range []int{0, 3, 6} {
			c.Crash(i)
		}
		for name := range nineReplicas {
			c.putAndGetTen(c.Client(client.InDatacenter(name)), "carts", name, 2)
		}
		c.startAndWaitReady(0, 3, 6)

		for _, region := range [][]int{{0, 1, 2}, {3, 4, 5}, {6, 7, 8}} {
			for _, i := range region {
				c.Crash(i)
			}
			c.putAndGetTen(db, "accounts", fmt.Sprint(region), 5)
			transact()
			c.startAndWaitReady(region...)
		}
	})
}

func TestResizeAndRestoreNineReplicas(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		withArchive := newArchiveConfigurer(t)
		c := newCluster(t, testcluster.Options{Nodes: 9, Configure: func(i int, cfg *config.Config) {
			withArchive(i, cfg)
			inDatacentersOf(3)(i, cfg)
		}})
		c.setArchiving(true)
		c.waitArchived(0)
		c.applyRingChanges(0, placementChange("default", nineReplicas))
		c.createBucket(&pb.Bucket{Name: "carts", Datacenters: nineReplicas, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		if group := c.lookUpBucket(0, "carts").GetSharedGroup(); group != 9 {
			t.Fatalf("the bucket is in group %d, but this test needs a number that equals its N", group)
		}
		var keys []*pb.ItemKey
		for i := range 20 {
			keys = append(keys, key(fmt.Sprint("item-", i), ""))
			// The owners are still streaming, so their answers could not prove an undeclared attempt.
			c.put(i%9, &pb.PutRequest{Bucket: "carts", Key: keys[i], Value: fmt.Append(nil, i), Attempt: pb.Attempt_ATTEMPT_FIRST})
		}
		for _, change := range []*pb.RingChange{
			placementChange("group-of:carts", ring.Centers{"dc0": 3, "dc1": 3}), placementChange("carts", nineReplicas),
			replicationChange("carts", 3), placementChange("carts", nineReplicas),
		} {
			c.resizeUnderLoad("carts", change)
			b, want := c.lookUpBucket(0, "carts"), int(change.GetN())+ring.Centers(change.GetDatacenters()).Replicas()
			if int(b.GetN()) != want {
				t.Fatalf("after %v, N is %d", change, b.GetN())
			}
			c.waitBucketOnlyOnOwners(b, want, keys)
		}

		c.alterBucket(&pb.AlterBucketRequest{Name: "carts", W: consistencyReplicas(8)})
		want := c.bucketContents(0, "carts")
		time.Sleep(2 * time.Second)
		c.waitArchived(0)
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "carts", To: "copy"})
		restored := c.lookUpBucket(0, "copy")
		if !maps.Equal(restored.GetDatacenters(), nineReplicas) || restored.GetW().GetReplicas() != 8 {
			t.Errorf("the restored bucket is %v, want %v and W=8", restored, nineReplicas)
		}
		c.waitBucketOnlyOnOwners(restored, 9, keys)
		c.wantContents(0, "copy", want)
	})
}

// resizeUnderLoad applies a change, and checks that no strict read of the bucket is stale meanwhile.
func (c *cluster) resizeUnderLoad(bucket string, change *pb.RingChange) {
	ctx, stop := context.WithCancel(c.t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	load.Go(func() {
		if _, err := c.runCounterWorkload(ctx, bucket, key(rand.Text(), ""), 0); err != nil {
			c.t.Error(err)
		}
	})
	c.applyRingChanges(0, change)
}

func TestWidePlacementAsDefault(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		db := newCluster(t, testcluster.Options{Nodes: 8, Configure: inDatacentersOf(4)}).ClientAt(0)
		wide := client.Datacenters{"dc0": 4, "dc1": 4}
		must(t, db.SetBucketDefaults(t.Context(), client.BucketDefaults{Datacenters: wide, W: client.Replicas(8)}))
		for range 2 { // programs create their buckets at every start
			_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: "b"})
			must(t, err)
		}
	})
}

// A move of 15 replicas to other datacenters has the most owners that a request can have.
func TestThirtyJointOwners(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 30, ManualRebalance: true, Configure: inDatacentersOf(5)})
		e, from := c.Node(0).Epoch(), ring.Centers{"dc0": 5, "dc1": 5, "dc2": 5}
		e, err := e.Begin(e.Base.Renumber(e.Base.Version()+1), e.NewSharedGroup(from))
		e, err = c.propagateEpoch(0, e, err).Commit()
		c.propagateEpoch(0, e, err)
		each := consistencyLevel(pb.Level_LEVEL_EACH_QUORUM)
		c.createBucket(&pb.Bucket{Name: "all", Datacenters: from, R: levelAll, W: consistencyReplicas(15)})
		c.createBucket(&pb.Bucket{Name: "each", Datacenters: from, R: each, W: each})
		c.createBucket(&pb.Bucket{Name: "linear", Datacenters: from, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		c.waitRebalanced(0, c.beginRingChanges(0, placementChange("group-of:all", ring.Centers{"dc3": 5, "dc4": 5, "dc5": 5})))
		db := c.Client()
		for bucket, minReplicas := range map[string]int{"all": 15, "each": 3, "linear": 8} {
			c.putAndGetTen(db, bucket, "v", minReplicas)
			if got := len(c.bucketContents(0, bucket)); got != 10 {
				t.Errorf("a scan of %s returned %d items, want 10", bucket, got)
			}
		}
		if owners := c.Node(0).Epoch().ActiveOwners(0, e.Columns()); len(owners) != 30 {
			t.Errorf("the requests had %d owners, want 30", len(owners))
		}
	})
}
