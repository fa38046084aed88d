package integration

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// waitBucketOnlyOnOwners waits until each item of a bucket is stored on its n owners and on no other node.
func (c *cluster) waitBucketOnlyOnOwners(bucket *pb.Bucket, n int, keys []*pb.ItemKey) {
	c.t.Helper()
	why := ""
	defer func() {
		if c.t.Failed() {
			c.t.Log(why)
		}
	}()
	c.EventuallyWithin(3*time.Minute, fmt.Sprintf("all items of %s are on %d owners, and nowhere else",
		bucket.GetName(), n), func() bool {
		e := c.Node(c.runningNodes()[0]).Epoch()
		for _, key := range keys {
			k := storage.Key{Bucket: bucket.GetId(), Token: uint64(ring.TokenOf(bucket.GetId(), key.GetPartitionKey())), Partition: key.GetPartitionKey()}
			var holders []ring.NodeID
			for _, i := range c.runningNodes() {
				if s, err := c.Node(i).Store().Get(context.Background(), k); err == nil && len(s.Versions) > 0 {
					holders = append(holders, c.ID(i))
				}
			}
			owners := slices.Clone(e.Owners(e.PartitionOf(ring.Token(k.Token)), e.Column(bucket.GetId(), int(max(bucket.GetSharedGroup(), bucket.GetN())))))
			slices.SortFunc(owners, ring.NodeID.Compare)
			if slices.SortFunc(holders, ring.NodeID.Compare); !slices.Equal(owners, holders) || len(owners) != n {
				why = fmt.Sprintf("%s is on %v, its owners are %v", k.Partition, holders, owners)
				return false
			}
		}
		return true
	})
}

// minCounterWrites is the minimum number of writes to each counter.
const minCounterWrites = 20

// runCounterWorkload writes increasing numbers to one item and reads each back at strict quorum, varying the
// nodes. It returns an error on a stale read.
func (c *cluster) runCounterWorkload(ctx context.Context, bucket string, k *pb.ItemKey, by int) (writes int, err error) {
	for last := 0; ctx.Err() == nil || writes < minCounterWrites; writes++ {
		at := c.runningNodes()[(by+writes)%len(c.runningNodes())]
		_, err := c.tryPut(at, &pb.PutRequest{Bucket: bucket, Key: k, Value: fmt.Append(nil, writes+1), Options: strictWrite})
		if err == nil {
			last = writes + 1
		}
		at = c.runningNodes()[(by+writes/2+1)%len(c.runningNodes())]
		got, err := c.tryGet(at, &pb.GetRequest{Bucket: bucket, Key: k, Options: strictRead})
		if err != nil {
			continue // requests may time out during a rebalance
		}
		read := 0
		if v := got.GetVersions(); len(v) > 0 {
			read, _ = strconv.Atoi(string(v[0].GetValue()))
		}
		if read < last {
			return writes, fmt.Errorf("%s reads %d after %d was acknowledged", k.GetPartitionKey(), read, last)
		}
		time.Sleep(5 * time.Millisecond) // leave CPU for the rebalance
	}
	return writes, nil
}

func replicationChange(name string, n uint32) *pb.RingChange {
	return &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: name, N: n}
}

