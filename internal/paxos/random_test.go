package paxos

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
)

var seedsFlag = flag.Uint64("seeds", defaultSeeds, "how many random runs")

// defaultSeeds is a number of seeds that suffices to hit every event that TestRandom counts.
const defaultSeeds = 300

// In the randomized simulation, five nodes decide a sequence of instances, and three of them
// propose. An acceptor handles requests while earlier records await their sync. A crash syncs some
// of those records, and loses the others and all pending replies. Messages are lost, duplicated and
// reordered. Nodes fall behind, and catch up when they receive a decision.

const (
	runNodes     = 5
	runProposers = 3
	runSteps     = 2000
	runMessages  = 200 // messages in flight above which none is duplicated
)

type runNode struct {
	a      *Acceptor
	p      *Proposer // nil if none runs
	disk   []byte    // the record; nil if none was synced
	known  uint64    // the last instance known to be decided; durable
	last   string    // the value chosen in that instance; durable
	queued []pending
}

// pending is an unsynced record, with the reply to send after its sync.
type pending struct {
	record *Record
	m      runMessage
}

// runMessage is a request, a reply, or the announcement of a decision.
type runMessage struct {
	request
	reply      *Reply
	from       int
	p          *Proposer // the requester, which alone receives the reply
	isDecision bool      // announces that the instance was decided with this value
}

// run is one random run.
type run struct {
	t        *testing.T
	rules    rules
	rng      *rand.Rand
	odds     odds
	nodes    [runNodes]runNode
	messages []runMessage
	votes    map[string]int // acceptances by instance, ballot and value
	voted    map[string]bool
	chosen   map[uint64]runChoice
	values   int
	stats    runStats
	problem  string
}

// odds holds event probabilities. They are randomized per run, so that different faults dominate.
type odds struct {
	crash, announce, propose, sync int // per 1000 steps; the other steps deliver a message
	lost, duplicated               int // losses and duplicates per 100 messages
	laggingNode                    int // the node, if any, that misses all decision announcements
}

func randomOdds(rng *rand.Rand) odds {
	return odds{
		crash: rng.IntN(40), announce: rng.IntN(20), propose: 10 + rng.IntN(100), sync: 100 + rng.IntN(300),
		lost: rng.IntN(50), duplicated: rng.IntN(50), laggingNode: rng.IntN(2 * runNodes),
	}
}

type runChoice struct {
	ballot Ballot
	value  string
}

type runStats struct {
	Crashes, LostWrites, Refusals, Preempted, Foreign, Own, DecisionsSent, Behind, Past, Decided int
}

func newRun(t *testing.T, r rules, seed uint64) *run {
	w := &run{
		t: t, rules: r, rng: rand.New(rand.NewPCG(seed, 71)), votes: map[string]int{}, voted: map[string]bool{},
		chosen: map[uint64]runChoice{},
	}
	w.odds = randomOdds(w.rng)
	for i := range w.nodes {
		w.start(i)
	}
	return w
}

func (w *run) fail(format string, args ...any) {
	if w.problem == "" {
		w.problem = fmt.Sprintf(format, args...)
	}
}

// start starts node i from its durable state.
func (w *run) start(i int) {
	n := &w.nodes[i]
	var record Record
	if n.disk != nil {
		var err error
		if record, err = DecodeRecord(n.disk); err != nil {
			w.t.Fatal(err)
		}
	}
	var err error
	if n.a, err = NewAcceptor(testNode(i), testInstance(w.t, n.known+1, runNodes), []byte(n.last), w.rules.recoveredRecord(record)); err != nil {
		w.t.Fatal(err)
	}
	n.p, n.queued = nil, nil
}

func (w *run) crash(i int) {
	n := &w.nodes[i]
	w.stats.Crashes++
	for k := w.rng.IntN(len(n.queued) + 1); k > 0; k-- {
		w.sync(i, false)
	}
	w.stats.LostWrites += len(n.queued)
	w.start(i)
}

// sync makes the oldest unsynced record durable, and sends its reply if reply is set.
func (w *run) sync(i int, reply bool) {
	n := &w.nodes[i]
	first := n.queued[0]
	n.queued = n.queued[1:]
	n.disk = AppendRecord(nil, *first.record)
	if first.m.reply.Kind == Accepted {
		w.vote(i, first.m)
	}
	if reply {
		w.messages = append(w.messages, first.m)
	}
}

// vote records an acceptance, and checks it against the chosen value.
func (w *run) vote(i int, m runMessage) {
	cast := fmt.Sprint(m.instance, m.ballot, m.value)
	if by := fmt.Sprint(i, cast); w.voted[by] {
		return
	} else {
		w.voted[by] = true
	}
	w.votes[cast]++
	c, already := w.chosen[m.instance]
	switch {
	case already && m.value != c.value && (m.ballot.Compare(c.ballot) >= 0 || w.votes[cast] > runNodes/2):
		w.fail("instance %d: %q was chosen at %v, and %d accepts %q at %v", m.instance, c.value, c.ballot, i, m.value, m.ballot)
	case !already && w.votes[cast] > runNodes/2:
		w.chosen[m.instance] = runChoice{m.ballot, m.value}
	}
}

