package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// rebalanceScenario is a test cluster in which a spare node replaces one owner of an item, while selected
// messages are dropped to stress the consistency and durability guarantees.
type rebalanceScenario struct {
	*scriptedCluster
	*switchableTap
	operator *operator
	k        storage.Key
	// Node indexes: the item's owner that is being replaced, its two remaining owners (b and c),
	// the member that does not own it, and the spare that becomes its new owner.
	oldOwner, b, c, nonOwner, newOwner int
	// sloppy lets fallbacks count toward write quorums. allowHandoff permits hinted handoff from
	// the non-owner, starting with the next call of dropRequests.
	sloppy, allowHandoff bool
}

// TestRebalanceGuarantees has one scenario for each rule of the rebalance protocol, which drops the
// messages needed to exercise that rule. Every strict read must see all previously acknowledged
// writes, regardless of the coordinators' epochs, and no replica may be deleted before its
// replacement exists.
func TestRebalanceGuarantees(t *testing.T) {
	long.Test(t)
	for name, scenario := range map[string]func(*rebalanceScenario){
		"StaleEpochWriter": staleEpochWriter, "StaleEpochProposer": staleEpochProposer, "StaleEpochReader": staleEpochReader, "StaleEpochSource": staleEpochSource, "OnlyStaleSource": onlyStaleSource, "NewOwnerStalls": newOwnerStalls,
		"ReadOneWriteAll": readOneWriteAll, "SourcePersistsEpoch": sourcePersistsEpoch, "HintForFormerOwner": hintForFormerOwner,
		"OwnershipABA": ownershipABA, "HintHolderLeaves": hintHolderLeaves, "StaleReplicaReturns": staleReplicaReturns,
		"StreamingOwnerAlone": streamingOwnerAlone,
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := new(switchableTap)
				p := &rebalanceScenario{
					scriptedCluster: newScriptedCluster(t, 1, w.dispatch, useLongRequestTimeout),
					switchableTap:   w, newOwner: 4,
				}
				in := newInjector(p.scriptedCluster.c, p.plan, p.scriptedCluster.c.trace, p.itemPlacement)
				p.operator = newOperator(in)
				in.activate(p.newOwner)
				p.k = p.put("item")
				owners := p.owners(p.k)
				p.oldOwner, p.b, p.c = owners[0], owners[1], owners[2]
				p.nonOwner = nodesExcept(4, owners)[0]
				_, err := p.operator.awaitStable(context.Background())
				p.must(err)
				scenario(p)
				p.set(nil)
				p.await("the ring is stable", 3*time.Minute, func() error {
					in.restartStoppedNodes()
					view, err := p.operator.describeRing(context.Background())
					if err != nil {
						return err
					}
					if why := p.operator.stabilizeStep(context.Background(), view, 0); why != "" {
						return fmt.Errorf("%s", why)
					}
					return nil
				})
				p.reloadPlacement()
				p.await("replicas converge", twoRoundsTimeout, p.checkConverged)
			})
		})
	}
}

// useLongRequestTimeout raises every node's request timeout to one minute.
func useLongRequestTimeout(c *cluster) {
	for _, m := range c.members {
		m.cfg.RequestTimeout = time.Minute
	}
}

// dropRequests makes the matching requests fail. It also blocks anti-entropy and hinted handoff, which
// would repair the item in the background.
func (p *rebalanceScenario) dropRequests(also ...func(message) bool) {
	allowHandoff, other := p.allowHandoff, hostID(p.nonOwner)
	p.set(func(m message) tapAction {
		isRepair := !m.isReply && slices.Contains(antiEntropyKinds, m.kind) &&
			!(allowHandoff && m.kind == "Handoff" && m.from == other)
		if isRepair || slices.ContainsFunc(also, func(lost func(message) bool) bool { return lost(m) }) {
			return failRequest
		}
		return deliver
	})
}

