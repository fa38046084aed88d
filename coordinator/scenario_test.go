package coordinator

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

// TestScenarios runs each data-driven scenario in testdata on a new cluster; -rewrite regenerates
// the expected output. There is one item, cart. Nodes n1 to nN are its owners, and the rest are its
// fallbacks. Versions are named by creation order and creating node, such as v2@n1. Commands:
//
//	cluster nodes=5 n=3               starts the nodes with empty disks
//	put VALUE w=2 [strict] [via=n1] [context=$a] [id=r1]
//	                                  writes and prints every message; retries reuse an id
//	get r=2 [strict] [via=n1] [as=$a] reads; as saves the returned context
//	down n2 / up n2                   down refuses connections and marks the node down on all
//	                                  peers; up reverses that and restarts a dead process
//	crash n1 [after=2-acks]           kills the process and drops unsynced data, either now or when
//	                                  it has received that many acknowledgments, including its own
//	cut n1->n3 / mend n1->n3          starts or stops silently dropping requests and replies in
//	                                  that direction; n1-n3 means both directions
//	hold n3 / deliver n3              holds or releases messages to the node
//	wait 4s                           advances the clock
//	handoff                           runs hinted handoff on each node in order
//	epoch n2 7 [elsewhere]            gives the node an epoch that changed the item's owners or,
//	                                  with elsewhere, only the owners of other items
//	show                              prints each node's copy and hints
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		synctest.Test(t, func(t *testing.T) {
			s := &scenario{
				contexts: map[string]causal.Past{}, requestIDs: map[string]causal.RequestID{},
				rand: rand.NewChaCha8([32]byte{1}),
			}
			datadriven.RunTest(t, path, s.run)
		})
	})
}

type scenario struct {
	*scenarioCluster
	contexts        map[string]causal.Past
	requestIDs      map[string]causal.RequestID
	rand            *rand.ChaCha8
	lastOwnerChange uint64 // the last epoch at which the item's owners changed
}

// deliveryTime is long enough for all messages that are not held or dropped to arrive.
const deliveryTime = 20 * time.Millisecond

func (s *scenario) run(t *testing.T, d *datadriven.TestData) string {
	if d.Cmd == "cluster" {
		var nodes, n int
		d.ScanArgs(t, "nodes", &nodes)
		d.ScanArgs(t, "n", &n)
		s.scenarioCluster = newScenarioCluster(t, nodes, n)
		return ""
	}
	command, ok := map[string]func(*testing.T, *datadriven.TestData) string{
		"put": s.put, "get": s.get, "show": s.show, "handoff": s.handoff, "wait": s.wait,
		"down": s.markDown, "up": s.markUp, "crash": s.crash, "epoch": s.setEpoch,
		"cut": s.setLinkBlocked, "mend": s.setLinkBlocked, "hold": s.holdMessages, "deliver": s.releaseMessages,
	}[d.Cmd]
	if !ok {
		d.Fatalf(t, "unknown command %s", d.Cmd)
	}
	out := command(t, d)
	time.Sleep(deliveryTime)
	synctest.Wait()
	return out
}

// positionalArg returns the command's ith positional argument.
func positionalArg(t *testing.T, d *datadriven.TestData, i int) string {
	if i >= len(d.CmdArgs) {
		d.Fatalf(t, "%s: too few arguments", d.Cmd)
	}
	return d.CmdArgs[i].Key
}

func (s *scenario) nodeByName(t *testing.T, d *datadriven.TestData, name string) *scenarioNode {
	i := slices.IndexFunc(s.nodes, func(n *scenarioNode) bool { return n.name == name })
	if i < 0 {
		d.Fatalf(t, "no node %s", name)
	}
	return s.nodes[i]
}

// coordinatorFor returns the coordinator selected by the command's via argument, n1 by default.
func (s *scenario) coordinatorFor(t *testing.T, d *datadriven.TestData) *process {
	name := "n1"
	d.MaybeScanArgs(t, "via", &name)
	p := s.nodeByName(t, d, name).process()
	if p == nil {
		d.Fatalf(t, "%s is dead", name)
	}
	return p
}

