package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// promises is a test cluster in which a spare node replaces one owner of an item, while selected
// messages are dropped to stress the consistency and durability guarantees.
type promises struct {
	*rounds
	*watcher
	o *operator
	k storage.Key
	// old, b and c own the item until next replaces old. other is not an owner.
	old, b, c, other, next int
	// sloppy lets fallbacks count toward write quorums. The second flag allows hinted handoff from
	// the non-owner, starting with the next message filter that is installed.
	sloppy, hands bool
}

// TestMovesKeepPromises has one scenario for each rule of the rebalance protocol, which drops the
// messages needed to exercise that rule. Every strict read must see all previously acknowledged
// writes, regardless of the coordinators' epochs, and no replica may be deleted before its
// replacement exists.
func TestMovesKeepPromises(t *testing.T) {
	long.Test(t)
	for name, story := range map[string]func(*promises){
		"LateWriter": lateWriter, "LateProposer": lateProposer, "LateReader": lateReader, "LateSource": lateSource, "NobodyPulls": nobodyPulls, "OneIsBehind": oneIsBehind,
		"ReadsOfOne": readsOfOne, "ForgetfulSource": forgetfulSource, "HintOfThePast": hintOfThePast,
		"ThereAndBack": thereAndBack, "HolderLeaves": holderLeaves, "Leftovers": leftovers,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := new(watcher)
				p := &promises{rounds: newRounds(t, 1, w.pass, slowWrites), watcher: w, next: 4}
				in := newInjector(p.rounds.c, p.plan, p.rounds.c.trace, p.holds)
				p.o = newOperator(in)
				in.activate(p.next)
				p.k = p.put("item")
				owners := p.owners(p.k)
				p.old, p.b, p.c = owners[0], owners[1], owners[2]
				p.other = others(4, owners)[0]
				_, err := p.o.awaitStable(context.Background())
				p.must(err)
				story(p)
				p.set(nil)
				p.await("the ring is at rest", 3*time.Minute, func() error {
					in.supervise()
					view, err := p.o.describeRing(context.Background())
					if err != nil {
						return err
					}
					if why := p.o.stabilizeStep(context.Background(), view, 0); why != "" {
						return fmt.Errorf("%s", why)
					}
					return nil
				})
				p.findHoldings()
				p.await("owners are together", twoRounds, p.converged)
			})
		})
	}
}

// slowWrites raises every node's request timeout to one minute.
func slowWrites(c *cluster) {
	for _, m := range c.members {
		m.cfg.RequestTimeout = time.Minute
	}
}

// lose makes the matching requests fail. It also blocks anti-entropy and hinted handoff, which
// would repair the item in the background.
func (p *promises) lose(also ...func(message) bool) {
	hands, other := p.hands, hostID(p.other)
	p.set(func(m message) tapAction {
		mends := !m.isReply && slices.Contains(antiEntropy, m.kind) && !(hands && m.kind == "Handoff" && m.from == other)
		if mends || slices.ContainsFunc(also, func(lost func(message) bool) bool { return lost(m) }) {
			return garbleRequest
		}
		return deliver
	})
}

// asked returns a predicate that matches requests from one node to another. A node of -1 matches
// any node, and an empty kinds matches any kind.
func asked(from, to int, kinds ...string) func(message) bool {
	return func(m message) bool {
		return !m.isReply && (from < 0 || m.from == hostID(from)) && (to < 0 || m.to == hostID(to)) &&
			(len(kinds) == 0 || slices.ContainsFunc(kinds, m.is))
	}
}

// noNews matches the requests through which a node would learn of new epochs. Peers can still
// reject its requests as stale.
func noNews(of int) func(message) bool {
	return func(m message) bool {
		return asked(of, -1, "PushState", "PullState", "PREPARE")(m) || asked(-1, of, "PushState", "PullState")(m)
	}
}

// replace starts replacing old with next, and makes the matching requests fail from then on.
func (p *promises) replace(lost ...func(message) bool) {
	p.Helper()
	change := &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(p.old), With: nodeName(p.next)}
	// Retry, because every node must discover and connect to the spare before the rebalance starts.
	try := func(what string, ask func(context.Context, pb.ClusterClient) error) {
		p.Helper()
		p.await(what, time.Minute, func() error {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			return ask(ctx, p.rounds.c.admin(p.other))
		})
	}
	try("the change is staged", func(ctx context.Context, at pb.ClusterClient) error {
		_, err := at.StageChanges(ctx, &pb.StageChangesRequest{Changes: []*pb.RingChange{change}})
		return err
	})
	time.Sleep(time.Second) // wait for the staged change to propagate
	p.lose(lost...)
	try("the move begins", func(ctx context.Context, at pb.ClusterClient) error {
		_, err := at.ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		return err
	})
}

