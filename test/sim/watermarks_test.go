package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/ring"
)

// switchableTap is a tap whose handler can be replaced while the cluster runs.
type switchableTap struct {
	mu      sync.Mutex
	handler tap
}

func (w *switchableTap) dispatch(m message) tapAction {
	w.mu.Lock()
	handler := w.handler
	w.mu.Unlock()
	if handler == nil {
		return deliver
	}
	return handler(m)
}

func (w *switchableTap) set(handler tap) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.handler = handler
}

// TestLowWatermarkInvariant checks the low watermark invariant in scenarios that depend on the order of the
// steps in a watermark round.
func TestLowWatermarkInvariant(t *testing.T) {
	for name, scenario := range map[string]func(*scriptedCluster, *switchableTap){
		"LateWrite": lateWrite, "BrokenExchange": failedAntiEntropy,
		"LeaderLosesItem": leaderLosesItem, "OwnerDown": ownerDown,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := new(switchableTap)
				r := newScriptedCluster(t, 0, w.dispatch, func(*cluster) {})
				for i := range 16 {
					r.put(fmt.Sprint("item-", i))
				}
				time.Sleep(2 * roundInterval)
				r.await("low watermarks advance", twoRoundsTimeout, func() error { return r.checkWatermarksAtLeast(1) })
				scenario(r, w)
				w.set(nil)
				r.await("replicas converge", twoRoundsTimeout, r.checkConverged)
				r.checkWatermarks("at the end")
			})
		})
	}
}

// checkDuringRounds waits for n round intervals and checks the low watermark invariant every second.
func (r *scriptedCluster) checkDuringRounds(n int) {
	for deadline := time.Now().Add(time.Duration(n) * roundInterval); time.Now().Before(deadline); time.Sleep(time.Second) {
		r.checkWatermarks("during watermark rounds")
		if r.Failed() {
			r.FailNow()
		}
	}
}

// lateWrite delivers a write from a dead coordinator to one owner while a watermark round's
// requests to close a timestamp (Attest) are in flight on slow links. The owner has not closed it
// yet and accepts the write, so the round's anti-entropy must replicate the write to the others.
func lateWrite(r *scriptedCluster, w *switchableTap) {
	k := r.keys[0]
	owners := r.owners(k)
	for _, from := range r.activeNodes() {
		for _, to := range r.activeNodes() {
			r.c.setLinkState(link{hostID(from), hostID(to)}, memnet.LinkState{Delay: 20 * time.Millisecond})
		}
	}
	r.advanceClocks(time.Minute)
	var wrote atomic.Bool
	w.set(func(m message) tapAction {
		if m.kind == "Attest" && !m.isReply && m.from == hostID(owners[0]) && wrote.CompareAndSwap(false, true) {
			r.putOnOneOwner(owners[1], k)
		}
		return deliver
	})
	r.checkDuringRounds(2)
}

// failedAntiEntropy stores a write on a single owner, and fails every anti-entropy exchange with that
// owner. The other steps of the watermark rounds succeed.
func failedAntiEntropy(r *scriptedCluster, w *switchableTap) {
	k := r.keys[0]
	soleHolder := hostID(r.owners(k)[1])
	r.putOnOneOwner(int(soleHolder), k)
	partition := uint32(r.itemPlacement.layout.PartitionOf(ring.Token(k.Token)))
	w.set(func(m message) tapAction {
		if slices.Contains(m.request.GetCompareRoots().GetPartitions(), partition) &&
			(m.from == soleHolder || m.to == soleHolder) {
			return failRequest
		}
		return deliver
	})
	r.checkDuringRounds(4)
	if r.checkConverged() == nil {
		r.Error("anti-entropy replicated the write although its requests failed")
	}
}

func (r *scriptedCluster) setPartitioned(a, b hostID, cut bool) {
	r.c.setLinkState(link{a, b}, memnet.LinkState{Cut: cut})
	r.c.setLinkState(link{b, a}, memnet.LinkState{Cut: cut})
}

// leaderLosesItem drops the requests with which a round's leader raises the other owners' low
// watermarks (RaiseFloors), and then silently removes an item from the leader. Those watermarks
// must still cover everything that the leader may have purged, so that the item is repaired instead
// of being treated as purged.
func leaderLosesItem(r *scriptedCluster, w *switchableTap) {
	k := r.keys[0]
	owners := r.owners(k)
	leader := owners[0]
	r.advanceClocks(time.Minute)
	w.set(func(m message) tapAction {
		if m.kind == "RaiseFloors" && !m.isReply && m.from == hostID(leader) {
			return resetConn
		}
		return deliver
	})
	before := r.store(leader).WatermarksFor(3, k.Token).LowWatermark
	r.await("the leader raises its low watermark", twoRoundsTimeout, func() error {
		if c := r.store(leader).WatermarksFor(3, k.Token); c.LowWatermark <= before {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	r.must(r.store(leader).FaultInjector().InjectLoss(context.Background(), k, false))
	w.set(nil)
}

// ownerDown deletes an item while one owner is down, without storing a hint. The other owners must
// retain the tombstone until that owner returns.
func ownerDown(r *scriptedCluster, _ *switchableTap) {
	k := r.keys[0]
	owners := r.owners(k)
	downNode := owners[2]
	r.c.crash(downNode, 0)
	if !r.storeOrphanWrite(k, causal.Write{Tombstone: true, Context: r.state(owners[0], k).Context()}, owners[:2]...) {
		r.Fatal("the delete was refused")
	}
	r.deleted[string(k.Partition)] = true
	r.advanceClocks(purgeableAge)
	time.Sleep(5 * roundInterval)
	for _, i := range owners[:2] {
		if len(r.state(i, k).Versions) == 0 {
			r.Errorf("%s has purged a tombstone that %s, which is down, has not seen", nodeName(i), nodeName(downNode))
		}
	}
	r.must(r.c.start(downNode))
	r.must(r.c.awaitReady(healTimeout, r.activeNodes()))
}
