//go:build unix

package proctest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/probe"
)

var everyStageFlag = flag.Bool("every-stage", false, "TestKillDuringRebalance kills nodes at every stage of every change of the ring")

// ringChange is one way to change the ring.
type ringChange struct {
	name string
	// ask does to nodes what the change is for, and says what is to be asked of the ring.
	ask func(m *moving) client.RingChange
	// is says whether the ring has come to be so.
	is func(r *client.RingDescription, c client.RingChange) bool
	// at are the stages at which nodes are killed when not all are asked for. What needs a node that is dead to all takes seconds more.
	at []string
}

var ringChanges = []ringChange{
	{"join", joins, hasMember, []string{"pulling"}},
	{"weight", func(m *moving) client.RingChange {
		return client.RingChange{Kind: client.WeighNode, Node: "n2", Weight: memberOf(m.ring(), "n2").Weight%3 + 1}
	}, func(r *client.RingDescription, c client.RingChange) bool {
		return memberOf(r, c.Node).Weight == c.Weight
	}, []string{"complete"}},
	{"zone", func(m *moving) client.RingChange {
		zone := "near" // where all others are
		if memberOf(m.ring(), "n3").Zone == zone {
			zone = "far"
		}
		return client.RingChange{Kind: client.MoveNode, Node: "n3", Zone: zone}
	}, func(r *client.RingDescription, c client.RingChange) bool { return memberOf(r, c.Node).Zone == c.Zone }, nil},
	{"split", func(m *moving) client.RingChange {
		return client.RingChange{Kind: client.SplitPartitions, Partitions: 2 * m.ring().Partitions}
	}, func(r *client.RingDescription, c client.RingChange) bool { return r.Partitions == c.Partitions }, []string{"staged"}},
	{"abort", joins, func(*client.RingDescription, client.RingChange) bool { return true }, []string{"decided"}}, // it may have ended before
	{"replace", func(m *moving) client.RingChange {
		n := m.nodes[0]
		n.Kill()
		m.must(os.RemoveAll(n.Dir))
		m.stage(client.RingChange{Kind: client.ReplaceNode, Node: n.Name}) // once it is dead to all; until then it is refused itself
		m.must(n.Start())
		return client.RingChange{Kind: client.ReplaceNode, Node: n.Name}
	}, hasMember, nil},
	{"leave", func(m *moving) client.RingChange {
		return client.RingChange{Kind: client.LeaveNode, Node: m.last().Name}
	}, func(r *client.RingDescription, c client.RingChange) bool { return !hasMember(r, c) }, []string{"dropping"}},
	{"remove", func(m *moving) client.RingChange {
		if len(m.nodes) <= firstNodes {
			m.change(ringChange{name: "join", ask: joins, is: hasMember}, killStage{})
		}
		n := m.last()
		n.Kill()
		m.nodes = m.nodes[:len(m.nodes)-1]
		return client.RingChange{Kind: client.RemoveNode, Node: n.Name}
	}, func(r *client.RingDescription, c client.RingChange) bool { return !hasMember(r, c) }, nil},
}

func joins(m *moving) client.RingChange {
	return client.RingChange{Kind: client.AddNode, Node: m.newcomer().Name}
}

func memberOf(r *client.RingDescription, name string) *client.RingMember {
	i := slices.IndexFunc(r.Members, func(m client.RingMember) bool { return m.Name == name && !m.Departing })
	if i < 0 {
		return nil
	}
	return &r.Members[i]
}

func hasMember(r *client.RingDescription, c client.RingChange) bool {
	return memberOf(r, c.Node) != nil
}

// killStage is a moment of a change, and how it is seen who has come to it.
type killStage struct {
	name string
	// here says whether a node is there, in the move that has an epoch.
	here func(n *Node, said string, epoch uint64) bool
	// not are the changes that have no such stage.
	not []string
}

