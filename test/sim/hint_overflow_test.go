package sim

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// newHintQuotaScenario starts a cluster in which one hint of a fallback is a backlog, and an owner
// has capacity for two hints.
func newHintQuotaScenario(t *testing.T, repairInterval time.Duration) *handoverScenario {
	w := new(switchableTap)
	r := newScriptedCluster(t, 0, w.dispatch, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.HintBytesPerTarget = 330
			m.cfg.RepairInterval = repairInterval
		}
	})
	p := &rebalanceScenario{scriptedCluster: r, switchableTap: w, newOwner: -1}
	p.operator = newOperator(newInjector(r.c, p.plan, r.c.trace, p.itemPlacement))
	h := &handoverScenario{formerOwnerCluster: &formerOwnerCluster{rebalanceScenario: p}}
	h.heavy = h.pickItemMovedByWeight()
	return h
}

// TestHintOverflow checks that writes beyond the hint quota reach all owners without scheduled
// repairs, and that a hint is reported until they have.
func TestHintOverflow(t *testing.T) {
	for _, ringChanges := range []bool{false, true} {
		t.Run(fmt.Sprint("ringChanges=", ringChanges), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := newHintQuotaScenario(t, 0)
				var change *pb.RingChange
				if ringChanges {
					change = &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(h.heavy), Weight: 3}
				}
				testHintOverflow(h, change)
			})
		})
	}
}

// TestOverflowWithLostOwnership takes the items away from an overflow hint's holder or target.
func TestOverflowWithLostOwnership(t *testing.T) {
	long.Test(t)
	for _, name := range []string{"HolderLeaves", "TargetLeaves", "FewerReplicas"} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := newHintQuotaScenario(t, 0)
				change := &pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(h.b)}
				switch name {
				case "TargetLeaves":
					change.Node = nodeName(h.c)
				case "FewerReplicas":
					h.b = h.owners(h.k)[2]
					change = &pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "default", N: 2}
				}
				testHintOverflow(h, change)
			})
		})
	}
}

func testHintOverflow(h *handoverScenario, change *pb.RingChange) {
	c := h.scriptedCluster.c
	h.blockRequests(matchRequests(h.b, -1, "Write", "Handoff", "CompareRoots"), matchRequests(-1, h.b, "PullRange"))
	var keys []storage.Key
	for i := range 10 {
		k := h.k
		k.Sort = []byte{byte(i + 1)}
		keys = append(keys, k)
		_, err := c.kv(h.b).Put(context.Background(), &pb.PutRequest{
			Key: &pb.ItemKey{PartitionKey: k.Partition, SortKey: k.Sort}, Value: []byte("only copy"),
			Options: &pb.WriteOptions{W: &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 1}}},
		})
		h.must(err)
		time.Sleep(3 * time.Second)
	}
	c.crash(h.b, 0)
	h.must(c.start(h.b))
	h.must(c.awaitReady(startTimeout, h.activeNodes()))
	hints := h.store(h.b).HintStore()
	if stats := hints.Stats(); len(hints.Overflows()) != 2 || stats[0].Items > 3 {
		h.Fatalf("got the hints %+v, of which %+v are overflow hints", stats, hints.Overflows())
	}
	if change != nil {
		h.commitChange(change)
		h.reloadPlacement()
	}
	h.blockRequests(matchRequests(-1, h.b, "PullRange"))
	h.await("the hints are delivered", 5*time.Minute, func() error {
		if stats := hints.Stats(); len(stats) > 0 {
			return fmt.Errorf("pending hints: %+v", stats)
		}
		return nil
	})
	owners := h.owners(h.k)
	if n := change.GetN(); n != 0 {
		owners = owners[:n]
	}
	for _, k := range keys {
		for _, owner := range owners {
			if !h.state(owner, k).Live() {
				h.Errorf("%s lacks item %x", nodeName(owner), k.Sort)
			}
		}
	}
}

// TestHintBacklogStopsWatermarks keeps the only copy of a write in a fallback's backlog. The low
// watermark must wait for it, but only in the partitions of the hint's target.
func TestHintBacklogStopsWatermarks(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		h := newHintQuotaScenario(t, roundInterval)
		fallback := nodesExcept(4, h.owners(h.k))[0]
		h.blockRequests(matchRequests(fallback, -1, "Handoff"))
		now := causal.NewHLC(time.Now().UnixMilli(), 0)
		state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, now, causal.Write{Value: make([]byte, 20)})
		h.must(h.store(fallback).Merge(context.Background(), []storage.MergeRequest{{
			Key: h.k, State: state, FallbackFor: h.store(h.b).Identity().NodeID, Group: 3, Sync: true,
		}})[0])
		checkPassed := func(k storage.Key) error {
			if low := h.store(h.owners(k)[0]).WatermarksFor(3, k.Token).LowWatermark; low < now {
				return fmt.Errorf("the low watermark %v is before %v", low, now)
			}
			return nil
		}
		unrelated := h.k
		for i := 0; slices.Contains(h.owners(unrelated), h.b); i++ {
			unrelated = h.key(fmt.Sprint(i))
		}
		h.await("other partitions advance", twoRoundsTimeout, func() error { return checkPassed(unrelated) })
		time.Sleep(2 * roundInterval)
		if checkPassed(h.k) == nil {
			t.Fatal("the low watermark passed an undelivered write")
		}
		h.blockRequests()
		h.await("the partition advances", 2*twoRoundsTimeout, func() error { return checkPassed(h.k) })
	})
}