// matchRequests returns a predicate that matches requests from one node to another. A node of -1 matches
// any node, and an empty kinds matches any kind.
func matchRequests(from, to int, kinds ...string) func(message) bool {
	return func(m message) bool {
		return !m.isReply && (from < 0 || m.from == hostID(from)) && (to < 0 || m.to == hostID(to)) &&
			(len(kinds) == 0 || slices.ContainsFunc(kinds, m.hasKind))
	}
}

// epochUpdatesFor matches the requests through which a node would learn of new epochs. Peers can still
// reject its requests as stale.
func epochUpdatesFor(of int) func(message) bool {
	return func(m message) bool {
		return matchRequests(of, -1, "PushState", "PullState", "PREPARE")(m) || matchRequests(-1, of, "PushState", "PullState")(m)
	}
}

// startReplacement starts replacing the old owner with the spare node, and makes the matching requests fail
// from then on.
func (p *rebalanceScenario) startReplacement(lost ...func(message) bool) {
	p.Helper()
	change := &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(p.oldOwner), With: nodeName(p.newOwner)}
	// Retry, because every node must discover and connect to the spare before the rebalance starts.
	try := func(what string, ask func(context.Context, pb.ClusterClient) error) {
		p.Helper()
		p.await(what, time.Minute, func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			return ask(ctx, p.scriptedCluster.c.admin(p.nonOwner))
		})
	}
	try("the change is staged", func(ctx context.Context, at pb.ClusterClient) error {
		_, err := at.StageChanges(ctx, &pb.StageChangesRequest{Changes: []*pb.RingChange{change}})
		return err
	})
	time.Sleep(time.Second) // wait for the staged change to propagate
	p.dropRequests(lost...)
	try("the rebalance starts", func(ctx context.Context, at pb.ClusterClient) error {
		_, err := at.ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		return err
	})
}

// awaitCommit reports whether the rebalance commits within 40 s. That is long enough for another
// member to commit it if the member that normally would has not learned of it.
func (p *rebalanceScenario) awaitCommit() bool {
	for range 400 {
		if p.scriptedCluster.c.runningNode(p.c).Epoch().Number >= 2 {
			return true
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}

// clientRetryTimeout is how long a client retries a read or write. After dropped messages, nodes temporarily
// avoid each other.
const clientRetryTimeout = 5 * time.Second

// write puts a sibling of the item through a node, and reports whether it was acknowledged.
func (p *rebalanceScenario) write(bucket string, via int, value string, w int) (acked bool) {
	for until := time.Now().Add(clientRetryTimeout); !acked && time.Now().Before(until); time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		acked = p.writeOnce(ctx, bucket, via, value, w) == nil
		cancel()
	}
	return acked
}

func (p *rebalanceScenario) writeOnce(ctx context.Context, bucket string, via int, value string, w int) error {
	_, err := p.scriptedCluster.c.kv(via).Put(ctx, &pb.PutRequest{
		Bucket: bucket, Key: &pb.ItemKey{PartitionKey: p.k.Partition}, Value: []byte(value),
		Options: &pb.WriteOptions{W: replicaCountLevel(w), Mode: quorumMode(!p.sloppy)},
	})
	p.scriptedCluster.c.trace.add(clientHost, "write of %q through %s: %v", value, nodeName(via), err)
	return err
}

// checkReadSees fails the test if a strict read through the given node succeeds but lacks value. It
// tolerates reads that fail.
func (p *rebalanceScenario) checkReadSees(bucket string, via int, value string, r int) {
	p.Helper()
	for until := time.Now().Add(clientRetryTimeout); time.Now().Before(until); time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		got, err := p.scriptedCluster.c.kv(via).Get(ctx, &pb.GetRequest{
			Bucket: bucket, Key: &pb.ItemKey{PartitionKey: p.k.Partition},
			Options: &pb.ReadOptions{R: replicaCountLevel(r), Mode: quorumMode(true)},
		})
		cancel()
		p.scriptedCluster.c.trace.add(clientHost, "read of %q through %s: %d versions, %v",
			value, nodeName(via), len(got.GetVersions()), err)
		if err != nil {
			continue
		}
		if !slices.ContainsFunc(got.GetVersions(), func(v *pb.Version) bool { return string(v.GetValue()) == value }) {
			p.Errorf("a read through %s misses %q, which was acknowledged before", nodeName(via), value)
		}
		return
	}
}

