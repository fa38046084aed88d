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

// promises is a small cluster in which the spare node takes the place of one owner of an item, while messages are lost that make it
// hard to keep what was promised of the item.
type promises struct {
	*rounds
	*watcher
	o *operator
	k storage.Key
	// old owns the item with b and c until next takes its place; other owns nothing of it.
	old, b, c, other, next int
	// sloppy: writes may count stand-ins; hands: from the next lose on the node that owns nothing may hand its hints on.
	sloppy, hands bool
}

// TestMovesKeepPromises tells what each rule of a move is there for, with the messages lost that it takes: a write that was acknowledged is
// seen by each strict read that begins later, whatever epoch the two coordinators know, and no copy goes before another has come.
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

// slowWrites has nodes wait long for one another.
func slowWrites(c *cluster) {
	for _, m := range c.members {
		m.cfg.RequestTimeout = time.Minute
	}
}

// lose has messages lost from now on, beside all that would mend the item behind the story's back.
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

// asked are the requests of one node to another, of some kinds or of all; -1 is any node.
func asked(from, to int, kinds ...string) func(message) bool {
	return func(m message) bool {
		return !m.isReply && (from < 0 || m.from == hostID(from)) && (to < 0 || m.to == hostID(to)) &&
			(len(kinds) == 0 || slices.ContainsFunc(kinds, m.is))
	}
}

// noNews keeps a node from learning epochs, though it may be told that it is behind.
func noNews(of int) func(message) bool {
	return func(m message) bool {
		return asked(of, -1, "PushState", "PullState", "PREPARE")(m) || asked(-1, of, "PushState", "PullState")(m)
	}
}

// replace begins the move, during which such messages are lost.
func (p *promises) replace(lost ...func(message) bool) {
	p.Helper()
	change := &pb.RingChange{Kind: pb.RingChange_KIND_REPLACE, Node: nodeName(p.old), With: nodeName(p.next)}
	// Some nodes hear of the spare one late, and each connects to it before a move may begin.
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
	time.Sleep(time.Second) // until all know that
	p.lose(lost...)
	try("the move begins", func(ctx context.Context, at pb.ClusterClient) error {
		_, err := at.ApplyChanges(ctx, &pb.ApplyChangesRequest{})
		return err
	})
}

// ends reports whether the move ends soon: where the first member hears nothing of it the second sees to that, after a while.
func (p *promises) ends() bool {
	for range 400 {
		if p.rounds.c.running(p.c).Epoch().Number >= 2 {
			return true
		}
		time.Sleep(100 * time.Millisecond)
	}
	return false
}

// patience is how long a client tries to write or read. Messages that are lost have nodes avoid one another for a while.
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

// sees fails the test if a read through a node succeeds and does not show a value.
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

// lateWriter: an owner that has not heard that it is none any more takes a write, and one that stays helps it.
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

// lateProposer: such an owner has a change accepted in a linear bucket.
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

// lateReader: such an owner reads what it has, and asks one that stays.
func lateReader(p *promises) {
	p.replace(noNews(p.old))
	p.lose(noNews(p.old), asked(-1, p.b, "Write"))
	if !p.ends() || !p.write("default", p.c, "new", 2) {
		p.Fatal("nothing is written after the move")
	}
	p.lose(noNews(p.old), asked(p.old, p.c), asked(p.old, p.next))
	p.sees("default", p.old, "new", 2)
}

// lateSource: new owners read one of the old ones that has not heard of the move. What it takes afterwards they don't have.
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

// forgetfulSource: a source ends just before its first answer leaves it. When it is back nobody but its own disk tells it of the move.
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

// hintOfThePast: one of two copies of a write waits as a hint for the owner that leaves, and is handed on when others have read that owner.
func hintOfThePast(p *promises) {
	p.writeWithHint("waiting")
	for _, h := range p.store(p.other).HintStore().Stats() {
		if ring.NodeID(h.Target) == p.rounds.c.running(p.b).ID() {
			p.old, p.b = p.b, p.old // the hint is for the one that leaves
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

// writeWithHint writes to one owner, and to the node that owns nothing on behalf of another one.
func (p *promises) writeWithHint(value string) {
	p.lose(asked(p.c, p.old, "Write"), asked(p.c, p.b, "Write"))
	p.sloppy = true
	if !p.write("default", p.c, value, 2) || len(p.store(p.other).HintStore().Stats()) == 0 {
		p.Fatal("nothing is written, or nobody stands in")
	}
}

// holderLeaves: the node with one of two copies of a write, which waits there as a hint, leaves the cluster.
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

// thereAndBack: while a write is on its way to its second owner the ring moves, and moves back. The first one has dropped what it took of
// the write meanwhile.
func thereAndBack(p *promises) {
	heavy := p.findDetour()
	sent, release := make(chan struct{}), make(chan struct{})
	var began atomic.Bool
	p.lose(asked(p.old, p.c, "Write"), asked(-1, p.old, "PullRange"), func(m message) bool {
		if asked(p.old, p.b, "Write")(m) {
			if began.CompareAndSwap(false, true) {
				close(sent)
			}
			<-release // a second message waits too, and not for a lock: time would stand still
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

// leftovers: an owner can't drop an item that has moved away. The item is deleted, and nothing is left of it with the present owners, when it
// moves back.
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

// lacks says what a node has of the item.
func (p *promises) lacks(at int) error {
	if state := p.state(at, p.k); len(state.Versions) > 0 {
		return fmt.Errorf("%s has %v", nodeName(at), state.Versions)
	}
	return nil
}

// weigh gives a node another weight, and waits until the ring has moved.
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

// findDetour chooses another item: one that has other owners while some node has more weight, and then those that it had before. It returns
// that node.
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

// nobodyPulls: one owner that stays lacks a write, and no new owner reads any old one but that.
func nobodyPulls(p *promises) {
	p.lose(asked(-1, p.b, "Write"))
	if !p.write("default", p.old, "of two", 2) {
		p.Fatal("nothing is written")
	}
	blind := func(m message) bool { return asked(-1, -1, "PullRange")(m) && m.to != hostID(p.b) }
	lost := []func(message) bool{blind, asked(p.old, -1, "Write"), asked(p.c, -1, "Write")} // hints would bring it
	p.replace(lost...)
	p.ends()
	p.lose(append(lost, asked(p.b, p.c))...)
	p.sees("default", p.b, "of two", 2)
}

// oneIsBehind: the new owner comes to nothing for a long time. The old one keeps what it has until then.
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

// readsOfOne: a bucket writes to all and reads one. So all owners must have heard of a move before it ends.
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
