package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// TestHandover checks that writes whose only copy is on a former owner reach the current owners. No
// hint exists for these writes, and no node can stream them.
func TestHandover(t *testing.T) {
	for name, scenario := range map[string]func(*handoverScenario){
		"OwnerIsDown": ownerIsDown, "OwnerLeaves": ownerLeaves, "FewerReplicas": fewerReplicas,
		"AbortedJoin": abortedJoin, "OwnershipRegained": ownershipRegained, "OnlyRecentWrites": onlyRecentWrites,
		"SlowLeave": slowLeave, "InterruptedPages": interruptedPages, "QuarantinedItem": quarantinedItem,
		"OnlyQuarantinedItems": onlyQuarantinedItems, "OneOwnerMatches": oneOwnerMatches,
		"MatchIsNotDurable": matchIsNotDurable,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := &handoverScenario{formerOwnerCluster: newFormerOwnerCluster(t, 1)}
				h.heavy = h.pickItemMovedByWeight()
				for range 10 {
					h.putNewItem("default")
				}
				written := h.state(h.oldOwner, h.items[9]).MaxHLC()
				h.await("the watermarks advance", twoRoundsTimeout, func() error { return h.checkWatermarksAtLeast(written) })
				scenario(h)
				h.blockRequests()
				h.await("the writes reach the owners", twoRoundsTimeout, h.checkHandedOver)
			})
		})
	}
}

type handoverScenario struct {
	*formerOwnerCluster
	heavy int             // the node whose weight moves the items
	want  []causal.Digest // the states that writeOnlyTo gave the first items
}

// writeOnlyTo stores a put, a delete and a touch on one node, as a coordinator does that crashes
// before it replicates them. From then on, repair, streaming from that node and the given requests
// fail.
func (h *handoverScenario) writeOnlyTo(node int, blocked ...func(message) bool) {
	h.dropRequests(append(blocked, matchRequests(-1, node, "PullRange"))...)
	time.Sleep(time.Second) // running repairs end
	now := causal.NewHLC(time.Now().UnixMilli(), 0)
	overwrite := func(k storage.Key, w causal.Write) causal.State {
		w.Context = h.state(node, k).Context()
		state, _ := causal.Mint(causal.Siblings, h.state(node, k), causal.Actor(now), now, w)
		return state
	}
	touched, _ := causal.Touch(h.state(node, h.items[2]), nil, now, time.Hour)
	for i, state := range []causal.State{
		overwrite(h.items[0], causal.Write{Value: []byte("only copy")}),
		overwrite(h.items[1], causal.Write{Tombstone: true}),
		touched,
	} {
		merge := storage.MergeRequest{Key: h.items[i], State: state, Group: 3, NewWriteTimestamp: now, Sync: true}
		h.must(h.store(node).Merge(context.Background(), []storage.MergeRequest{merge})[0])
		h.want = append(h.want, state.Digest())
	}
}

// checkHandedOver returns an error unless the owners b and c have the writes of writeOnlyTo.
func (h *handoverScenario) checkHandedOver() error {
	for i, want := range h.want {
		for _, node := range []int{h.b, h.c} {
			if got := h.state(node, h.items[i]); got.Digest() != want {
				return fmt.Errorf("%s lacks write %d: %v", nodeName(node), i, got.Versions)
			}
		}
	}
	return nil
}

func (h *handoverScenario) commitChange(change *pb.RingChange) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	h.must(h.operator.startRebalance(ctx, change))
	if !h.awaitCommit() {
		h.Fatal("the rebalance did not commit")
	}
}

func ownerIsDown(h *handoverScenario) {
	h.writeOnlyTo(h.oldOwner)
	h.scriptedCluster.c.crash(h.oldOwner, 0)
	h.commitChange(&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(h.heavy), Weight: 3})
	h.must(h.scriptedCluster.c.start(h.oldOwner))
	h.await("the former owner drops its replica", time.Minute, func() error { return h.checkAbsentOn(h.oldOwner) })
}

func ownerLeaves(h *handoverScenario) {
	h.writeOnlyTo(h.oldOwner)
	h.commitChange(&pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(h.oldOwner)})
}

func fewerReplicas(h *handoverScenario) {
	owners := h.owners(h.k)
	h.b, h.c = owners[0], owners[1]
	h.writeOnlyTo(owners[2])
	h.commitChange(&pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: "default", N: 2})
}

func abortedJoin(h *handoverScenario) {
	const joiner = 4
	h.newOwner = joiner
	h.nonOwner = nodesExcept(4, h.owners(h.k))[0]
	h.operator.in.activate(joiner)
	h.startReplacement(matchRequests(-1, -1, "ReadMoves"))
	h.await("the joining node has the items", time.Minute, func() error {
		if slices.ContainsFunc(h.items, func(k storage.Key) bool { return !h.state(joiner, k).Live() }) {
			return fmt.Errorf("%s is still streaming", nodeName(joiner))
		}
		return nil
	})
	h.writeOnlyTo(joiner, matchRequests(-1, -1, "ReadMoves"))
	h.must(h.operator.abort(context.Background()))
}