// staleEpochWriter sends a write to a former owner with a stale epoch, which can reach only one remaining
// owner. If the write is acknowledged, later reads must see it.
func staleEpochWriter(p *rebalanceScenario) {
	p.startReplacement(epochUpdatesFor(p.oldOwner))
	if !p.awaitCommit() {
		p.Fatal("the rebalance did not commit without the old owner")
	}
	p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(p.oldOwner, p.c))
	if p.write("default", p.oldOwner, "late", 2) {
		p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(p.c, p.b))
		p.checkReadSees("default", p.c, "late", 2)
	}
}

// staleEpochProposer sends a linearizable write to a former owner with a stale epoch. If the write is
// acknowledged, later reads must see it.
func staleEpochProposer(p *rebalanceScenario) {
	bucket := createLinearizableBucket(p, p.scriptedCluster.c)
	base := p.itemPlacement.layout
	owns := func(partition []byte) []int {
		var out []int
		for _, id := range base.Owners(base.PartitionOf(ring.TokenOf(bucket, partition)), 3) {
			out = append(out, p.itemPlacement.nodeIndexByID[id])
		}
		return out
	}
	for i := 0; slices.Contains(owns(p.k.Partition), p.nonOwner); i++ {
		p.k.Partition = fmt.Append(nil, "line-", i)
	}
	p.startReplacement(epochUpdatesFor(p.oldOwner))
	if !p.awaitCommit() {
		p.Fatal("the rebalance did not commit without the old owner")
	}
	p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(p.oldOwner, p.b))
	if p.write(linearBucket, p.oldOwner, "late", 2) {
		p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(p.b, p.c))
		p.checkReadSees(linearBucket, p.b, "late", 2)
	}
}

// staleEpochReader reads through a former owner with a stale epoch, which can reach only a remaining
// owner that missed the latest write. The read must not return stale data.
func staleEpochReader(p *rebalanceScenario) {
	p.startReplacement(epochUpdatesFor(p.oldOwner))
	p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(-1, p.b, "Write"))
	if !p.awaitCommit() || !p.write("default", p.c, "new", 2) {
		p.Fatal("the rebalance did not commit, or the write after it failed")
	}
	p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(p.oldOwner, p.c), matchRequests(p.oldOwner, p.newOwner))
	p.checkReadSees("default", p.oldOwner, "new", 2)
}

// staleEpochSource makes the new owners stream from an old owner that has not learned of the rebalance.
// If it served the stream, they would miss the writes that it accepts afterward.
func staleEpochSource(p *rebalanceScenario) {
	p.startReplacement(epochUpdatesFor(p.oldOwner), epochUpdatesFor(p.b), matchRequests(-1, p.oldOwner, "PullRange"))
	time.Sleep(3 * time.Second)
	p.dropRequests(epochUpdatesFor(p.oldOwner), epochUpdatesFor(p.b),
		matchRequests(-1, p.oldOwner, "PullRange"), matchRequests(p.oldOwner, p.c))
	acked := p.write("default", p.oldOwner, "between", 2)
	p.dropRequests(epochUpdatesFor(p.oldOwner),
		matchRequests(-1, p.oldOwner, "PullRange"), matchRequests(p.oldOwner, p.c))
	if acked && p.awaitCommit() {
		p.dropRequests(epochUpdatesFor(p.oldOwner), matchRequests(p.c, p.b))
		p.checkReadSees("default", p.c, "between", 2)
	}
}

