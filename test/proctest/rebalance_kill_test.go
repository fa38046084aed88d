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

// ringChange describes one kind of topology change.
type ringChange struct {
	name string
	// setUp starts or kills nodes as the change requires, and returns the change to stage.
	setUp func(m *rebalanceCluster) client.RingChange
	// isApplied reports whether the ring reflects the change.
	isApplied func(r *client.RingDescription, c client.RingChange) bool
	// defaultStages lists the stages to test without -every-stage. Changes that must wait for a node to be
	// declared dead take several seconds longer.
	defaultStages []string
}

var ringChanges = []ringChange{
	{"join", prepareJoin, hasMember, []string{"pulling"}},
	{"weight", func(m *rebalanceCluster) client.RingChange {
		return client.RingChange{Kind: client.WeighNode, Node: "n2", Weight: memberOf(m.ring(), "n2").Weight%3 + 1}
	}, func(r *client.RingDescription, c client.RingChange) bool {
		return memberOf(r, c.Node).Weight == c.Weight
	}, []string{"complete"}},
	{"zone", func(m *rebalanceCluster) client.RingChange {
		zone := "near" // the zone of all other nodes
		if memberOf(m.ring(), "n3").Zone == zone {
			zone = "far"
		}
		return client.RingChange{Kind: client.MoveNode, Node: "n3", Zone: zone}
	}, func(r *client.RingDescription, c client.RingChange) bool { return memberOf(r, c.Node).Zone == c.Zone }, nil},
	{"split", func(m *rebalanceCluster) client.RingChange {
		return client.RingChange{Kind: client.SplitPartitions, Partitions: 2 * m.ring().Partitions}
	}, func(r *client.RingDescription, c client.RingChange) bool { return r.Partitions == c.Partitions }, []string{"staged"}},
	// Any resulting ring is valid, because the rebalance may finish before the abort.
	{"abort", prepareJoin, func(*client.RingDescription, client.RingChange) bool { return true }, []string{"decided"}},
	{"replace", func(m *rebalanceCluster) client.RingChange {
		n := m.nodes[0]
		n.Kill()
		m.must(os.RemoveAll(n.Dir))
		// Stage the change before the restart. Staging waits until all peers consider the node
		// dead, and until then they would reject the restarted node.
		m.stage(client.RingChange{Kind: client.ReplaceNode, Node: n.Name})
		m.must(n.Start())
		return client.RingChange{Kind: client.ReplaceNode, Node: n.Name}
	}, hasMember, nil},
	{"leave", func(m *rebalanceCluster) client.RingChange {
		return client.RingChange{Kind: client.LeaveNode, Node: m.newestNode().Name}
	}, func(r *client.RingDescription, c client.RingChange) bool { return !hasMember(r, c) }, []string{"dropping"}},
	{"remove", func(m *rebalanceCluster) client.RingChange {
		if len(m.nodes) <= initialNodes {
			m.runChange(ringChange{name: "join", setUp: prepareJoin, isApplied: hasMember}, killStage{})
		}
		n := m.newestNode()
		n.Kill()
		m.nodes = m.nodes[:len(m.nodes)-1]
		return client.RingChange{Kind: client.RemoveNode, Node: n.Name}
	}, func(r *client.RingDescription, c client.RingChange) bool { return !hasMember(r, c) }, nil},
}