// ownershipRegained blocks the handover until the partition moves back. If the GC threshold passed
// the writes meanwhile, the returning owner would discard them.
func ownershipRegained(h *handoverScenario) {
	h.writeOnlyTo(h.oldOwner, matchRequests(h.oldOwner, -1, "Write"))
	h.setWeight(h.heavy, 3)
	h.blockRequests(matchRequests(h.oldOwner, -1, "Write"))
	time.Sleep(twoRoundsTimeout)
	h.setWeight(h.heavy, 1)
}

// onlyRecentWrites checks that the former owner sends no item below its low watermark, and sends
// nothing again after a restart.
func onlyRecentWrites(h *handoverScenario) {
	var writes atomic.Int32
	h.writeOnlyTo(h.oldOwner, matchRequests(h.oldOwner, -1, "ReadMoves"), func(m message) bool {
		if matchRequests(h.oldOwner, h.b, "Write")(m) {
			writes.Add(1)
		}
		return false
	})
	h.setWeight(h.heavy, 3)
	h.await("the writes reach the owners", time.Minute, h.checkHandedOver)
	time.Sleep(time.Second)
	h.scriptedCluster.c.crash(h.oldOwner, 0)
	h.must(h.scriptedCluster.c.start(h.oldOwner))
	time.Sleep(20 * time.Second)
	if got := int(writes.Load()); got != len(h.want) {
		h.Errorf("the former owner sent %d items to an owner, want %d", got, len(h.want))
	}
}

// slowLeave delays the handover of a node that is no longer a member. The watermarks must wait for it.
func slowLeave(h *handoverScenario) {
	h.writeOnlyTo(h.oldOwner, matchRequests(h.oldOwner, -1, "Write"))
	h.commitChange(&pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(h.oldOwner)})
	h.blockRequests(matchRequests(h.oldOwner, -1, "Write"), matchRequests(-1, h.oldOwner, "PullRange"))
	time.Sleep(twoRoundsTimeout)
}

// interruptedPages fails a handover in its second page. It must resume at that page.
func interruptedPages(h *handoverScenario) {
	const numItems, pageSize = 600, 256
	var writes atomic.Int32
	var healed atomic.Bool
	h.writeOnlyTo(h.oldOwner, func(m message) bool {
		return matchRequests(h.oldOwner, -1, "Write")(m) && writes.Add(1) > 3*(pageSize+10) && !healed.Load()
	})
	h.items = h.items[:len(h.want)]
	now := causal.NewHLC(time.Now().UnixMilli(), 0)
	state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(now), now, causal.Write{Value: []byte("only copy")})
	var merges []storage.MergeRequest
	for len(h.items) < numItems {
		k := h.k
		k.Sort = fmt.Append(nil, len(h.items))
		merges = append(merges, storage.MergeRequest{Key: k, State: state, Group: 3, Sync: true})
		h.items = append(h.items, k)
		h.want = append(h.want, state.Digest())
	}
	h.must(errors.Join(h.store(h.oldOwner).Merge(context.Background(), merges)...))
	h.setWeight(h.heavy, 3)
	time.Sleep(10 * time.Second)
	if h.checkHandedOver() == nil {
		h.Fatal("the handover was not interrupted")
	}
	// Heal between two attempts. The last requests of a failed attempt would count as part of the next one.
	for sent := int32(0); sent != writes.Load(); time.Sleep(time.Second) {
		sent = writes.Load()
	}
	healed.Store(true)
	writes.Store(0)
	h.await("the former owner drops its replica", time.Minute, func() error { return h.checkAbsentOn(h.oldOwner) })
	if got := writes.Load() / 3; got > numItems-pageSize {
		h.Errorf("the resumed handover sent %d items, want at most %d", got, numItems-pageSize)
	}
}

// moveWithoutHandover moves the partition and lets its owners finish streaming. The former owner keeps the
// only copy of its writes, which are returned as unsynced merges.
func (h *handoverScenario) moveWithoutHandover() (writes []storage.MergeRequest) {
	h.writeOnlyTo(h.oldOwner, matchRequests(h.oldOwner, -1, "Write", "ReadRangeHashes"))
	h.setWeight(h.heavy, 3)
	time.Sleep(20 * time.Second)
	for _, k := range h.items[:len(h.want)] {
		writes = append(writes, storage.MergeRequest{Key: k, State: h.state(h.oldOwner, k).WithoutWatermarks(), Group: 3})
	}
	if h.checkHandedOver() == nil {
		h.Fatal("the writes have already reached the owners")
	}
	return writes
}