// ends reports whether the rebalance commits within 40 s. That leaves time for the second member to
// take over if the first has not learned of the rebalance.
func (p *promises) ends() bool {
	for range 400 {
		if p.rounds.c.running(p.c).Epoch().Number >= 2 {
			return true
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}

// patience is how long a client retries a read or write. After dropped messages, nodes temporarily
// avoid each other.
const patience = 5 * time.Second

// write puts a sibling of the item through a node, and reports whether it was acknowledged.
func (p *promises) write(bucket string, by int, value string, w int) (acked bool) {
	for until := time.Now().Add(patience); !acked && time.Now().Before(until); time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		acked = p.writeOnce(ctx, bucket, by, value, w) == nil
		cancel()
	}
	return acked
}

func (p *promises) writeOnce(ctx context.Context, bucket string, by int, value string, w int) error {
	_, err := p.rounds.c.kv(by).Put(ctx, &pb.PutRequest{
		Bucket: bucket, Key: &pb.ItemKey{PartitionKey: p.k.Partition}, Value: []byte(value),
		Options: &pb.WriteOptions{W: replicas(w), Mode: mode(!p.sloppy)},
	})
	p.rounds.c.trace.add(clients, "write of %q through %s: %v", value, nodeName(by), err)
	return err
}

// sees fails the test if a strict read through node by succeeds but lacks value. It tolerates reads
// that fail.
func (p *promises) sees(bucket string, by int, value string, r int) {
	p.Helper()
	for until := time.Now().Add(patience); time.Now().Before(until); time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		got, err := p.rounds.c.kv(by).Get(ctx, &pb.GetRequest{
			Bucket: bucket, Key: &pb.ItemKey{PartitionKey: p.k.Partition}, Options: &pb.ReadOptions{R: replicas(r), Mode: mode(true)},
		})
		cancel()
		p.rounds.c.trace.add(clients, "read of %q through %s: %d versions, %v", value, nodeName(by), len(got.GetVersions()), err)
		if err != nil {
			continue
		}
		if !slices.ContainsFunc(got.GetVersions(), func(v *pb.Version) bool { return string(v.GetValue()) == value }) {
			p.Errorf("a read through %s misses %q, which was acknowledged before", nodeName(by), value)
		}
		return
	}
}

// lateWriter sends a write to a former owner with a stale epoch, which can reach only one remaining
// owner. If the write is acknowledged, later reads must see it.
func lateWriter(p *promises) {
	p.replace(noNews(p.old))
	if !p.ends() {
		p.Fatal("the move does not end without its old owner")
	}
	p.lose(noNews(p.old), asked(p.old, p.c))
	if p.write("default", p.old, "late", 2) {
		p.lose(noNews(p.old), asked(p.c, p.b))
		p.sees("default", p.c, "late", 2)
	}
}

// lateProposer sends a linearizable write to a former owner with a stale epoch. If the write is
// acknowledged, later reads must see it.
func lateProposer(p *promises) {
	bucket := makeLineBucket(p, p.rounds.c)
	base := p.holds.layout
	owns := func(partition []byte) []int {
		var out []int
		for _, id := range base.Owners(base.PartitionOf(ring.TokenOf(bucket, partition)), 3) {
			out = append(out, p.holds.members[id])
		}
		return out
	}
	for i := 0; slices.Contains(owns(p.k.Partition), p.other); i++ {
		p.k.Partition = fmt.Append(nil, "line-", i)
	}
	p.replace(noNews(p.old))
	if !p.ends() {
		p.Fatal("the move does not end without its old owner")
	}
	p.lose(noNews(p.old), asked(p.old, p.b))
	if p.write(linearBucket, p.old, "late", 2) {
		p.lose(noNews(p.old), asked(p.b, p.c))
		p.sees(linearBucket, p.b, "late", 2)
	}
}

// lateReader reads through a former owner with a stale epoch, which can reach only a remaining
// owner that missed the latest write. The read must not return stale data.
func lateReader(p *promises) {
	p.replace(noNews(p.old))
	p.lose(noNews(p.old), asked(-1, p.b, "Write"))
	if !p.ends() || !p.write("default", p.c, "new", 2) {
		p.Fatal("nothing is written after the move")
	}
	p.lose(noNews(p.old), asked(p.old, p.c), asked(p.old, p.next))
	p.sees("default", p.old, "new", 2)
}