func (s *scenario) put(t *testing.T, d *datadriven.TestData) string {
	p := s.coordinatorFor(t, d)
	var context, id string
	req := PutRequest{Item: s.item, Group: s.replicationFactor, Strict: d.HasArg("strict"), Sync: true, Explain: true}
	d.ScanArgs(t, "w", &req.W)
	d.MaybeScanArgs(t, "context", &context)
	d.MaybeScanArgs(t, "id", &id)
	past, ok := s.contexts[context]
	if context != "" && !ok {
		d.Fatalf(t, "no get has returned %s", context)
	}
	req.Write = causal.Write{Value: []byte(positionalArg(t, d, 0)), Context: past, RequestID: s.requestID(t, id)}
	ctx, cancel := s.requestContext()
	defer cancel()
	res, err := p.coord.Put(ctx, req)
	if p.died() {
		return fmt.Sprintf("no answer: %s died\n", p.node.name)
	}
	var b strings.Builder
	switch {
	case err != nil:
		b.WriteString(formatError(err))
	case !res.IsDuplicate:
		fmt.Fprintf(&b, "done: %s", s.versionName(res.Version.Dot))
	case res.Version.Dot == causal.Dot{}:
		b.WriteString("done: written before, and replaced since")
	default:
		fmt.Fprintf(&b, "done: written before, as %s", s.versionName(res.Version.Dot))
	}
	return s.formatTrace(&b, res.Trace, res.Fallbacks)
}

func (s *scenario) get(t *testing.T, d *datadriven.TestData) string {
	p := s.coordinatorFor(t, d)
	req := GetRequest{Item: s.item, Group: s.replicationFactor, Strict: d.HasArg("strict"), Sync: true, Explain: true}
	req.Accepts = StaleValue
	d.ScanArgs(t, "r", &req.R)
	ctx, cancel := s.requestContext()
	defer cancel()
	res, err := p.coord.Get(ctx, req)
	var b strings.Builder
	if err != nil {
		b.WriteString(formatError(err))
		return s.formatTrace(&b, res.Trace, res.Fallbacks)
	}
	var as string
	if d.MaybeScanArgs(t, "as", &as); as != "" {
		s.contexts[as] = res.State.Context()
	}
	b.WriteString(s.formatVersions(res.State))
	if res.Stale {
		b.WriteString(", stale")
	}
	return s.formatTrace(&b, res.Trace, res.Fallbacks)
}

// requestContext returns a context with the client's request timeout.
func (s *scenario) requestContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(s.t.Context(), time.Second)
}

// requestID returns the request ID for name, generating it on first use. An empty name always gets
// a new ID.
func (s *scenario) requestID(t *testing.T, name string) causal.RequestID {
	id, ok := s.requestIDs[name]
	if !ok || name == "" {
		var err error
		if id, err = causal.NewRequestID(time.Now().UnixMilli(), s.rand); err != nil {
			t.Fatal(err)
		}
		s.requestIDs[name] = id
	}
	return id
}

func formatError(err error) string {
	q, ok := errors.AsType[*QuorumError](err)
	if !ok {
		return err.Error()
	}
	return fmt.Sprintf("%v; required %d, received %d, live %d", q.Kind, q.Required, q.Received, q.Live)
}

