package sim

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/sim/replay"
)

// topologyOp is a topology change under test.
type topologyOp struct {
	name        string
	change      *pb.RingChange
	wantMembers []int // final members; nil aborts the change, unless it finishes first
	// isApplied reports whether a change that does not affect membership has been applied. It may be nil.
	isApplied func(*pb.DescribeRingResponse) bool
}

var topologyOps = []topologyOp{
	{
		name: "join", change: &pb.RingChange{Kind: pb.RingChange_KIND_ADD, Node: nodeName(joiner)},
		wantMembers: []int{0, 1, 2, 3, 4},
	},
	{
		name: "leave", change: &pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(leaver)},
		wantMembers: []int{0, 1, 2},
	},
	{
		name: "remove", change: &pb.RingChange{Kind: pb.RingChange_KIND_REMOVE, Node: nodeName(leaver)},
		wantMembers: []int{0, 1, 2},
	},
	{
		name: "replace", change: &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(leaver)},
		wantMembers: []int{0, 1, 2, 3},
	},
	{
		name: "weight", change: &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(leaver), Weight: 4},
		wantMembers: []int{0, 1, 2, 3},
		isApplied:   func(v *pb.DescribeRingResponse) bool { return differentWeight(v, nodeName(leaver)) == 4%3+1 },
	},
	{
		name: "zone", change: &pb.RingChange{Kind: pb.RingChange_KIND_ZONE, Node: nodeName(leaver), Zone: "far"},
		wantMembers: []int{0, 1, 2, 3},
		isApplied: func(v *pb.DescribeRingResponse) bool {
			return slices.ContainsFunc(v.GetMembers(), func(m *pb.RingMember) bool { return m.GetZone() == "far" })
		},
	},
	{
		name: "split", change: &pb.RingChange{Kind: pb.RingChange_KIND_SPLIT, Partitions: 16},
		wantMembers: []int{0, 1, 2, 3},
		isApplied:   func(v *pb.DescribeRingResponse) bool { return v.GetPartitions() == 16 },
	},
	{name: "abort", change: &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(leaver), With: nodeName(joiner)}},
}

var (
	syncCrashModes    = []string{unsyncedLost, unsyncedKept}
	messageCrashSides = []string{requester, responder}
	// a split moves no data
	streamingOps = []string{"join", "leave", "remove", "replace", "weight", "zone", "abort"}
	// a live node gives up ranges
	rangeDroppingOps = []string{"join", "leave", "weight", "zone", "abort"}
)

// rebalanceStages lists the stages of a rebalance at which nodes crash. At a disk write, the crash either
// loses or keeps the write. At a message, either the requester or the responder crashes.
var rebalanceStages = []struct {
	name string
	kind string
	at   []string
	of   []string // operations that reach this stage; nil means all
	late bool     // the step repeats, so also crash at its middle occurrence
}{
	{name: "changes are staged", kind: changeStaged, at: syncCrashModes},
	{name: "an epoch is proposed", kind: "PREPARE", at: messageCrashSides},
	{name: "promised", kind: ballotPromised, at: syncCrashModes},
	{name: "accepted", kind: "ACCEPT", at: messageCrashSides, late: true},
	{name: "accepted, and perhaps committed", kind: epochAccepted, at: syncCrashModes, late: true},
	{name: "the start is committed and known to some nodes", kind: rebalanceBegun, at: syncCrashModes, late: true},
	{name: "metadata is pushed to peers", kind: "PushState", at: messageCrashSides},
	{name: "peers pull metadata", kind: "PullState", at: messageCrashSides},
	{name: "a page is streamed", kind: "PullRange", at: messageCrashSides, of: streamingOps, late: true},
	{name: "a page is merged", kind: itemsStreamed, at: syncCrashModes, of: streamingOps, late: true},
	{name: "a source was read", kind: sourceProgress, at: syncCrashModes, of: streamingOps, late: true},
	{name: "a range is complete", kind: rangeStreamed, at: syncCrashModes, of: streamingOps, late: true},
	{
		name: "a node checks whether the rebalance can commit",
		kind: "ReadMoves", at: messageCrashSides, of: streamingOps,
	},
	{name: "the end is committed and known to some nodes", kind: rebalanceEnded, at: syncCrashModes, late: true},
	{
		name: "a node checks whether it may drop a range", kind: rangeDropCheck,
		at: messageCrashSides, of: []string{"join", "leave", "weight", "zone"},
	},
	{name: "ranges are dropped", kind: itemsDropped, at: syncCrashModes, of: rangeDroppingOps, late: true},
	{name: "hints are delivered", kind: hintDelivered, at: syncCrashModes, of: []string{"leave"}},
	{name: "the node is gone", kind: departureFinished, at: syncCrashModes, of: []string{"leave", "abort"}},
}