// lateSource makes the new owners stream from an old owner that has not learned of the rebalance.
// If it served the stream, they would miss the writes that it accepts afterward.
func lateSource(p *promises) {
	p.replace(noNews(p.old), noNews(p.b), asked(-1, p.old, "PullRange"))
	time.Sleep(3 * time.Second)
	p.lose(noNews(p.old), noNews(p.b), asked(-1, p.old, "PullRange"), asked(p.old, p.c))
	acked := p.write("default", p.old, "between", 2)
	p.lose(noNews(p.old), asked(-1, p.old, "PullRange"), asked(p.old, p.c))
	if acked && p.ends() {
		p.lose(noNews(p.old), asked(p.c, p.b))
		p.sees("default", p.c, "between", 2)
	}
}

// forgetfulSource crashes a streaming source just before it sends its first reply. After a restart,
// it must recover the rebalance epoch from its own disk, without help from peers.
func forgetfulSource(p *promises) {
	var crashed atomic.Bool
	p.replace(func(m message) bool {
		if m.isReply && m.kind == "PullRange" && m.from == hostID(p.b) && crashed.CompareAndSwap(false, true) {
			p.rounds.c.crash(p.b, 0)
		}
		return false
	})
	p.await("a source is read", time.Minute, func() error {
		if p.rounds.c.running(p.b) != nil {
			return errors.New("it runs")
		}
		return nil
	})
	p.lose(noNews(p.b))
	p.must(p.rounds.c.start(p.b))
	if have := p.rounds.c.running(p.b).Epoch().Number; have == 0 {
		p.Error("a node has answered at an epoch that it does not know any more")
	}
}

// hintOfThePast stores one of a write's two copies as a hint for the departing owner, and delays
// the handoff until that owner's ranges have been streamed. Later reads must see the write.
func hintOfThePast(p *promises) {
	p.writeWithHint("waiting")
	for _, h := range p.store(p.other).HintStore().Stats() {
		if ring.NodeID(h.Target) == p.rounds.c.running(p.b).ID() {
			p.old, p.b = p.b, p.old // make the hint's target the departing owner
		}
	}
	unread := asked(-1, p.c, "PullRange")
	p.replace(unread, asked(-1, -1, "ReadMoves"))
	time.Sleep(5 * time.Second)
	p.hands = true
	p.lose(unread, asked(-1, -1, "ReadMoves"))
	p.await("the hint is handed on", time.Minute, func() error {
		if left := p.store(p.other).HintStore().Stats(); len(left) > 0 {
			return fmt.Errorf("%v", left)
		}
		return nil
	})
	p.lose(unread)
	if p.ends() {
		p.lose(asked(p.b, p.c))
		p.sees("default", p.b, "waiting", 2)
	}
}

// writeWithHint makes a sloppy write that reaches one owner and, as a hint, the non-owner.
func (p *promises) writeWithHint(value string) {
	p.lose(asked(p.c, p.old, "Write"), asked(p.c, p.b, "Write"))
	p.sloppy = true
	if !p.write("default", p.c, value, 2) || len(p.store(p.other).HintStore().Stats()) == 0 {
		p.Fatal("nothing is written, or nobody stands in")
	}
}

// holderLeaves decommissions a fallback that holds one of a write's two copies as a hint. Later
// reads must see the write.
func holderLeaves(p *promises) {
	p.writeWithHint("with a hint")
	p.hands = true
	p.lose()
	p.must(p.o.begin(context.Background(), &pb.RingChange{Kind: pb.RingChange_KIND_LEAVE, Node: nodeName(p.other)}))
	p.await("it has left", time.Minute, func() error {
		select {
		case <-p.rounds.c.running(p.other).Done():
			return nil
		default:
			return errors.New("it runs")
		}
	})
	p.lose(asked(p.b, p.c), asked(p.c, -1, "Write"))
	p.sees("default", p.b, "with a hint", 2)
}

// thereAndBack moves a partition away and back while a write is in flight to its second owner (an
// ABA problem). The first owner deletes its copy of the write in between.
func thereAndBack(p *promises) {
	heavy := p.findDetour()
	sent, release := make(chan struct{}), make(chan struct{})
	var began atomic.Bool
	p.lose(asked(p.old, p.c, "Write"), asked(-1, p.old, "PullRange"), func(m message) bool {
		if asked(p.old, p.b, "Write")(m) {
			if began.CompareAndSwap(false, true) {
				close(sent)
			}
			// Block on a channel: a second message blocked on a mutex would stop synctest's clock.
			<-release
		}
		return false
	})
	acked := make(chan error)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Second)
		defer cancel()
		acked <- p.writeOnce(ctx, "default", p.old, "on its way", 2)
	}()
	<-sent
	p.weigh(heavy, 3)
	p.await("what has moved is dropped", 20*time.Second, func() error { return p.lacks(p.old) })
	p.weigh(heavy, 1)
	close(release)
	if <-acked == nil {
		p.lose(asked(p.c, p.b), asked(p.old, -1, "Write"))
		p.sees("default", p.c, "on its way", 2)
	}
}