var killStages = []killStage{
	{"staged", nil, nil}, // whoever was asked
	{"decided", func(n *Node, said string, epoch uint64) bool {
		return strings.Contains(said, fmt.Sprintf(`msg="epoch committed" server=%s epoch=%d `, n.Name, epoch))
	}, nil},
	{"pull begun", pulls, []string{"split"}},
	{"pulling", func(n *Node, said string, epoch uint64) bool {
		ranges, done := pulled(n, said, epoch)
		return done > 0 && done < ranges
	}, []string{"split"}},
	{"complete", func(n *Node, said string, epoch uint64) bool {
		ranges, done := pulled(n, said, epoch)
		return done > 0 && done == ranges
	}, []string{"split"}},
	{"end decided", func(n *Node, said string, epoch uint64) bool {
		return strings.Contains(said, fmt.Sprintf(`msg="epoch committed" server=%s epoch=%d `, n.Name, epoch+1))
	}, nil},
	{"dropping", func(_ *Node, said string, _ uint64) bool {
		return strings.Contains(said, "started deleting the token ranges that this node no longer owns")
	}, []string{"split", "remove", "replace", "abort"}},
	{"gone", func(_ *Node, said string, _ uint64) bool { return strings.Contains(said, `msg="stopping node"`) },
		[]string{"join", "weight", "zone", "split", "abort", "remove", "replace"}},
}

func pulls(n *Node, said string, epoch uint64) bool {
	return strings.Contains(said, fmt.Sprintf(`msg="streaming token ranges from their current owners" server=%s epoch=%d `, n.Name, epoch))
}

// pulled are the ranges that an epoch has a node fetch, and those that it has.
func pulled(n *Node, said string, epoch uint64) (ranges, done float64) {
	if !pulls(n, said, epoch) {
		return 0, 0
	}
	m, _ := probe.Metrics(context.Background(), n) // one that does not answer is at no stage
	return m["starling_transfer_ranges"], m["starling_transfer_ranges_done"]
}

// TestKillDuringRebalance changes the ring in every way, and kills with SIGKILL whoever comes first to a certain stage of that. It is started again at
// once. The change must go on and end, or be given up, all items must be there at strict quorums, and all replicas be alike.
func TestKillDuringRebalance(t *testing.T) {
	long.Test(t)
	m := startMoving(t)
	for _, s := range killStages {
		for _, c := range ringChanges {
			if slices.Contains(s.not, c.name) || !*everyStageFlag && !slices.Contains(c.at, s.name) {
				continue
			}
			began := time.Now()
			m.change(c, s)
			t.Logf("%s, %s: %v", c.name, s.name, time.Since(began).Round(time.Millisecond))
		}
	}
}

// moving is a cluster whose ring changes.
type moving struct {
	*Cluster
	t     *testing.T
	cl    *client.Client
	nodes []*Node // the members, the latest last
	comer int     // the number of the last that has come
}

const (
	movedItems, itemSize = 500, 1 << 10
	firstNodes           = 5
)

func startMoving(t *testing.T) *moving {
	// The rate has a pull take some time, so that it can be seen.
	c := New(t, Options{Nodes: firstNodes, Args: []string{"--zone", "near", "--partitions", "32", "--transfer-rate", "128KiB", "--repair-interval", "0"}})
	m := &moving{Cluster: c, t: t, cl: c.Client(), nodes: slices.Clone(c.Servers), comer: firstNodes}
	m.eachItem(func(ctx context.Context, k client.Key) error {
		_, err := m.cl.Put(ctx, bucket, k, make([]byte, itemSize), client.W(client.All))
		return err
	})
	return m
}

func (m *moving) eachItem(do func(context.Context, client.Key) error) {
	m.t.Helper()
	g, ctx := errgroup.WithContext(m.t.Context())
	g.SetLimit(32)
	for i := range movedItems {
		g.Go(func() error { return do(ctx, client.NewKey("item/"+strconv.Itoa(i), "")) })
	}
	m.must(g.Wait())
}

func (m *moving) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *moving) ring() *client.RingDescription {
	m.t.Helper()
	r, err := m.cl.DescribeRing(m.t.Context())
	m.must(err)
	return r
}

func (m *moving) last() *Node { return m.nodes[len(m.nodes)-1] }

// newcomer starts a node that may become a member.
func (m *moving) newcomer() *Node {
	m.comer++
	n := m.NewExtraNode("n"+strconv.Itoa(m.comer), "--bootstrap-expect", "0")
	m.must(n.Start())
	m.nodes = append(m.nodes, n)
	return n
}

// stage notes a change, once that is allowed.
func (m *moving) stage(c client.RingChange) {
	m.t.Helper()
	var err error
	m.Within(WaitTimeout, "a change may be staged", func() bool {
		_, err = m.cl.StageChanges(m.t.Context(), client.Staging{WithdrawAll: true, Changes: []client.RingChange{c}})
		return err == nil
	}, func() string { return fmt.Sprint(err) })
}