// formatTrace appends the messages that a request sent before its reply to b, and returns b's contents.
func (s *scenario) formatTrace(b *strings.Builder, trace *Trace, fallbacks int) string {
	if fallbacks > 0 {
		fmt.Fprintf(b, " (%d by a fallback)", fallbacks)
	}
	b.WriteByte('\n')
	if trace == nil {
		return b.String()
	}
	for _, m := range trace.Messages {
		fmt.Fprintf(b, "  %s %s", m.Action, s.node(m.Node).name)
		if !m.HintFor.IsZero() {
			fmt.Fprintf(b, " for %s", s.node(m.HintFor).name)
		}
		if m.Hedged {
			b.WriteString(", hedged")
		}
		switch took := (m.AnsweredAfter - m.SentAfter).Truncate(time.Millisecond); {
		case m.AnsweredAfter == 0:
			b.WriteString(": no answer yet")
		case m.Err != nil:
			fmt.Fprintf(b, ": %v", m.Err)
		default:
			fmt.Fprintf(b, ": %v", took)
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func (s *scenario) formatVersions(state causal.State) string {
	if len(state.Versions) == 0 {
		return "nothing"
	}
	var names []string
	for _, v := range state.Versions {
		names = append(names, fmt.Sprintf("%s=%s", s.versionName(v.Dot), v.Value))
	}
	return strings.Join(names, " ")
}

func (s *scenario) show(t *testing.T, _ *datadriven.TestData) string {
	var b strings.Builder
	for i, n := range s.nodes {
		role := "owner"
		if i >= s.replicationFactor {
			role = "fallback"
		}
		fmt.Fprintf(&b, "%s %-8s ", n.name, role)
		p := n.process()
		if p == nil {
			b.WriteString("dead\n")
			continue
		}
		state, err := p.store.Get(t.Context(), storageKey(s.item))
		if err != nil {
			t.Fatal(err)
		}
		b.WriteString(s.formatVersions(state))
		for _, owner := range s.nodes {
			hints, err := p.store.HintStore().List(storage.NodeID(owner.id), nil, 2)
			if err != nil || len(hints) > 1 {
				t.Fatalf("%d hints of one item for one owner, %v", len(hints), err)
			}
			if len(hints) == 1 {
				fmt.Fprintf(&b, ", hint for %s", owner.name)
			}
		}
		if n.isDown() {
			b.WriteString(" (down)")
		}
		b.WriteByte('\n')
	}
	return b.String()
}

func (s *scenario) handoff(*testing.T, *datadriven.TestData) string {
	var b strings.Builder
	for _, n := range s.nodes {
		p := n.process()
		if p == nil || n.isDown() {
			continue
		}
		p.replayHints(func(target *scenarioNode, state causal.State, err error) {
			fmt.Fprintf(&b, "%s hands %s: %s", n.name, target.name, s.formatVersions(state))
			if err != nil {
				fmt.Fprintf(&b, ": %v", err)
			}
			b.WriteByte('\n')
		})
	}
	return b.String()
}

func (s *scenario) wait(t *testing.T, d *datadriven.TestData) string {
	took, err := time.ParseDuration(positionalArg(t, d, 0))
	if err != nil {
		d.Fatalf(t, "%v", err)
	}
	time.Sleep(took)
	return ""
}

func (s *scenario) markDown(t *testing.T, d *datadriven.TestData) string {
	n := s.nodeByName(t, d, positionalArg(t, d, 0))
	s.mu.Lock()
	defer s.mu.Unlock()
	n.down = true
	return ""
}

func (s *scenario) markUp(t *testing.T, d *datadriven.TestData) string {
	n := s.nodeByName(t, d, positionalArg(t, d, 0))
	if n.process() == nil {
		n.start()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	n.down = false
	return ""
}

func (s *scenario) crash(t *testing.T, d *datadriven.TestData) string {
	n := s.nodeByName(t, d, positionalArg(t, d, 0))
	var after string
	if d.MaybeScanArgs(t, "after", &after); after == "" {
		n.kill()
		return ""
	}
	acks, err := strconv.Atoi(strings.TrimSuffix(after, "-acks"))
	if err != nil {
		d.Fatalf(t, "after=%s: want a number, as in after=2-acks", after)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	n.proc.acks, n.proc.crashAfterAcks = 0, acks
	return ""
}

func (s *scenario) setLinkBlocked(t *testing.T, d *datadriven.TestData) string {
	for i := range d.CmdArgs {
		a, b, oneWay := strings.Cut(positionalArg(t, d, i), "->")
		if !oneWay {
			a, b, _ = strings.Cut(positionalArg(t, d, i), "-")
		}
		from, to := s.nodeByName(t, d, a), s.nodeByName(t, d, b)
		s.mu.Lock()
		s.blockedLinks[[2]*scenarioNode{from, to}] = d.Cmd == "cut"
		if !oneWay {
			s.blockedLinks[[2]*scenarioNode{to, from}] = d.Cmd == "cut"
		}
		s.mu.Unlock()
	}
	return ""
}

func (s *scenario) holdMessages(t *testing.T, d *datadriven.TestData) string {
	n := s.nodeByName(t, d, positionalArg(t, d, 0))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.deliveryGates[n] = make(chan struct{})
	return ""
}

func (s *scenario) releaseMessages(t *testing.T, d *datadriven.TestData) string {
	n := s.nodeByName(t, d, positionalArg(t, d, 0))
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.deliveryGates[n])
	delete(s.deliveryGates, n)
	return ""
}

func (s *scenario) setEpoch(t *testing.T, d *datadriven.TestData) string {
	n := s.nodeByName(t, d, positionalArg(t, d, 0))
	number, err := strconv.ParseUint(positionalArg(t, d, 1), 10, 64)
	if err != nil {
		d.Fatalf(t, "%v", err)
	}
	if !d.HasArg("elsewhere") {
		s.lastOwnerChange = number
	}
	epoch := s.epochAt(number, s.lastOwnerChange)
	s.mu.Lock()
	defer s.mu.Unlock()
	n.epoch = epoch
	return ""
}