// leftovers prevents a former owner from dropping its replica. The item is deleted and its
// tombstone purged before the partition moves back. The item must not be resurrected.
func leftovers(p *promises) {
	heavy := p.findDetour()
	p.set(func(m message) tapAction {
		if asked(p.old, -1, "ReadMoves")(m) {
			return garbleRequest
		}
		return deliver
	})
	p.weigh(heavy, 3)
	p.remove(p.k)
	p.passTime(pastAll)
	p.await("the tombstone is purged", 2*twoRounds, func() error { return errors.Join(p.lacks(p.b), p.lacks(p.c)) })
	if p.lacks(p.old) == nil {
		p.Error("nothing is left over")
	}
	p.weigh(heavy, 1)
}

// lacks returns an error if the node has any version of the item.
func (p *promises) lacks(at int) error {
	if state := p.state(at, p.k); len(state.Versions) > 0 {
		return fmt.Errorf("%s has %v", nodeName(at), state.Versions)
	}
	return nil
}

// weigh changes a node's weight and waits for the rebalance to commit.
func (p *promises) weigh(at int, weight uint32) {
	p.Helper()
	want := p.rounds.c.running(p.c).Epoch().Number + 2
	change := &pb.RingChange{Kind: pb.RingChange_KIND_WEIGHT, Node: nodeName(at), Weight: weight}
	p.must(p.o.apply(context.Background(), p.c, true, change))
	p.await("the ring has moved", time.Minute, func() error {
		for _, i := range p.rounds.c.inUse() {
			if e := p.rounds.c.running(i).Epoch(); i != p.next && e.Number < want {
				return fmt.Errorf("%s is at epoch %d", nodeName(i), e.Number)
			}
		}
		return nil
	})
}

// findDetour switches to an item whose owners change when some node's weight is raised, and change
// back when the weight is restored. It returns that node.
func (p *promises) findDetour() int {
	base := p.holds.layout
	for id, heavy := range p.holds.members {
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
			p.old, p.b, p.c = p.holds.members[owners[left]], p.holds.members[owners[(left+1)%3]], p.holds.members[owners[(left+2)%3]]
			return heavy
		}
	}
	p.Fatal("no item has other owners for a while")
	return 0
}

// nobodyPulls lets the new owners stream only from a remaining owner that missed a write. Later
// reads must still see the write.
func nobodyPulls(p *promises) {
	p.lose(asked(-1, p.b, "Write"))
	if !p.write("default", p.old, "of two", 2) {
		p.Fatal("nothing is written")
	}
	blind := func(m message) bool { return asked(-1, -1, "PullRange")(m) && m.to != hostID(p.b) }
	lost := []func(message) bool{blind, asked(p.old, -1, "Write"), asked(p.c, -1, "Write")} // also block hints
	p.replace(lost...)
	p.ends()
	p.lose(append(lost, asked(p.b, p.c))...)
	p.sees("default", p.b, "of two", 2)
}

// oneIsBehind stalls the new owner's streaming. The old owner must keep its replica meanwhile.
func oneIsBehind(p *promises) {
	p.replace(asked(p.next, -1, "PullRange"))
	if !p.ends() {
		p.Fatal("the move does not end without its new owner")
	}
	time.Sleep(40 * time.Second)
	held := 0
	for _, i := range p.all() {
		if n := p.rounds.c.running(i); n != nil {
			state, err := n.Store().Get(context.Background(), p.k)
			if err == nil && len(state.Versions) > 0 {
				held++
			}
		}
	}
	if held < 3 {
		p.Errorf("%d nodes have what was on three", held)
	}
}

// readsOfOne uses a bucket with W=all and R=1, for which a rebalance must not commit until every
// owner has learned of it.
func readsOfOne(p *promises) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := p.rounds.c.admin(p.other).CreateBucket(ctx, &pb.CreateBucketRequest{Bucket: &pb.Bucket{Name: "all", N: 3, R: replicas(1), W: replicas(3)}})
	p.must(err)
	time.Sleep(2 * time.Second)
	p.replace(noNews(p.old))
	p.ends()
	if p.write("all", p.c, "by all", 3) {
		p.sees("all", p.old, "by all", 1)
	}
}