// checkChosen checks that a value reported as chosen really was chosen.
func (w *run) checkChosen(who string, instance uint64, value string) {
	if c, ok := w.chosen[instance]; !ok || c.value != value {
		w.fail("instance %d: %s says %q was chosen, it was %+v", instance, who, value, c)
	}
}

func (w *run) deliver(m runMessage) {
	switch {
	case m.isDecision:
		w.learn(m.to, m.instance, m.value)
	case m.reply != nil:
		w.handleReply(m)
	default:
		w.handleRequest(m)
	}
}

func (w *run) handleRequest(m runMessage) {
	n := &w.nodes[m.to]
	reply, record, err := w.rules.deliverToAcceptor(n.a, m.request)
	if err != nil {
		return // only disabled rules cause errors here; other tests cover them
	}
	m.reply, m.from = &reply, m.to
	switch reply.Kind {
	case Rejected:
		w.stats.Refusals++
	case Decided:
		w.stats.Decided++
	case Obsolete:
		w.stats.Past++
	case AcceptorBehind:
		w.stats.Behind++
	}
	if record != nil {
		n.queued = append(n.queued, pending{record, m})
	}
	if record == nil || !w.rules.PersistFirst {
		w.messages = append(w.messages, m)
	}
	if record != nil && !w.rules.PersistFirst && reply.Kind == Accepted {
		w.vote(m.to, m)
	}
}

func (w *run) handleReply(m runMessage) {
	for i := range w.nodes {
		if n := &w.nodes[i]; n.p != nil && n.p == m.p {
			w.executeStep(i, w.rules.deliverToProposer(n.p, testNode(m.from), *m.reply))
		}
	}
}

// executeStep executes a step of node i's proposer.
func (w *run) executeStep(i int, s Step) {
	n := &w.nodes[i]
	switch s.Action {
	case Prepare, Accept:
		for _, id := range s.To {
			m := runMessage{p: n.p}
			m.request = w.rules.request(n.p, s, n.p.instance.index(id))
			w.messages = append(w.messages, m)
		}
	case SendDecision:
		w.stats.DecisionsSent++
		w.sendDecision(i, n.p.instance.index(s.To[0]))
	case BackOff:
		if !s.Ballot.IsZero() {
			w.stats.Preempted++
		}
	case Chosen:
		if s.IsOwnValue {
			w.stats.Own++
		} else {
			w.stats.Foreign++
		}
		w.checkChosen("a proposer", n.p.instance.number, string(s.Value))
		w.learn(i, n.p.instance.number, string(s.Value))
		for to := range w.nodes {
			w.sendDecision(i, to)
		}
	case Outdated:
		n.p = nil
	}
}

// sendDecision sends one node's latest decision to another node.
func (w *run) sendDecision(from, to int) {
	if n := &w.nodes[from]; n.known > 0 {
		w.messages = append(w.messages, runMessage{isDecision: true, request: request{to: to, instance: n.known, value: n.last}})
	}
}

func (w *run) learn(i int, instance uint64, value string) {
	w.checkChosen("a decision message", instance, value)
	n := &w.nodes[i]
	if instance > n.known {
		n.known, n.last = instance, value
		n.a.RecordDecision(testInstance(w.t, instance+1, runNodes), []byte(value))
	}
	if n.p != nil && n.p.instance.number <= n.known {
		n.p = nil
	}
}

// propose starts an attempt on node i, and creates a proposer if the node has none.
func (w *run) propose(i int) {
	n := &w.nodes[i]
	if n.p == nil {
		var err error
		w.values++
		if n.p, err = NewProposer(testNode(i), n.a.OpenInstance(), fmt.Appendf(nil, "v%d", w.values)); err != nil {
			w.t.Fatal(err)
		}
	}
	w.executeStep(i, n.p.OnTimeout())
	w.executeStep(i, w.rules.start(n.p))
}

func (w *run) step() {
	i, dice := w.rng.IntN(runNodes), w.rng.IntN(1000)
	below := func(share int) bool {
		dice -= share
		return dice < 0
	}
	switch {
	case below(w.odds.crash):
		w.crash(i)
	case below(w.odds.announce):
		w.sendDecision(i, w.rng.IntN(runNodes))
	case below(w.odds.propose):
		w.propose(i % runProposers)
	case below(w.odds.sync):
		if len(w.nodes[i].queued) > 0 {
			w.sync(i, true)
		}
	case len(w.messages) > 0:
		k := w.rng.IntN(len(w.messages))
		m := w.messages[k]
		if w.rng.IntN(100) >= w.odds.duplicated || len(w.messages) > runMessages {
			w.messages[k] = w.messages[len(w.messages)-1]
			w.messages = w.messages[:len(w.messages)-1]
		}
		if w.rng.IntN(100) >= w.odds.lost && !(m.isDecision && m.to == w.odds.laggingNode) {
			w.deliver(m)
		}
	}
}

// drain delivers all messages and syncs all records in order, until none is left.
func (w *run) drain() {
	for busy := true; busy && w.problem == ""; {
		busy = len(w.messages) > 0
		if busy {
			m := w.messages[0]
			w.messages = w.messages[1:]
			w.deliver(m)
		}
		for i := range w.nodes {
			for len(w.nodes[i].queued) > 0 {
				w.sync(i, true)
				busy = true
			}
		}
	}
}