// sourcePersistsEpoch crashes a streaming source just before it sends its first reply. After a restart,
// it must recover the rebalance epoch from its own disk, without help from peers.
func sourcePersistsEpoch(p *rebalanceScenario) {
	var crashed atomic.Bool
	p.startReplacement(func(m message) bool {
		if m.isReply && m.kind == "PullRange" && m.from == hostID(p.b) && crashed.CompareAndSwap(false, true) {
			p.scriptedCluster.c.crash(p.b, 0)
		}
		return false
	})
	p.await("a streaming source crashes", time.Minute, func() error {
		if p.scriptedCluster.c.runningNode(p.b) != nil {
			return errors.New("the node is still running")
		}
		return nil
	})
	p.dropRequests(epochUpdatesFor(p.b))
	p.must(p.scriptedCluster.c.start(p.b))
	if have := p.scriptedCluster.c.runningNode(p.b).Epoch().Number; have == 0 {
		p.Error("the source served a stream at an epoch that it had not persisted")
	}
}

// hintForFormerOwner stores one of a write's two copies as a hint for the departing owner, and delays
// the handoff until that owner's ranges have been streamed. Later reads must see the write.
func hintForFormerOwner(p *rebalanceScenario) {
	p.writeWithHint("waiting")
	for _, h := range p.store(p.nonOwner).HintStore().Stats() {
		if ring.NodeID(h.Target) == p.scriptedCluster.c.runningNode(p.b).ID() {
			p.oldOwner, p.b = p.b, p.oldOwner // make the hint's target the departing owner
		}
	}
	unread := matchRequests(-1, p.c, "PullRange")
	p.startReplacement(unread, matchRequests(-1, -1, "ReadMoves"))
	time.Sleep(5 * time.Second)
	p.allowHandoff = true
	p.dropRequests(unread, matchRequests(-1, -1, "ReadMoves"))
	p.await("the hint is delivered", time.Minute, func() error {
		if left := p.store(p.nonOwner).HintStore().Stats(); len(left) > 0 {
			return fmt.Errorf("%v", left)
		}
		return nil
	})
	p.dropRequests(unread)
	if p.awaitCommit() {
		p.dropRequests(matchRequests(p.b, p.c))
		p.checkReadSees("default", p.b, "waiting", 2)
	}
}

// writeWithHint makes a sloppy write that reaches one owner and, as a hint, the non-owner.
func (p *rebalanceScenario) writeWithHint(value string) {
	p.dropRequests(matchRequests(p.c, p.oldOwner, "Write"), matchRequests(p.c, p.b, "Write"))
	p.sloppy = true
	if !p.write("default", p.c, value, 2) || len(p.store(p.nonOwner).HintStore().Stats()) == 0 {
		p.Fatal("the sloppy write failed, or the fallback stored no hint")
	}
}

// hintHolderLeaves decommissions a fallback that holds one of a write's two copies as a hint. Later
// reads must see the write.
func hintHolderLeaves(p *rebalanceScenario) {
	p.writeWithHint("with a hint")
	p.allowHandoff = true
	p.dropRequests()
	p.must(p.operator.startRebalance(context.Background(), &pb.RingChange{
		Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(p.nonOwner),
	}))
	p.await("the leaving node stops", time.Minute, func() error {
		select {
		case <-p.scriptedCluster.c.runningNode(p.nonOwner).Done():
			return nil
		default:
			return errors.New("the node is still running")
		}
	})
	p.dropRequests(matchRequests(p.b, p.c), matchRequests(p.c, -1, "Write"))
	p.checkReadSees("default", p.b, "with a hint", 2)
}