// requireHandedOverAtDrop checks that the owners have the writes without the help of repair.
func (h *handoverScenario) requireHandedOverAtDrop() {
	h.await("the former owner drops its replica", 2*time.Minute, func() error { return h.checkAbsentOn(h.oldOwner) })
	h.must(h.checkHandedOver())
}

// oneOwnerMatches gives one owner the Merkle hashes of the former owner. That is less than a write quorum.
func oneOwnerMatches(h *handoverScenario) {
	writes := h.moveWithoutHandover()
	h.must(errors.Join(h.store(h.b).Merge(context.Background(), writes)...))
	h.dropRequests()
	h.requireHandedOverAtDrop()
}

// matchIsNotDurable lets two owners receive the writes without an fsync just before they report their
// hashes, and crashes each when it has replied.
func matchIsNotDurable(h *handoverScenario) {
	writes := h.moveWithoutHandover()
	partition := uint32(h.itemPlacement.layout.PartitionOf(ring.Token(h.k.Token)))
	var taps []func(message) bool
	var numCrashed atomic.Int32
	for _, owner := range []int{h.b, h.c} {
		var asked, replied atomic.Bool
		taps = append(taps, func(m message) bool {
			switch {
			case m.kind != "ReadRangeHashes":
			case matchRequests(h.oldOwner, owner)(m) && m.request.GetReadRangeHashes().GetPartition() == partition:
				if !asked.Swap(true) {
					if err := errors.Join(h.store(owner).Merge(context.Background(), slices.Clone(writes))...); err != nil {
						h.Error(err)
					}
				}
			case m.isReply && m.from == hostID(owner) && m.to == hostID(h.oldOwner) && asked.Load() && !replied.Swap(true):
				time.AfterFunc(replyDeliveryTime, func() {
					h.scriptedCluster.c.crash(owner, 0)
					numCrashed.Add(1)
				})
			}
			return false
		})
	}
	h.dropRequests(taps...)
	h.await("both owners have crashed", time.Minute, func() error {
		if n := numCrashed.Load(); n < 2 {
			return fmt.Errorf("%d have crashed", n)
		}
		return nil
	})
	h.must(h.scriptedCluster.c.start(h.b))
	h.must(h.scriptedCluster.c.start(h.c))
	h.requireHandedOverAtDrop()
}

// replyDeliveryTime exceeds the latency of the simulated network.
const replyDeliveryTime = 10 * time.Millisecond

// quarantinedItem stores a write in a quarantined record, and lets the scrub's repair precede the handover.
func quarantinedItem(h *handoverScenario) {
	h.moveQuarantinedWrite(h.items[:1])
	h.dropRequests(h.unsent()...)
	time.Sleep(time.Minute)
}

// onlyQuarantinedItems leaves the former owner with empty Merkle leaves. Its write must still hold back
// the watermarks.
func onlyQuarantinedItems(h *handoverScenario) {
	h.moveQuarantinedWrite(append(h.items, h.k))
	h.blockRequests(h.unsent()...)
	h.advanceClocks(purgeableAge)
	time.Sleep(2 * twoRoundsTimeout)
}

// unsent matches the requests that would carry the former owner's writes.
func (h *handoverScenario) unsent() []func(message) bool {
	return []func(message) bool{matchRequests(h.oldOwner, -1, "Write"), matchRequests(-1, h.oldOwner, "PullRange")}
}

// moveQuarantinedWrite quarantines items on one owner, stores a write to the first of them there, and
// moves the partition while that node is down.
func (h *handoverScenario) moveQuarantinedWrite(items []storage.Key) {
	ctx, store, k := context.Background(), h.store(h.oldOwner), items[0]
	h.dropRequests(append(h.unsent(), matchRequests(h.oldOwner, -1, "Read"))...)
	time.Sleep(time.Second) // running repairs end
	before := h.state(h.oldOwner, k)
	for _, k := range items {
		h.must(store.FaultInjector().InjectCorruption(ctx, k))
		if done, err := store.Quarantine().AddCorruptRecord(ctx, storage.AppendKey(nil, k)); !done {
			h.Fatalf("the item was not quarantined: %v", err)
		}
	}
	now := causal.NewHLC(time.Now().UnixMilli(), 0)
	write := causal.Write{Value: []byte("only copy"), Context: before.Context()}
	state, _ := causal.Mint(causal.Siblings, before, causal.Actor(now), now, write)
	h.must(store.Merge(ctx, []storage.MergeRequest{{Key: k, State: state, Group: 3, NewWriteTimestamp: now, Sync: true}})[0])
	h.want = append(h.want, state.Digest())

	h.scriptedCluster.c.crash(h.oldOwner, 0)
	h.commitChange(&pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(h.heavy), Weight: 3})
	h.must(h.scriptedCluster.c.start(h.oldOwner))
	time.Sleep(5 * time.Second) // the node learns the new epoch
}