// crashesPerRun is the maximum number of crashes per run. They occur at widely separated stages.
const crashesPerRun = 4

// TestCrashAtEachRebalanceStep runs every kind of topology change and crashes nodes at each stage,
// restarting them within seconds. The change must complete, and each item must end up on exactly
// its owners. An item's replica count must never drop: it stays at three or, if a disk was lost
// beforehand, at two until the rebalance creates the third replica.
func TestCrashAtEachRebalanceStep(t *testing.T) {
	long.Test(t)
	for _, op := range topologyOps {
		t.Run(op.name, func(t *testing.T) {
			seen, _ := op.run(t)
			steps := op.crashPoints(t, seen)
			runs := (len(steps) + crashesPerRun - 1) / crashesPerRun
			for i := range runs {
				var at []crashPoint
				for j := i; j < len(steps); j += runs {
					at = append(at, steps[j])
				}
				t.Run(fmt.Sprint(at), func(t *testing.T) {
					t.Parallel()
					_, left := op.run(t, at...)
					for _, one := range left { // an earlier crash may have changed the step counts
						unreached := []crashPoint{one}
						// On the ordinary runtime, the progress before an abort varies.
						for tries := 0; len(unreached) > 0 && tries < 5; tries++ {
							_, unreached = op.run(t, one)
						}
						if len(unreached) > 0 {
							t.Errorf("crash point %v was never reached", one)
						}
					}
				})
			}
		})
	}
}