// ownershipABA moves a partition away and back while a write is in flight to its second owner (an
// ABA problem). The first owner deletes its copy of the write in between.
func ownershipABA(p *rebalanceScenario) {
	heavy := p.pickItemMovedByWeight()
	sent, release := make(chan struct{}), make(chan struct{})
	var began atomic.Bool
	p.dropRequests(matchRequests(p.oldOwner, p.c, "Write"), matchRequests(-1, p.oldOwner, "PullRange"),
		func(m message) bool {
			if matchRequests(p.oldOwner, p.b, "Write")(m) {
				if began.CompareAndSwap(false, true) {
					close(sent)
				}
				// Block on a channel: a second message blocked on a mutex would stop synctest's
				// clock.
				<-release
			}
			return false
		})
	acked := make(chan error)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Second)
		defer cancel()
		acked <- p.writeOnce(ctx, "default", p.oldOwner, "on its way", 2)
	}()
	<-sent
	// Skip the handover, which would deliver the write. Nodes below feature level 11 have none.
	epoch := p.scriptedCluster.c.runningNode(p.oldOwner).Epoch()
	first, last := epoch.PartitionRange(epoch.PartitionOf(ring.Token(p.k.Token)))
	p.must(p.store(p.oldOwner).TransferLog().MarkHandedOver(storage.Transfer{
		FirstToken: uint64(first), LastToken: uint64(last), Group: 3, OriginEpoch: epoch.Number + 2,
	}))
	p.setWeight(heavy, 3)
	// The node's own cleanup deletes the replica only if it runs before the held write has made b suspect.
	leaf := storage.LeafOf(p.k.Token)
	_, err := p.store(p.oldOwner).DropRange(context.Background(), []uint64{p.k.Bucket}, leaf, leaf,
		func() bool { return true }, func(int) error { return nil })
	p.must(errors.Join(err, p.checkAbsent(p.oldOwner)))
	p.setWeight(heavy, 1)
	close(release)
	if <-acked == nil {
		p.dropRequests(matchRequests(p.c, p.b), matchRequests(p.oldOwner, -1, "Write"))
		p.checkReadSees("default", p.c, "on its way", 2)
	}
}

// staleReplicaReturns prevents a former owner from dropping its replica. The item is deleted and its
// tombstone purged before the partition moves back. The item must not be resurrected.
func staleReplicaReturns(p *rebalanceScenario) {
	heavy := p.pickItemMovedByWeight()
	p.set(func(m message) tapAction {
		if matchRequests(p.oldOwner, -1, "ReadMoves")(m) {
			return failRequest
		}
		return deliver
	})
	p.setWeight(heavy, 3)
	p.deleteItem(p.k)
	p.advanceClocks(purgeableAge)
	p.await("the tombstone is purged", 2*twoRoundsTimeout, func() error {
		return errors.Join(p.checkAbsent(p.b), p.checkAbsent(p.c))
	})
	if p.checkAbsent(p.oldOwner) == nil {
		p.Error("the former owner did not keep its stale replica")
	}
	p.setWeight(heavy, 1)
}

// checkAbsent returns an error if the node has any version of the item.
func (p *rebalanceScenario) checkAbsent(at int) error {
	if state := p.state(at, p.k); len(state.Versions) > 0 {
		return fmt.Errorf("%s has %v", nodeName(at), state.Versions)
	}
	return nil
}

// setWeight changes a node's weight and waits for the rebalance to commit.
func (p *rebalanceScenario) setWeight(at int, weight uint32) {
	p.Helper()
	want := p.scriptedCluster.c.runningNode(p.c).Epoch().Number + 2
	change := &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(at), Weight: weight}
	p.must(p.operator.stageAndApply(context.Background(), p.c, true, change))
	p.await("the rebalance commits on all members", time.Minute, func() error {
		for _, i := range p.scriptedCluster.c.activeNodes() {
			if e := p.scriptedCluster.c.runningNode(i).Epoch(); i != p.newOwner && e.Number < want {
				return fmt.Errorf("%s is at epoch %d", nodeName(i), e.Number)
			}
		}
		return nil
	})
}

