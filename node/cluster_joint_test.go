package node_test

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
		hears func(c *cluster, by int) []int
	}{
		"replicas are late":       {func(_ *cluster, by int) []int { return []int{by} }},
		"the coordinator is late": {func(c *cluster, by int) []int { return c.alive(by) }},
	} {
		t.Run(name, func(t *testing.T) {
			cl := newParallelCluster(t, testcluster.Options{ManualMoves: true, Configure: fewPartitions})
			joint := cl.leaveEpoch(4, 1)
			k := cl.keysByMovement(joint, true, 1)[0]
			base, next := cl.jointOwners(joint, cl.bucket(0, "default").GetId(), k)
			by := base[0]
			cl.put(by, &pb.PutRequest{Key: k, Value: []byte("before"), Options: &pb.WriteOptions{W: all}})
			cl.deliverEpoch(joint, c.hears(cl, by)...)
			cl.put(by, &pb.PutRequest{
				Key: k, Value: []byte("in it"), Context: cl.get(by, &pb.GetRequest{Key: k, Options: strictRead}).GetContext(),
				Options: &pb.WriteOptions{W: all, Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
			})
			for _, i := range append(base, next...) {
				if have := cl.Node(i).Ring().Number; have != joint.Number {
					t.Errorf("%s served a request of epoch %d but is at epoch %d", cl.Name(i), joint.Number, have)
				}
			}
			for i := range cl.Size() {
				cl.wantQuorum(i, k, "in it")
			}
			cl.stopAll()
			for _, i := range append(base, next...) {
				cl.Start(i) // no peer is up, so the ring must come from its disk
				if have := cl.Node(i).Ring(); have == nil || have.Number != joint.Number {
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
		cut int
		end func(*ring.Epoch) (*ring.Epoch, error)
	}{
		"committed":               {1, (*ring.Epoch).Commit},
		"aborted":                 {1, (*ring.Epoch).Abort},
		"committed, with a split": {2, (*ring.Epoch).Commit},
	} {
		t.Run(name, func(t *testing.T) {
			c := newParallelCluster(t, testcluster.Options{ManualMoves: true, Configure: fewPartitions})
			joint := c.leaveEpoch(4, m.cut)
			keys := append(c.keysByMovement(joint, true, 12), c.keysByMovement(joint, false, 4)...)
			before, since := keys[:6], keys[6:]
			for i, k := range before {
				c.put(i%c.Size(), &pb.PutRequest{Key: k, Value: []byte("before"), Options: &pb.WriteOptions{W: all}})
			}
			const late, down = 0, 3
			c.crashAndWaitDead(down)
			c.deliverEpoch(joint, c.alive(late)...)
			for i, k := range since {
				by := c.alive()[i%4]
				c.put(by, &pb.PutRequest{Key: k, Value: []byte("since"), Options: strictWrite})
			}
			c.wantQuorumOnAllNodes("before", before)
			c.wantQuorumOnAllNodes("since", since)
			for i, k := range before[:3] { // overwrite old values using a read's context
				by := c.alive()[i%4]
				token := c.get(by, &pb.GetRequest{Key: k, Options: strictRead}).GetContext()
				c.put(by, &pb.PutRequest{Key: k, Value: []byte("replaced"), Context: token, Options: strictWrite})
			}
			c.wantQuorumOnAllNodes("replaced", before[:3])
			c.checkScanOnAllNodes(joint, keys)

			ended, err := m.end(joint)
			if err != nil {
				t.Fatal(err)
			}
			// No ranges were streamed, so the next owners are only certain to have items that were
			// written, or read at quorum, since the rebalance began.
			c.deliverEpoch(ended, c.alive(late)...)
			c.wantQuorumOnAllNodes("since", since)
			c.wantQuorumOnAllNodes("replaced", before[:3])
			c.wantQuorumOnAllNodes("before", before[3:])
			for i, k := range since {
				by := c.alive()[i%4]
				token := c.get(by, &pb.GetRequest{Key: k, Options: strictRead}).GetContext()
				c.put(by, &pb.PutRequest{Key: k, Value: []byte("after"), Context: token, Options: strictWrite})
			}
			c.wantQuorumOnAllNodes("after", since)
			c.startAndWaitReady(down)
			c.Eventually("all nodes have the epoch that ended the rebalance", func() bool {
				return !slices.ContainsFunc(c.alive(), func(i int) bool { return c.Node(i).Ring().Number != ended.Number })
			})
			c.wantQuorumOnAllNodes("after", since)
			c.waitHintsDrained()
			c.wantQuorumOnAllNodes("after", since)
			c.checkScanOnAllNodes(ended, keys)
		})
	}
}

// A fallback holds the only other copy of an acknowledged write, as a hint for a down owner that a
// rebalance removes. The fallback must deliver the state to the current owners before it deletes
// the hint, without waiting for the old owner.
func TestHintsFollowRebalance(t *testing.T) {
	long.Test(t)
	for name, back := range map[string]bool{"former owner stays down": false, "former owner returns": true} {
		t.Run(name, func(t *testing.T) {
			const gone = 4
			c := newParallelCluster(t, testcluster.Options{ManualMoves: true, Configure: func(i int, cfg *config.Config) {
				fewPartitions(i, cfg)
				waitForSlowReplicas(i, cfg)
			}})
			bucket := c.bucket(0, "default").GetId()
			joint := c.leaveEpoch(gone, 1)
			keys := c.keysByMovement(joint, true, 8)
			c.crashAndWaitDead(gone)
			for i, k := range keys {
				resp := c.put(i%4, &pb.PutRequest{Key: k, Value: []byte("v"), Options: &pb.WriteOptions{W: all}})
				if resp.GetFallbacks() != 1 {
					t.Fatalf("%q was written to %d fallbacks, want 1", k.GetPartitionKey(), resp.GetFallbacks())
				}
			}
			if c.hints(0) < len(keys) {
				t.Fatalf("%d hints", c.hints(0))
			}
			c.deliverEpoch(joint, c.alive()...)
			ended, err := joint.Commit()
			if err != nil {
				t.Fatal(err)
			}
			c.deliverEpoch(ended, c.alive()...)
			if back {
				c.startAndWaitReady(gone)
			}
			c.waitHintsDrained()
			c.stopAll()
			for _, k := range keys {
				_, next := c.jointOwners(joint, bucket, k)
				held := 0
				for _, i := range next {
					if state, _ := c.storedState(i, bucket, k); len(state.Versions) == 1 {
						held++
					}
				}
				if held < 2 {
					t.Errorf("%q: %d of its owners hold it, and no hint is left", k.GetPartitionKey(), held)
				}
			}
		})
	}
}

// A stale ring view, on a client or a node, costs only an extra forwarding hop.
func TestStaleRingViewIsForwarded(t *testing.T) {
	long.Test(t)
	const gone = 4
	c := newCluster(t, testcluster.Options{ManualMoves: true, Configure: fewPartitions})
	bucket := c.bucket(0, "default").GetId()
	joint := c.leaveEpoch(gone, 1)
	committed, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	keys := c.keysByMovement(joint, true, 12)
	// A client's stale ring names a former owner, which learns of the change during the first
	// write. Another node with a stale ring also forwards a write to that owner.
	const late = 0
	c.deliverEpoch(joint, c.alive(gone, late)...)
	c.deliverEpoch(committed, c.alive(gone, late)...)
	for i, k := range keys {
		c.put([]int{gone, late}[i%2], &pb.PutRequest{Key: k, Value: []byte("v"), Options: strictWrite})
	}
	c.wantQuorumOnAllNodes("v", keys)
	for _, k := range keys {
		_, next := c.jointOwners(joint, bucket, k)
		if slices.Contains(next, gone) {
			t.Fatalf("%q has not moved away from %s", k.GetPartitionKey(), c.Name(gone))
		}
	}
}

// A node whose stale ring names only a former owner learns the new epoch from that node's rejection
// and finds the current owner.
func TestStaleRingViewWithSingleOwner(t *testing.T) {
	long.Test(t)
	const gone, late = 4, 0
	c := newCluster(t, testcluster.Options{ManualMoves: true, Configure: fewPartitions})
	c.createBucket(&pb.Bucket{Name: "single", N: 1})
	bucket := c.bucket(0, "single").GetId()
	joint := c.leaveEpoch(gone, 1)
	committed, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	var k *pb.ItemKey
	for i := 0; k == nil; i++ {
		p := joint.PartitionOf(ring.TokenOf(bucket, []byte(numbered("single", i))))
		if joint.Owners(p, 1)[0] == c.ID(gone) && joint.NextOwners(p, 1)[0] != c.ID(late) {
			k = key(numbered("single", i), "")
		}
	}
	c.deliverEpoch(joint, c.alive(late)...)
	c.deliverEpoch(committed, c.alive(late)...)
	c.put(late, &pb.PutRequest{Bucket: "single", Key: k, Value: []byte("v"), Options: strictWrite})
	if have := c.Node(late).Ring().Number; have != committed.Number {
		t.Errorf("%s has epoch %d", c.Name(late), have)
	}
	c.want(late, "single", k, "v")
}

// A former owner rejects a hint sent with an old epoch, because the data would be stranded there.
// It also rejects a hint with a nonexistent epoch, without affecting other requests.
func TestStaleEpochHintsAreRejected(t *testing.T) {
	long.Test(t)
	const gone = 4
	c := newCluster(t, testcluster.Options{ManualMoves: true, Configure: fewPartitions})
	bucket := c.bucket(0, "default").GetId()
	joint := c.leaveEpoch(gone, 1)
	moves, stays := c.keysByMovement(joint, true, 1)[0], c.keysByMovement(joint, false, 1)[0]
	send := func(to int, epoch uint64, k *pb.ItemKey) error {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		item := causal.ItemKey{Bucket: bucket, Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}
		return c.Node(0).SendHint(ctx, c.ID(to), epoch, item, causal.State{})
	}
	owner := func(k *pb.ItemKey) int {
		base, _ := c.jointOwners(joint, bucket, k)
		return base[len(base)-1]
	}
	if err := send(owner(moves), 0, moves); err != nil {
		t.Errorf("before the rebalance: %v", err)
	}
	c.deliverEpoch(joint, c.alive()...)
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
	c := newParallelCluster(t, testcluster.Options{ManualMoves: true, Configure: frequentWatermarkRounds})
	c.createBucket(&pb.Bucket{Name: "single", N: 1}) // two eligible coordinators per partition
	for i := range 20 {
		c.put(i%c.Size(), &pb.PutRequest{Key: key(numbered("item", i), ""), Value: []byte("x"), Options: &pb.WriteOptions{W: all}})
	}
	c.Eventually("each partition has had a round", func() bool { return c.metricSum("round_partitions_total") >= 2*roundPartitions })
	joint := c.leaveEpoch(4, 1)
	c.deliverEpoch(joint, c.alive()...)
	raised := c.metricSum("round_partitions_total")
	floors := func() (highest causal.HLC) {
		for _, i := range c.alive() {
			for _, claim := range c.Node(i).Store().WatermarkStore().All() {
				highest = max(highest, claim.LowWatermark)
			}
		}
		return highest
	}
	before := floors()
	// Rounds pause for 7 s after any ring change, the longest that a write can be in flight. After
	// that, the running rebalance blocks them.
	time.Sleep(11 * time.Second)
	// Rounds that were in flight when the rebalance began may finish, but must not advance a low
	// watermark.
	if now := c.metricSum("round_partitions_total"); floors() != before || now > raised+2*roundPartitions {
		t.Errorf("low watermark went from %v to %v during a rebalance; %v partitions had rounds", before, floors(), now-raised)
	}
	aborted, err := joint.Abort()
	if err != nil {
		t.Fatal(err)
	}
	c.deliverEpoch(aborted, c.alive()...)
	raised = c.metricSum("round_partitions_total")
	c.Eventually("watermark rounds resume", func() bool {
		return c.metricSum("round_partitions_total") >= raised+4*roundPartitions && floors() > before
	})
	c.crashAndWaitDead(4)
	raised = c.metricSum("round_partitions_total") // counts only the running nodes
	c.Eventually("rounds continue where n5 is not an eligible coordinator", func() bool {
		return c.metricSum("round_partitions_total") >= raised+2*roundPartitions
	})
}