func prepareJoin(m *rebalanceCluster) client.RingChange {
	return client.RingChange{Kind: client.AddNode, Node: m.startExtraNode().Name}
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

// killStage is a stage of a rebalance at which a node can be killed.
type killStage struct {
	name string
	// reachedBy reports whether n has reached the stage in the rebalance that began at epoch. It
	// receives the node's log output since the change was staged.
	reachedBy func(n *Node, said string, epoch uint64) bool
	// skipFor lists the changes that lack this stage.
	skipFor []string
}

var killStages = []killStage{
	{"staged", nil, nil}, // kills a fixed node before the change is applied
	{"decided", func(n *Node, said string, epoch uint64) bool {
		return strings.Contains(said, fmt.Sprintf(`msg="epoch committed" server=%s epoch=%d `, n.Name, epoch))
	}, nil},
	{"pull begun", startedStreaming, []string{"split"}},
	{"pulling", func(n *Node, said string, epoch uint64) bool {
		ranges, done := streamingProgress(n, said, epoch)
		return done > 0 && done < ranges
	}, []string{"split"}},
	{"complete", func(n *Node, said string, epoch uint64) bool {
		ranges, done := streamingProgress(n, said, epoch)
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

func startedStreaming(n *Node, logText string, epoch uint64) bool {
	return strings.Contains(logText,
		fmt.Sprintf(`msg="streaming token ranges from their current owners" server=%s epoch=%d `, n.Name, epoch))
}

// streamingProgress returns the number of ranges that n must stream in an epoch, and how many are done.
func streamingProgress(n *Node, logText string, epoch uint64) (ranges, done float64) {
	if !startedStreaming(n, logText, epoch) {
		return 0, 0
	}
	m, _ := probe.Metrics(context.Background(), n) // an unreachable node matches no stage
	return m["starling_transfer_ranges"], m["starling_transfer_ranges_done"]
}

// TestKillDuringRebalance runs topology changes, sends SIGKILL to the first node that reaches a
// given stage, and restarts it immediately. The change must complete or be aborted, all items must
// be readable at strict quorum, and all replicas must be identical.
func TestKillDuringRebalance(t *testing.T) {
	long.Test(t)
	m := startRebalanceCluster(t)
	for _, s := range killStages {
		for _, c := range ringChanges {
			if slices.Contains(s.skipFor, c.name) || !*everyStageFlag && !slices.Contains(c.defaultStages, s.name) {
				continue
			}
			began := time.Now()
			m.runChange(c, s)
			t.Logf("%s, %s: %v", c.name, s.name, time.Since(began).Round(time.Millisecond))
		}
	}
}

// rebalanceCluster is a test cluster that undergoes topology changes.
type rebalanceCluster struct {
	*Cluster
	t              *testing.T
	cl             *client.Client
	nodes          []*Node // members, in join order
	lastNodeNumber int     // number in the name of the newest node
}

const (
	numRebalanceItems, itemSize = 500, 1 << 10
	initialNodes                = 5
)

func startRebalanceCluster(t *testing.T) *rebalanceCluster {
	// The low transfer rate makes streaming last long enough to be observed.
	c := New(t, Options{Nodes: initialNodes, Args: []string{"--zone", "near", "--partitions", "32", "--transfer-rate", "128KiB", "--repair-interval", "0"}})
	m := &rebalanceCluster{Cluster: c, t: t, cl: c.Client(), nodes: slices.Clone(c.Servers), lastNodeNumber: initialNodes}
	m.eachItem(func(ctx context.Context, k client.Key) error {
		_, err := m.cl.Put(ctx, bucket, k, make([]byte, itemSize), client.W(client.All))
		return err
	})
	return m
}

func (m *rebalanceCluster) eachItem(do func(context.Context, client.Key) error) {
	m.t.Helper()
	g, ctx := errgroup.WithContext(m.t.Context())
	g.SetLimit(32)
	for i := range numRebalanceItems {
		g.Go(func() error { return do(ctx, client.NewKey("item/"+strconv.Itoa(i), "")) })
	}
	m.must(g.Wait())
}

func (m *rebalanceCluster) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *rebalanceCluster) ring() *client.RingDescription {
	m.t.Helper()
	r, err := m.cl.DescribeRing(m.t.Context())
	m.must(err)
	return r
}

func (m *rebalanceCluster) newestNode() *Node { return m.nodes[len(m.nodes)-1] }

// startExtraNode starts a new node without adding it to the ring.
func (m *rebalanceCluster) startExtraNode() *Node {
	m.lastNodeNumber++
	n := m.NewExtraNode("n"+strconv.Itoa(m.lastNodeNumber), "--bootstrap-expect", "0")
	m.must(n.Start())
	m.nodes = append(m.nodes, n)
	return n
}

// stage stages a change, retrying until the cluster accepts it.
func (m *rebalanceCluster) stage(c client.RingChange) {
	m.t.Helper()
	var err error
	m.Within(WaitTimeout, "a change may be staged", func() bool {
		_, err = m.cl.StageChanges(m.t.Context(), client.Staging{WithdrawAll: true, Changes: []client.RingChange{c}})
		return err == nil
	}, func() string { return fmt.Sprint(err) })
}

// runChange performs one topology change and kills a node at stage s, unless s is the zero value.
func (m *rebalanceCluster) runChange(c ringChange, s killStage) {
	m.t.Helper()
	requested := c.setUp(m)
	m.stage(requested)
	startEpoch := m.ring().Epoch + 1
	logOffsets := map[*Node]int{}
	for _, n := range m.nodes {
		logOffsets[n] = len(n.ReadLog())
	}
	if s.name != "" && s.reachedBy == nil {
		m.killAndStart(m.nodes[1])
	}
	m.apply(startEpoch)
	if s.reachedBy != nil {
		var victim *Node
		m.Within(WaitTimeout, c.name+": a node reaches the stage "+s.name, func() bool {
			i := slices.IndexFunc(m.nodes, func(n *Node) bool {
				return s.reachedBy(n, n.ReadLog()[logOffsets[n]:], startEpoch)
			})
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
	m.waitForRebalance(c, requested)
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

func (m *rebalanceCluster) killAndStart(n *Node) {
	m.t.Helper()
	m.t.Logf("%s is killed", n.Name)
	n.Kill()
	m.must(n.Start())
}

// apply starts the rebalance. It also checks the epoch, because the node that handles the request
// may die before it replies.
func (m *rebalanceCluster) apply(startEpoch uint64) {
	m.t.Helper()
	var err error
	m.Within(WaitTimeout, "the rebalance starts", func() bool {
		if r, describeErr := m.cl.DescribeRing(m.t.Context()); describeErr == nil && r.Epoch >= startEpoch {
			return true
		}
		_, _, err = m.cl.ApplyChanges(m.t.Context(), "")
		return err == nil
	}, func() string { return fmt.Sprint(err) })
}

func (m *rebalanceCluster) abort() {
	m.t.Helper()
	var err error
	m.Within(WaitTimeout, "the rebalance is aborted", func() bool {
		if _, err = m.cl.AbortMove(m.t.Context()); err == nil {
			return true
		}
		r, describeErr := m.cl.DescribeRing(m.t.Context())
		return describeErr == nil && !r.Moving
	}, func() string { return fmt.Sprint(err) })
}

// waitForRebalance waits until the ring reflects the requested change and no data remains to be streamed,
// deleted or handed off.
func (m *rebalanceCluster) waitForRebalance(c ringChange, requested client.RingChange) {
	m.t.Helper()
	var why string
	m.Within(WaitTimeout, c.name+": the topology change completes", func() bool {
		why = m.pendingReason(c, requested)
		return why == ""
	}, func() string { return why })
	switch last := m.newestNode(); c.name {
	case "leave":
		if code, err := last.Wait(WaitTimeout); err != nil || code != 0 {
			m.t.Errorf("%s left the cluster and exited with code %d, %v; want 0", last.Name, code, err)
		}
		m.nodes = m.nodes[:len(m.nodes)-1]
	case "abort":
		if !hasMember(m.ring(), requested) {
			last.Kill()
			m.nodes = m.nodes[:len(m.nodes)-1]
		}
	}
}

func (m *rebalanceCluster) pendingReason(c ringChange, requested client.RingChange) string {
	r, err := m.cl.DescribeRing(m.t.Context())
	switch {
	case err != nil:
		return err.Error()
	case r.Moving:
		return fmt.Sprintf("epoch %d is still rebalancing: %v", r.Epoch, r.Waiting)
	case !c.isApplied(r, requested):
		return fmt.Sprintf("members %+v", r.Members)
	}
	for _, one := range r.Members {
		if p := one.Progress; one.Departing || p == nil || p.RangesDone < p.Ranges || p.Leftovers > 0 {
			return fmt.Sprintf("%s is not done: %+v", one.Name, p)
		}
	}
	return ""
}