// pickItemMovedByWeight switches to an item whose owners change when some node's weight is raised,
// and change back when the weight is restored. It returns that node.
func (p *rebalanceScenario) pickItemMovedByWeight() int {
	base := p.itemPlacement.layout
	for id, heavy := range p.itemPlacement.nodeIndexByID {
		weigh := func(l *ring.Layout, weight uint32) *ring.Layout {
			next, err := ring.PlanChanges(l, []ring.Change{{Kind: ring.SetWeight, Node: id, Weight: weight}}, l.Version()+1)
			p.must(err)
			return next
		}
		there := weigh(base, 3)
		back := weigh(there, 1)
		for i := range 64 {
			k := p.key(fmt.Sprint("detour-", i))
			at := base.PartitionOf(ring.Token(k.Token))
			owners, meanwhile := base.Owners(at, 3), there.Owners(at, 3)
			left := slices.IndexFunc(owners, func(id ring.NodeID) bool { return !slices.Contains(meanwhile, id) })
			if left < 0 || slices.ContainsFunc(back.Owners(at, 3), func(id ring.NodeID) bool { return !slices.Contains(owners, id) }) {
				continue
			}
			p.k = p.put(string(k.Partition))
			p.oldOwner, p.b, p.c =
				p.itemPlacement.nodeIndexByID[owners[left]],
				p.itemPlacement.nodeIndexByID[owners[(left+1)%3]],
				p.itemPlacement.nodeIndexByID[owners[(left+2)%3]]
			return heavy
		}
	}
	p.Fatal("found no item whose owners change and change back with a node's weight")
	return 0
}

// onlyStaleSource lets the new owners stream only from a remaining owner that missed a write. Later
// reads must still see the write.
func onlyStaleSource(p *rebalanceScenario) {
	p.dropRequests(matchRequests(-1, p.b, "Write"))
	if !p.write("default", p.oldOwner, "of two", 2) {
		p.Fatal("the write was not acknowledged")
	}
	blind := func(m message) bool { return matchRequests(-1, -1, "PullRange")(m) && m.to != hostID(p.b) }
	// also block hints
	lost := []func(message) bool{blind, matchRequests(p.oldOwner, -1, "Write"), matchRequests(p.c, -1, "Write")}
	p.startReplacement(lost...)
	p.awaitCommit()
	p.dropRequests(append(lost, matchRequests(p.b, p.c))...)
	p.checkReadSees("default", p.b, "of two", 2)
}

// newOwnerStalls stalls the new owner's streaming. The old owner must keep its replica meanwhile.
func newOwnerStalls(p *rebalanceScenario) {
	p.startReplacement(matchRequests(p.newOwner, -1, "PullRange"))
	if !p.awaitCommit() {
		p.Fatal("the rebalance did not commit without the new owner")
	}
	time.Sleep(40 * time.Second)
	held := 0
	for _, i := range p.activeNodes() {
		if n := p.scriptedCluster.c.runningNode(i); n != nil {
			state, err := n.Store().Get(context.Background(), p.k)
			if err == nil && len(state.Versions) > 0 {
				held++
			}
		}
	}
	if held < 3 {
		p.Errorf("the item has %d replicas, want at least 3", held)
	}
}

// readOneWriteAll uses a bucket with W=all and R=1, for which a rebalance must not commit until every
// owner has learned of it.
func readOneWriteAll(p *rebalanceScenario) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := p.scriptedCluster.c.admin(p.nonOwner).CreateBucket(ctx, &pb.CreateBucketRequest{
		Bucket: &pb.Bucket{Name: "all", N: 3, R: replicaCountLevel(1), W: replicaCountLevel(3)},
	})
	p.must(err)
	time.Sleep(2 * time.Second)
	p.startReplacement(epochUpdatesFor(p.oldOwner))
	p.awaitCommit()
	if p.write("all", p.c, "by all", 3) {
		p.checkReadSees("all", p.oldOwner, "by all", 1)
	}
}