// crashPoints selects crash points from the steps of a crash-free run, in order of occurrence.
func (op topologyOp) crashPoints(t *testing.T, seen []crashPoint) (out []crashPoint) {
	for _, s := range rebalanceStages {
		if s.of != nil && !slices.Contains(s.of, op.name) {
			continue
		}
		for _, victim := range s.at {
			count := 0
			for _, one := range seen {
				if one.kind == s.kind && one.victim == victim {
					count++
				}
			}
			if count == 0 {
				t.Errorf("the stage is never reached: %s (%s)", s.name, s.kind)
				continue
			}
			out = append(out, crashPoint{s.kind, victim, 1})
			if s.late && count > 1 {
				out = append(out, crashPoint{s.kind, victim, 1 + count/2})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b crashPoint) int { return slices.Index(seen, a) - slices.Index(seen, b) })
	return out
}

// run performs the operation with crashes at the given steps. It returns all steps that occurred
// and the crash points that were not reached.
func (op topologyOp) run(t *testing.T, at ...crashPoint) (seen, left []crashPoint) {
	type result struct{ Seen, Left []crashPoint }
	out := replay.Call(t, at, func(t *testing.T, at []crashPoint) (out result) {
		bubble.Test(t, func(t *testing.T) {
			m := newRebalanceObserver(t, false, slices.Clone(at)...)
			m.runOperation(op)
			out = result{m.seenSteps, m.unreachedCrashes()}
		})
		return out
	})
	return out.Seen, out.Left
}

// runOperation writes items and performs the topology change while tracking their replica counts.
func (m *rebalanceObserver) runOperation(op topologyOp) {
	for i := range 32 {
		m.put(fmt.Sprint("item-", i))
	}
	m.advanceWatermarks()
	switch op.name {
	case "join", "abort":
		m.in.activate(joiner)
	case "leave":
		m.storeHintOnLeaver()
	case "remove", "replace":
		m.in.destroy(leaver)
		m.replicas.forgetDisk(leaver)
		if op.name == "replace" {
			m.in.activate(leaver)
		}
		time.Sleep(15 * time.Second) // wait until all nodes have declared it dead
	}
	time.Sleep(5 * time.Second) // wait for gossip to announce any new node
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	_, err := m.operator.awaitStable(ctx)
	m.must(err)
	for _, k := range m.keys {
		m.replicas.watch(k, 3)
	}
	m.setArmed(true)
	m.submitChange(op)
	m.await("the topology change completes", 3*time.Minute, func() error {
		m.in.restartStoppedNodes()
		return m.checkCompleted(op)
	})
	m.setArmed(false)
	if op.wantMembers == nil && m.scriptedCluster.c.runningNode(leaver) != nil { // an aborted change can be retried
		op.wantMembers = []int{0, 1, 2, joiner}
		m.submitChange(op)
		m.await("the topology change completes", 3*time.Minute, func() error {
			m.in.restartStoppedNodes()
			return m.checkCompleted(op)
		})
	}
	m.reloadPlacement()
	m.await("every item is on exactly its owners", 2*time.Minute, m.checkConverged)
	for _, i := range m.activeNodes() {
		m.must(m.replicas.verifyAgainstStore(i, m.store(i), m.keys))
	}
	for _, fault := range m.replicas.violations {
		m.Error(fault)
	}
}

// storeHintOnLeaver stores a hint on the leaving node for an owner that lacks the item, and blocks
// hinted handoff until the leaving node is out of the ring.
func (m *rebalanceObserver) storeHintOnLeaver() {
	var k storage.Key
	for i := 0; k.Partition == nil || slices.Contains(m.owners(k), leaver); i++ {
		k = m.key(fmt.Sprint("stood-in-for-", i))
	}
	m.dropRequests(func(msg message) bool {
		return !msg.isReply && msg.from == leaver && (msg.kind == "Handoff" || msg.hasKind("Write")) &&
			m.scriptedCluster.c.runningNode(leaver).Epoch().Number < 2
	})
	owners := m.owners(k)
	h := m.store(leaver).WatermarkStore().ClosedTimestamp() + 1
	state, _ := causal.Mint(causal.Siblings, causal.State{}, causal.Actor(h), h, causal.Write{Value: k.Partition, RequestID: causal.RequestID{1}})
	for _, i := range []int{owners[0], owners[1], leaver} {
		write := storage.MergeRequest{Key: k, Policy: causal.Siblings, State: state, Group: 3, Sync: true}
		if i == leaver {
			write.FallbackFor = storage.NodeID(m.idOf(owners[2]))
		}
		m.must(m.store(i).Merge(context.Background(), []storage.MergeRequest{write})[0])
	}
	m.keys = append(m.keys, k)
}

// submitChange starts the rebalance, and aborts it if op requires that. Errors are only traced, because a
// crash can lose the request; the completion check then resubmits it.
func (m *rebalanceObserver) submitChange(op topologyOp) {
	timeout := 3 * time.Second
	if op.wantMembers == nil { // not resubmitted, and a newly started node may be briefly unreachable
		timeout = 20 * time.Second
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	err := m.operator.startRebalance(ctx, proto.CloneOf(op.change))
	if op.wantMembers == nil && err == nil {
		for began := time.Now(); time.Since(began) < time.Second &&
			!(m.sawStep(itemsStreamed) && m.sawStep(rangeStreamed)); {
			time.Sleep(10 * time.Millisecond)
		}
		err = m.operator.abort(ctx)
	}
	m.scriptedCluster.c.trace.add(clientHost, "asked for %v: %v", op.change.GetKind(), err)
}

// checkCompleted returns nil if the operation has completed, and otherwise the reason it has not. If the
// ring is stable but does not reflect the change, it resubmits the change.
func (m *rebalanceObserver) checkCompleted(op topologyOp) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	view, err := m.operator.describeRing(ctx)
	switch {
	case err != nil:
		return err
	case view.GetMoving():
		return fmt.Errorf("epoch %d is still rebalancing: %v", view.GetEpoch(), view.GetWaiting())
	}
	have := memberIndexes(view)
	if slices.Sort(have); op.wantMembers != nil && !slices.Equal(have, op.wantMembers) ||
		len(m.in.lostMembers(view)) > 0 || op.isApplied != nil && !op.isApplied(view) {
		m.submitChange(op)
		return fmt.Errorf("members %v", have)
	}
	if op.wantMembers == nil && m.isDeparting(joiner) {
		return fmt.Errorf("%s is still departing after its join was aborted", nodeName(joiner))
	}
	if why := m.operator.stabilizeStep(ctx, view, 0); why != "" {
		return errors.New(why)
	}
	// Deletions reach the WAL only with the next synced write. Force one, because that is also a
	// crash point.
	for _, i := range m.activeNodes() {
		if n := m.scriptedCluster.c.runningNode(i); n != nil {
			m.scriptedCluster.c.trace.add(hostID(i), "has written all: %v", n.Store().SetMeta("written", nil))
		}
	}
	time.Sleep(time.Second) // wait for any crash at that step
	for _, i := range m.activeNodes() {
		if m.scriptedCluster.c.runningNode(i) == nil {
			// This includes a node that left the ring: it is restarted until it has handed off its
			// data.
			return fmt.Errorf("%s is down", nodeName(i))
		}
	}
	return nil
}

// isDeparting reports whether any node's cluster metadata shows that the given node has left the
// ring but has not finished handing off its data.
func (m *rebalanceObserver) isDeparting(node int) bool {
	id := hex.EncodeToString(m.idOf(node))
	m.observerMu.Lock()
	defer m.observerMu.Unlock()
	for _, doc := range m.metadataByNode {
		if d := doc.GetDeparted()[id]; d != nil && !d.GetGone() {
			return true
		}
	}
	return false
}
