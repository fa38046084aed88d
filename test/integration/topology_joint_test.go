package integration

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
)

// A replica that receives a request from an unknown epoch fetches the epoch and serves it. A
// coordinator with a stale plan replans. The client sees no error in either case.
func TestNodesLearnEpochsFromRequests(t *testing.T) {
	long.Test(t)
	for name, c := range map[string]struct {
		informedNodes func(c *cluster, via int) []int
	}{
		"replicas are late":       {func(_ *cluster, via int) []int { return []int{via} }},
		"the coordinator is late": {func(c *cluster, via int) []int { return c.runningNodes(via) }},
	} {
		t.Run(name, func(t *testing.T) {
			cl := newParallelCluster(t, testcluster.Options{ManualRebalance: true, Configure: withFewPartitions})
			joint := cl.jointEpochForLeave(4, 1)
			k := cl.keysByMovement(joint, true, 1)[0]
			base, next := cl.jointOwners(joint, cl.lookUpBucket(0, "default").GetId(), k)
			via := base[0]
			cl.put(via, &pb.PutRequest{Key: k, Value: []byte("before"), Options: &pb.WriteOptions{W: levelAll}})
			cl.deliverEpoch(joint, c.informedNodes(cl, via)...)
			cl.put(via, &pb.PutRequest{
				Key: k, Value: []byte("in it"),
				Context: cl.get(via, &pb.GetRequest{Key: k, Options: strictRead}).GetContext(),
				Options: &pb.WriteOptions{W: levelAll, Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
			})
			for _, i := range append(base, next...) {
				if have := cl.Node(i).Epoch().Number; have != joint.Number {
					t.Errorf("%s served a request of epoch %d but is at epoch %d", cl.Name(i), joint.Number, have)
				}
			}
			for i := range cl.Size() {
				cl.checkQuorumRead(i, k, "in it")
			}
			cl.stopAll()
			for _, i := range append(base, next...) {
				cl.Start(i) // no peer is up, so the ring must come from its disk
				if have := cl.Node(i).Epoch(); have == nil || have.Number != joint.Number {
					t.Errorf("%s did not persist the epoch at which it served", cl.Name(i))
				}
				cl.Stop(i)
			}
		})
	}
}

// A full rebalance runs under load, with one node down and one that learns of changes late. A
// quorum read never misses an acknowledged write, during the rebalance or after its commit or
// abort. New writes reach a quorum of the next owners; older data is found through both layouts.
func TestRequestsDuringRebalance(t *testing.T) {
	long.Test(t)
	for name, m := range map[string]struct {
		splitFactor int
		end         func(*ring.Epoch) (*ring.Epoch, error)
	}{
		"committed":               {1, (*ring.Epoch).Commit},
		"aborted":                 {1, (*ring.Epoch).Abort},
		"committed, with a split": {2, (*ring.Epoch).Commit},
	} {
		t.Run(name, func(t *testing.T) {
			c := newParallelCluster(t, testcluster.Options{ManualRebalance: true, Configure: withFewPartitions})
			joint := c.jointEpochForLeave(4, m.splitFactor)
			keys := append(c.keysByMovement(joint, true, 12), c.keysByMovement(joint, false, 4)...)
			before, since := keys[:6], keys[6:]
			for i, k := range before {
				c.put(i%c.Size(), &pb.PutRequest{
					Key: k, Value: []byte("before"), Options: &pb.WriteOptions{W: levelAll},
				})
			}
			const staleNode, down = 0, 3
			c.crashAndWaitDead(down)
			c.deliverEpoch(joint, c.runningNodes(staleNode)...)
			for i, k := range since {
				via := c.runningNodes()[i%4]
				c.put(via, &pb.PutRequest{Key: k, Value: []byte("since"), Options: strictWrite})
			}
			c.checkQuorumReadOnAllNodes("before", before)
			c.checkQuorumReadOnAllNodes("since", since)
			for i, k := range before[:3] { // overwrite old values using a read's context
				via := c.runningNodes()[i%4]
				token := c.get(via, &pb.GetRequest{Key: k, Options: strictRead}).GetContext()
				c.put(via, &pb.PutRequest{Key: k, Value: []byte("replaced"), Context: token, Options: strictWrite})
			}
			c.checkQuorumReadOnAllNodes("replaced", before[:3])
			c.checkScanOnAllNodes(joint, keys)

			ended, err := m.end(joint)
			if err != nil {
				t.Fatal(err)
			}
			// No ranges were streamed, so the next owners are only certain to have items that were
			// written, or read at quorum, since the rebalance began.
			c.deliverEpoch(ended, c.runningNodes(staleNode)...)
			c.checkQuorumReadOnAllNodes("since", since)
			c.checkQuorumReadOnAllNodes("replaced", before[:3])
			c.checkQuorumReadOnAllNodes("before", before[3:])
			for i, k := range since {
				via := c.runningNodes()[i%4]
				token := c.get(via, &pb.GetRequest{Key: k, Options: strictRead}).GetContext()
				c.put(via, &pb.PutRequest{Key: k, Value: []byte("after"), Context: token, Options: strictWrite})
			}
			c.checkQuorumReadOnAllNodes("after", since)
			c.startAndWaitReady(down)
			c.Eventually("all nodes have the epoch that ended the rebalance", func() bool {
				return !slices.ContainsFunc(c.runningNodes(), func(i int) bool {
					return c.Node(i).Epoch().Number != ended.Number
				})
			})
			c.checkQuorumReadOnAllNodes("after", since)
			c.waitHintsDrained()
			c.checkQuorumReadOnAllNodes("after", since)
			c.checkScanOnAllNodes(ended, keys)
		})
	}
}

// A fallback holds the only other copy of an acknowledged write, as a hint for a down owner that a
// rebalance removes. The fallback must deliver the state to the current owners before it deletes
// the hint, without waiting for the old owner.
func TestHintsFollowRebalance(t *testing.T) {
	long.Test(t)
	for name, ownerReturns := range map[string]bool{"former owner stays down": false, "former owner returns": true} {
		t.Run(name, func(t *testing.T) {
			const leaving = 4
			c := newParallelCluster(t,
				testcluster.Options{ManualRebalance: true, Configure: func(i int, cfg *config.Config) {
					withFewPartitions(i, cfg)
					withLongSlowReplicaWait(i, cfg)
				}})
			bucket := c.lookUpBucket(0, "default").GetId()
			joint := c.jointEpochForLeave(leaving, 1)
			keys := c.keysByMovement(joint, true, 8)
			c.crashAndWaitDead(leaving)
			for i, k := range keys {
				resp := c.put(i%4, &pb.PutRequest{Key: k, Value: []byte("v"), Options: &pb.WriteOptions{W: levelAll}})
				if resp.GetFallbacks() != 1 {
					t.Fatalf("%q was written to %d fallbacks, want 1", k.GetPartitionKey(), resp.GetFallbacks())
				}
			}
			if c.pendingHints(0) < len(keys) {
				t.Fatalf("%d hints", c.pendingHints(0))
			}
			c.deliverEpoch(joint, c.runningNodes()...)
			ended, err := joint.Commit()
			if err != nil {
				t.Fatal(err)
			}
			c.deliverEpoch(ended, c.runningNodes()...)
			if ownerReturns {
				c.startAndWaitReady(leaving)
			}
			c.waitHintsDrained()
			c.stopAll()
			for _, k := range keys {
				_, next := c.jointOwners(joint, bucket, k)
				numHolders := 0
				for _, i := range next {
					if state, _ := c.storedState(i, bucket, k); len(state.Versions) == 1 {
						numHolders++
					}
				}
				if numHolders < 2 {
					t.Errorf("%q: %d of its owners hold it, and no hint is left", k.GetPartitionKey(), numHolders)
				}
			}
		})
	}
}

// A stale ring view, on a client or a node, costs only an extra forwarding hop.
func TestStaleRingViewIsForwarded(t *testing.T) {
	long.Test(t)
	const leaving = 4
	c := newCluster(t, testcluster.Options{ManualRebalance: true, Configure: withFewPartitions})
	bucket := c.lookUpBucket(0, "default").GetId()
	joint := c.jointEpochForLeave(leaving, 1)
	committed, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	keys := c.keysByMovement(joint, true, 12)
	// A client's stale ring names a former owner, which learns of the change during the first
	// write. Another node with a stale ring also forwards a write to that owner.
	const staleNode = 0
	c.deliverEpoch(joint, c.runningNodes(leaving, staleNode)...)
	c.deliverEpoch(committed, c.runningNodes(leaving, staleNode)...)
	for i, k := range keys {
		c.put([]int{leaving, staleNode}[i%2], &pb.PutRequest{Key: k, Value: []byte("v"), Options: strictWrite})
	}
	c.checkQuorumReadOnAllNodes("v", keys)
	for _, k := range keys {
		_, next := c.jointOwners(joint, bucket, k)
		if slices.Contains(next, leaving) {
			t.Fatalf("%q has not moved away from %s", k.GetPartitionKey(), c.Name(leaving))
		}
	}
}

// A node whose stale ring names only a former owner learns the new epoch from that node's rejection
// and finds the current owner.
func TestStaleRingViewWithSingleOwner(t *testing.T) {
	long.Test(t)
	const leaving, staleNode = 4, 0
	c := newCluster(t, testcluster.Options{ManualRebalance: true, Configure: withFewPartitions})
	c.createBucket(&pb.Bucket{Name: "single", N: 1})
	bucket := c.lookUpBucket(0, "single").GetId()
	joint := c.jointEpochForLeave(leaving, 1)
	committed, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	var k *pb.ItemKey
	for i := 0; k == nil; i++ {
		p := joint.PartitionOf(ring.TokenOf(bucket, []byte(numberedName("single", i))))
		if joint.Owners(p, 1)[0] == c.ID(leaving) && joint.NextOwners(p, 1)[0] != c.ID(staleNode) {
			k = key(numberedName("single", i), "")
		}
	}
	c.deliverEpoch(joint, c.runningNodes(staleNode)...)
	c.deliverEpoch(committed, c.runningNodes(staleNode)...)
	c.put(staleNode, &pb.PutRequest{Bucket: "single", Key: k, Value: []byte("v"), Options: strictWrite})
	// If gossip has brought the joint epoch in the meantime, that already names the current owner.
	if have := c.Node(staleNode).Epoch().Number; have < joint.Number {
		t.Errorf("%s has epoch %d", c.Name(staleNode), have)
	}
	c.checkValues(staleNode, "single", k, "v")
}

// A former owner rejects a hint sent with an old epoch, because the data would be stranded there.
// It also rejects a hint with a nonexistent epoch, without affecting other requests.
func TestStaleEpochHintsAreRejected(t *testing.T) {
	long.Test(t)
	const leaving = 4
	c := newCluster(t, testcluster.Options{ManualRebalance: true, Configure: withFewPartitions})
	bucket := c.lookUpBucket(0, "default").GetId()
	joint := c.jointEpochForLeave(leaving, 1)
	moves, stays := c.keysByMovement(joint, true, 1)[0], c.keysByMovement(joint, false, 1)[0]
	send := func(to int, epoch uint64, k *pb.ItemKey) error {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		item := causal.ItemKey{Bucket: bucket, Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}
		return hooks(c.Node(0)).SendHint(ctx, c.ID(to), epoch, item, causal.State{})
	}
	owner := func(k *pb.ItemKey) int {
		base, _ := c.jointOwners(joint, bucket, k)
		return base[len(base)-1]
	}
	if err := send(owner(moves), 0, moves); err != nil {
		t.Errorf("before the rebalance: %v", err)
	}
	c.deliverEpoch(joint, c.runningNodes()...)
	_, next := c.jointOwners(joint, bucket, moves)
	for _, to := range append(next, owner(moves)) {
		if stale, ok := errors.AsType[*coordinator.StaleEpochError](send(to, 0, moves)); !ok ||
			stale.Epoch != joint.Number || stale.Node != c.ID(to) {
			t.Errorf("hint with the old epoch, sent to %s: %v", c.Name(to), stale)
		}
		if err := send(to, joint.Number, moves); err != nil {
			t.Errorf("hint with the joint epoch, sent to %s: %v", c.Name(to), err)
		}
	}
	if err := send(owner(stays), 0, stays); err != nil {
		t.Errorf("hint with the old epoch for an unmoved partition: %v", err)
	}
	if err := send(owner(stays), 99, stays); err == nil || !strings.Contains(err.Error(), "is still at epoch 1") {
		t.Errorf("hint with a nonexistent epoch: %v", err)
	}
	if err := send(owner(stays), joint.Number, stays); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// No low watermark advances during a rebalance. The first watermark round afterward needs all
// members; later rounds need only each partition's eligible coordinators.
func TestWatermarkRoundsWaitForRebalance(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{ManualRebalance: true, Configure: withFrequentWatermarkRounds})
	c.createBucket(&pb.Bucket{Name: "single", N: 1}) // two eligible coordinators per partition
	for i := range 20 {
		c.put(i%c.Size(), &pb.PutRequest{
			Key: key(numberedName("item", i), ""), Value: []byte("x"), Options: &pb.WriteOptions{W: levelAll},
		})
	}
	c.Eventually("each partition has had a round", func() bool {
		return c.metricSum("round_partitions_total") >= 2*roundTestPartitions
	})
	joint := c.jointEpochForLeave(4, 1)
	c.deliverEpoch(joint, c.runningNodes()...)
	advanced := c.metricSum("round_partitions_total")
	maxLowWatermark := func() (highest causal.HLC) {
		for _, i := range c.runningNodes() {
			for _, marks := range c.Node(i).Store().WatermarkStore().All() {
				highest = max(highest, marks.LowWatermark)
			}
		}
		return highest
	}
	before := maxLowWatermark()
	// Rounds pause for 7 s after any ring change, the longest that a write can be in flight. After
	// that, the running rebalance blocks them.
	time.Sleep(11 * time.Second)
	// Rounds that were in flight when the rebalance began may finish, but must not advance a low
	// watermark.
	if now := c.metricSum("round_partitions_total"); maxLowWatermark() != before ||
		now > advanced+2*roundTestPartitions {
		t.Errorf("low watermark went from %v to %v during a rebalance; %v partitions had rounds",
			before, maxLowWatermark(), now-advanced)
	}
	aborted, err := joint.Abort()
	if err != nil {
		t.Fatal(err)
	}
	c.deliverEpoch(aborted, c.runningNodes()...)
	advanced = c.metricSum("round_partitions_total")
	c.Eventually("watermark rounds resume", func() bool {
		return c.metricSum("round_partitions_total") >= advanced+4*roundTestPartitions && maxLowWatermark() > before
	})
	c.crashAndWaitDead(4)
	advanced = c.metricSum("round_partitions_total") // counts only the running nodes
	c.Eventually("rounds continue where n5 is not an eligible coordinator", func() bool {
		return c.metricSum("round_partitions_total") >= advanced+2*roundTestPartitions
	})
}