// A bucket's replication factor is raised and then lowered under load, while another bucket is
// unchanged. No strict read is stale, all owners have all data, and surplus replicas are dropped.
func TestResizeBucket(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 5})
	for _, name := range []string{"carts", "other"} {
		c.createBucket(&pb.Bucket{Name: name, N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
	}
	carts, other := c.lookUpBucket(0, "carts"), c.lookUpBucket(0, "other")
	var keys []*pb.ItemKey
	for i := range 40 {
		k := key(fmt.Sprint("item-", i), "")
		keys = append(keys, k)
		for _, bucket := range []string{"carts", "other"} {
			c.put(i%5, &pb.PutRequest{
				Bucket: bucket, Key: k, Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
			})
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	var counters sync.WaitGroup
	counts := make([]int, 4)
	for i := range counts {
		counters.Go(func() {
			var err error
			if counts[i], err = c.runCounterWorkload(ctx, "carts", key(fmt.Sprint("counter-", i), ""), i); err != nil {
				t.Error(err)
			}
		})
	}
	defer counters.Wait()
	defer stop()
	check := func(n int) {
		t.Helper()
		for i := range c.Size() {
			c.Eventually(fmt.Sprintf("%s has %d replicas at %s", carts.GetName(), n, c.Name(i)), func() bool {
				return c.lookUpBucket(i, "carts").GetN() == uint32(n)
			})
		}
		c.waitBucketOnlyOnOwners(carts, n, keys)
		c.waitBucketOnlyOnOwners(other, 3, keys)
		for i, k := range keys {
			c.checkValues(i%5, "carts", k, fmt.Sprint(i))
		}
	}
	wantReason(t, "more replicas than nodes", c.tryApplyRingChange(replicationChange("carts", 6)),
		pb.Reason_REASON_RING_CHANGE)
	wantReason(t, "an unknown bucket", c.stageRingChanges(0, replicationChange("none", 2)),
		pb.Reason_REASON_UNKNOWN_BUCKET)
	for _, n := range []int{5, 2} {
		c.applyRingChanges(n%5, replicationChange("carts", uint32(n)))
		check(n)
	}
	stop()
	counters.Wait()
	t.Logf("%v writes", counts)
}

// A bucket's replicas per datacenter are set, changed and cleared under load. No strict read is
// stale, the owners are correctly placed and have all data, and surplus replicas are dropped.
func TestResizeByDatacenter(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 6, Configure: func(i int, c *config.Config) {
		c.Zone = []string{"eu/1", "us/1", "eu/2", "us/2", "eu/3", "us/3"}[i]
	}})
	c.createBucket(&pb.Bucket{Name: "carts", N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
	carts := c.lookUpBucket(0, "carts")
	var keys []*pb.ItemKey
	for i := range 30 {
		k := key(fmt.Sprint("item-", i), "")
		keys = append(keys, k)
		c.put(i%6, &pb.PutRequest{
			Bucket: "carts", Key: k, Value: fmt.Append(nil, i), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	ctx, stop := context.WithCancel(context.Background())
	var counters sync.WaitGroup
	for i := range 3 {
		counters.Go(func() {
			if _, err := c.runCounterWorkload(ctx, "carts", key(fmt.Sprint("counter-", i), ""), i); err != nil {
				t.Error(err)
			}
		})
	}
	defer counters.Wait()
	defer stop()
	changeFor := func(n, eu, us uint32) *pb.RingChange {
		change := replicationChange("carts", n)
		change.Datacenters = make(map[string]uint32)
		for name, n := range map[string]uint32{"eu": eu, "us": us} {
			if n > 0 {
				change.Datacenters[name] = n
			}
		}
		return change
	}
	wantReason(t, "more than there are nodes", c.tryApplyRingChange(changeFor(5, 4, 1)), pb.Reason_REASON_RING_CHANGE)
	wantReason(t, "N differs from the sum over datacenters",
		c.tryApplyRingChange(changeFor(4, 3, 2)), pb.Reason_REASON_RING_CHANGE)
	for _, want := range []struct{ eu, us int }{{3, 2}, {0, 3}, {}} {
		n, change := want.eu+want.us, changeFor(0, uint32(want.eu), uint32(want.us))
		if n == 0 {
			n, change = 3, replicationChange("carts", 3)
		}
		c.applyRingChanges(n, change)
		for i := range c.Size() {
			c.Eventually("all nodes know "+fmt.Sprint(want), func() bool {
				b := c.lookUpBucket(i, "carts")
				return b.GetN() == uint32(n) && b.GetDatacenters()["eu"] == uint32(want.eu) && b.GetDatacenters()["us"] == uint32(want.us)
			})
		}
		c.waitBucketOnlyOnOwners(carts, n, keys)
		e := c.Node(0).Epoch()
		for p := range e.Partitions() {
			for _, g := range e.Groups(p, e.Column(carts.GetId(), 3)) {
				if held := map[string]int{"eu": want.eu, "us": want.us}[g.Datacenter]; want.us > 0 && len(g.Owners) != held {
					t.Fatalf("partition %d has %d owners in %s, want %d", p, len(g.Owners), g.Datacenter, held)
				}
			}
		}
		for i, k := range keys {
			c.checkValues(i%6, "carts", k, fmt.Sprint(i))
		}
	}
}

// Replica watermarks must carry over when a bucket's N changes. Otherwise purged data could be
// resurrected from another node.
func TestResizeKeepsWatermarks(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Configure: withFrequentWatermarkRounds})
	for i := range 40 {
		c.put(i%c.Size(), &pb.PutRequest{Key: key(fmt.Sprint("item-", i), ""), Value: []byte("x")})
	}
	c.Eventually("GC thresholds are set", func() bool {
		return c.metricSum("round_partitions_total") >= 4*roundTestPartitions
	})
	before := make([][]storage.Watermarks, c.Size())
	numMarks := 0
	for i := range before {
		before[i] = c.Node(i).Store().WatermarkStore().All()
		numMarks += len(before[i])
	}
	if numMarks < 2*roundTestPartitions {
		t.Fatalf("only %d replica watermarks", numMarks)
	}
	e := c.applyRingChanges(0, replicationChange("default", 5))
	group := e.Column(c.lookUpBucket(0, "default").GetId(), 3)
	if group <= ring.MaxReplicas {
		t.Fatalf("the bucket is in replication group %d", group)
	}
	for i, nodeMarks := range before { // no watermark round starts this soon after a rebalance
		for _, marks := range nodeMarks {
			first, _ := e.PartitionRange(marks.Partition)
			if now := c.Node(i).Store().WatermarksFor(group, uint64(first)); now.LowWatermark < marks.LowWatermark ||
				now.GCThreshold < marks.GCThreshold || now.Rebuilding {
				t.Errorf("%s has watermarks %+v, had %+v", c.Name(i), now, marks)
			}
		}
	}
	c.Eventually("watermark rounds resume", func() bool {
		first, _ := e.PartitionRange(0)
		return c.Node(0).Store().WatermarksFor(group, uint64(first)).LowWatermark > before[0][0].LowWatermark
	})
}

// A node detects a disk rollback just as a bucket's N changes. Its replica of that bucket must also
// be excluded from quorums.
func TestResizeWhileRebuilding(t *testing.T) { synctest.Test(t, testResizeWhileRebuilding) }

func testResizeWhileRebuilding(t *testing.T) {
	c := memcluster.StartWithOptions(t, func(o *node.Options) { o.ManualMoves = true }, "a", "b", "c")
	// Stop the peers, which would otherwise rebuild the node at once.
	c.Nodes[0].Stop()
	c.Nodes[2].Stop()
	n := c.Nodes[1].Real()
	id := hooks(n).BucketID("default")
	e := n.Epoch()
	begun, err := e.Begin(e.Base.Renumber(e.Base.Version()+1), ring.Resize{Bucket: id, Made: 3, To: 2})
	if err != nil {
		t.Fatal(err)
	}
	release := hooks(n).LockWatermarks()
	var both sync.WaitGroup
	both.Go(func() {
		if err := hooks(n).DeliverEpoch(t.Context(), begun); err != nil {
			t.Error(err)
		}
	})
	synctest.Wait() // the new epoch waits for the lock
	both.Go(hooks(n).SimulateDiskRollback)
	synctest.Wait() // the rollback handler waits behind it, with the partitions of the old epoch
	release()
	both.Wait()
	for p := range begun.Partitions() {
		group := begun.Column(id, 3)
		first, _ := begun.PartitionRange(p)
		if marks := n.Store().WatermarksFor(group, uint64(first)); begun.IsOwner(p, group, n.ID()) &&
			!marks.Rebuilding {
			t.Fatalf("partition %d is not excluded from quorums: %+v", p, marks)
		}
	}
}

// tryApplyRingChange stages and applies a ring change, and withdraws it if it cannot be applied.
func (c *cluster) tryApplyRingChange(change *pb.RingChange) error {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	if err := c.stageRingChanges(0, change); err != nil {
		return err
	}
	_, err := c.Admin(0).ApplyChanges(ctx, &pb.ApplyChangesRequest{})
	if err != nil {
		// Withdraw the change, because it would block later ones.
		_, _ = c.Admin(0).StageChanges(ctx, &pb.StageChangesRequest{WithdrawAll: true})
	}
	return err
}