// change carries out one change of the ring, in which a node is killed at a stage; the zero stage: none.
func (m *moving) change(c ringChange, s killStage) {
	m.t.Helper()
	asked := c.ask(m)
	m.stage(asked)
	begun := m.ring().Epoch + 1
	said := map[*Node]int{}
	for _, n := range m.nodes {
		said[n] = len(n.ReadLog())
	}
	if s.name != "" && s.here == nil {
		m.killAndStart(m.nodes[1])
	}
	m.apply(begun)
	if s.here != nil {
		var victim *Node
		m.Within(WaitTimeout, c.name+": somebody comes to the stage "+s.name, func() bool {
			i := slices.IndexFunc(m.nodes, func(n *Node) bool { return s.here(n, n.ReadLog()[said[n]:], begun) })
			if i >= 0 {
				victim = m.nodes[i]
			}
			return victim != nil
		})
		m.killAndStart(victim)
	}
	if c.name == "abort" {
		m.abort()
	}
	m.settle(c, asked)
	m.eachItem(func(ctx context.Context, k client.Key) error {
		got, err := m.cl.Get(ctx, bucket, k, client.R(client.Quorum), client.Strict())
		if err == nil && (len(got.Versions) != 1 || len(got.Versions[0].Value) != itemSize) {
			err = fmt.Errorf("%v has %d versions", k, len(got.Versions))
		}
		return err
	})
	out, err := exec.Command(m.Binary, "verify", "--addr", m.nodes[1].Client).CombinedOutput()
	if err != nil {
		m.t.Fatalf("%s, %s: starling verify: %v\n%s", c.name, s.name, err, out)
	}
}

func (m *moving) killAndStart(n *Node) {
	m.t.Helper()
	m.t.Logf("%s is killed", n.Name)
	n.Kill()
	m.must(n.Start())
}

// apply begins the move. Who was asked may be gone before it answers.
func (m *moving) apply(begun uint64) {
	m.t.Helper()
	var err error
	m.Within(WaitTimeout, "the move begins", func() bool {
		if r, look := m.cl.DescribeRing(m.t.Context()); look == nil && r.Epoch >= begun {
			return true
		}
		_, _, err = m.cl.ApplyChanges(m.t.Context(), "")
		return err == nil
	}, func() string { return fmt.Sprint(err) })
}

func (m *moving) abort() {
	m.t.Helper()
	var err error
	m.Within(WaitTimeout, "the move is given up", func() bool {
		if _, err = m.cl.AbortMove(m.t.Context()); err == nil {
			return true
		}
		r, look := m.cl.DescribeRing(m.t.Context())
		return look == nil && !r.Moving
	}, func() string { return fmt.Sprint(err) })
}

// settle waits until the ring is at rest as it was asked for, with nothing left to pull, to drop or to hand on.
func (m *moving) settle(c ringChange, asked client.RingChange) {
	m.t.Helper()
	var why string
	m.Within(WaitTimeout, c.name+": the ring is as it was asked for", func() bool {
		why = m.unsettled(c, asked)
		return why == ""
	}, func() string { return why })
	switch last := m.last(); c.name {
	case "leave":
		if code, err := last.Wait(WaitTimeout); err != nil || code != 0 {
			m.t.Errorf("%s has left, and ended with %d, %v", last.Name, code, err)
		}
		m.nodes = m.nodes[:len(m.nodes)-1]
	case "abort":
		if !hasMember(m.ring(), asked) {
			last.Kill()
			m.nodes = m.nodes[:len(m.nodes)-1]
		}
	}
}

func (m *moving) unsettled(c ringChange, asked client.RingChange) string {
	r, err := m.cl.DescribeRing(m.t.Context())
	switch {
	case err != nil:
		return err.Error()
	case r.Moving:
		return fmt.Sprintf("epoch %d still moves: %v", r.Epoch, r.Waiting)
	case !c.is(r, asked):
		return fmt.Sprintf("members %+v", r.Members)
	}
	for _, one := range r.Members {
		if p := one.Progress; one.Departing || p == nil || p.RangesDone < p.Ranges || p.Leftovers > 0 {
			return fmt.Sprintf("%s is not done: %+v", one.Name, p)
		}
	}
	return ""
}
