package paxos

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
)

var seedsFlag = flag.Uint64("seeds", defaultSeeds, "how many random runs")

// defaultSeeds is a number of seeds that suffices to hit every event that TestRandomSimulation
// counts.
const defaultSeeds = 300

// In the randomized simulation, five nodes decide a sequence of instances, and three of them
// propose. An acceptor handles requests while earlier records await their sync. A crash syncs some
// of those records, and loses the others and all pending replies. Messages are lost, duplicated and
// reordered. Nodes fall behind, and catch up when they receive a decision.

const (
	numSimNodes       = 5
	numSimProposers   = 3
	numSimSteps       = 2000
	duplicationCutoff = 200 // messages in flight above which none is duplicated
)

type simNode struct {
	acceptor            *Acceptor
	proposer            *Proposer // nil if none runs
	disk                []byte    // the record; nil if none was synced
	lastDecidedInstance uint64    // the last instance known to be decided; durable
	lastDecidedValue    string    // the value chosen in that instance; durable
	unsynced            []unsyncedRecord
}

// unsyncedRecord is an unsynced record, with the reply to send after its sync.
type unsyncedRecord struct {
	record *Record
	m      simMessage
}

// simMessage is a request, a reply, or the announcement of a decision.
type simMessage struct {
	request
	reply      *Reply
	from       int
	requester  *Proposer // the requester, which alone receives the reply
	isDecision bool      // announces that the instance was decided with this value
}

// simulation is one random run.
type simulation struct {
	t                 *testing.T
	rules             safetyRules
	rng               *rand.Rand
	odds              eventOdds
	nodes             [numSimNodes]simNode
	messages          []simMessage
	votes             map[string]int // acceptances by instance, ballot and value
	voted             map[string]bool
	chosen            map[uint64]chosenValue
	numValuesProposed int
	stats             simStats
	violation         string
}

// eventOdds holds event probabilities. They are randomized per run, so that different faults
// dominate.
type eventOdds struct {
	crash, announce, propose, sync int // per 1000 steps; the other steps deliver a message
	lost, duplicated               int // losses and duplicates per 100 messages
	laggingNode                    int // the node, if any, that misses all decision announcements
}

func randomOdds(rng *rand.Rand) eventOdds {
	return eventOdds{
		crash: rng.IntN(40), announce: rng.IntN(20), propose: 10 + rng.IntN(100), sync: 100 + rng.IntN(300),
		lost: rng.IntN(50), duplicated: rng.IntN(50), laggingNode: rng.IntN(2 * numSimNodes),
	}
}

type chosenValue struct {
	ballot Ballot
	value  string
}

type simStats struct {
	Crashes, LostWrites, Refusals, Preempted, Foreign, Own, DecisionsSent, Behind, Past, Decided int
}

func newSimulation(t *testing.T, r safetyRules, seed uint64) *simulation {
	w := &simulation{
		t: t, rules: r, rng: rand.New(rand.NewPCG(seed, 71)), votes: map[string]int{}, voted: map[string]bool{},
		chosen: map[uint64]chosenValue{},
	}
	w.odds = randomOdds(w.rng)
	for i := range w.nodes {
		w.startNode(i)
	}
	return w
}

func (w *simulation) fail(format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf(format, args...)
	}
}

// startNode starts node i from its durable state.
func (w *simulation) startNode(i int) {
	n := &w.nodes[i]
	var record Record
	if n.disk != nil {
		var err error
		if record, err = DecodeRecord(n.disk); err != nil {
			w.t.Fatal(err)
		}
	}
	var err error
	if n.acceptor, err = NewAcceptor(testNode(i), testInstance(w.t, n.lastDecidedInstance+1, numSimNodes),
		[]byte(n.lastDecidedValue), w.rules.recoveredRecord(record)); err != nil {
		w.t.Fatal(err)
	}
	n.proposer, n.unsynced = nil, nil
}

func (w *simulation) crash(i int) {
	n := &w.nodes[i]
	w.stats.Crashes++
	for k := w.rng.IntN(len(n.unsynced) + 1); k > 0; k-- {
		w.sync(i, false)
	}
	w.stats.LostWrites += len(n.unsynced)
	w.startNode(i)
}

// sync makes the oldest unsynced record durable, and sends its reply if reply is set.
func (w *simulation) sync(i int, reply bool) {
	n := &w.nodes[i]
	first := n.unsynced[0]
	n.unsynced = n.unsynced[1:]
	n.disk = AppendRecord(nil, *first.record)
	if first.m.reply.Kind == Accepted {
		w.recordVote(i, first.m)
	}
	if reply {
		w.messages = append(w.messages, first.m)
	}
}

// recordVote records an acceptance, and checks it against the chosen value.
func (w *simulation) recordVote(i int, m simMessage) {
	cast := fmt.Sprint(m.instance, m.ballot, m.value)
	if by := fmt.Sprint(i, cast); w.voted[by] {
		return
	} else {
		w.voted[by] = true
	}
	w.votes[cast]++
	c, already := w.chosen[m.instance]
	switch {
	case already && m.value != c.value && (m.ballot.Compare(c.ballot) >= 0 || w.votes[cast] > numSimNodes/2):
		w.fail("instance %d: %q was chosen at %v, and %d accepts %q at %v", m.instance, c.value, c.ballot, i, m.value, m.ballot)
	case !already && w.votes[cast] > numSimNodes/2:
		w.chosen[m.instance] = chosenValue{m.ballot, m.value}
	}
}

// checkChosen checks that a value reported as chosen really was chosen.
func (w *simulation) checkChosen(who string, instance uint64, value string) {
	if c, ok := w.chosen[instance]; !ok || c.value != value {
		w.fail("instance %d: %s says %q was chosen, it was %+v", instance, who, value, c)
	}
}

func (w *simulation) deliver(m simMessage) {
	switch {
	case m.isDecision:
		w.learn(m.to, m.instance, m.value)
	case m.reply != nil:
		w.handleReply(m)
	default:
		w.handleRequest(m)
	}
}

func (w *simulation) handleRequest(m simMessage) {
	n := &w.nodes[m.to]
	reply, record, err := w.rules.deliverToAcceptor(n.acceptor, m.request)
	if err != nil {
		return // only disabled rules cause errors here; other tests cover them
	}
	m.reply, m.from = &reply, m.to
	switch reply.Kind {
	case Rejected:
		w.stats.Refusals++
	case Decided:
		w.stats.Decided++
	case InstanceObsolete:
		w.stats.Past++
	case AcceptorBehind:
		w.stats.Behind++
	}
	if record != nil {
		n.unsynced = append(n.unsynced, unsyncedRecord{record, m})
	}
	if record == nil || !w.rules.PersistFirst {
		w.messages = append(w.messages, m)
	}
	if record != nil && !w.rules.PersistFirst && reply.Kind == Accepted {
		w.recordVote(m.to, m)
	}
}

func (w *simulation) handleReply(m simMessage) {
	for i := range w.nodes {
		if n := &w.nodes[i]; n.proposer != nil && n.proposer == m.requester {
			w.executeStep(i, w.rules.deliverToProposer(n.proposer, testNode(m.from), *m.reply))
		}
	}
}

// executeStep executes a step of node i's proposer.
func (w *simulation) executeStep(i int, s Step) {
	n := &w.nodes[i]
	switch s.Action {
	case Prepare, Accept:
		for _, id := range s.To {
			m := simMessage{requester: n.proposer}
			m.request = w.rules.request(n.proposer, s, n.proposer.instance.index(id))
			w.messages = append(w.messages, m)
		}
	case SendDecision:
		w.stats.DecisionsSent++
		w.sendDecision(i, n.proposer.instance.index(s.To[0]))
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
		w.checkChosen("a proposer", n.proposer.instance.number, string(s.Value))
		w.learn(i, n.proposer.instance.number, string(s.Value))
		for to := range w.nodes {
			w.sendDecision(i, to)
		}
	case CatchUp:
		n.proposer = nil
	}
}

// sendDecision sends one node's latest decision to another node.
func (w *simulation) sendDecision(from, to int) {
	if n := &w.nodes[from]; n.lastDecidedInstance > 0 {
		w.messages = append(w.messages, simMessage{
			isDecision: true, request: request{to: to, instance: n.lastDecidedInstance, value: n.lastDecidedValue},
		})
	}
}

func (w *simulation) learn(i int, instance uint64, value string) {
	w.checkChosen("a decision message", instance, value)
	n := &w.nodes[i]
	if instance > n.lastDecidedInstance {
		n.lastDecidedInstance, n.lastDecidedValue = instance, value
		n.acceptor.RecordDecision(testInstance(w.t, instance+1, numSimNodes), []byte(value))
	}
	if n.proposer != nil && n.proposer.instance.number <= n.lastDecidedInstance {
		n.proposer = nil
	}
}

// propose starts an attempt on node i, and creates a proposer if the node has none.
func (w *simulation) propose(i int) {
	n := &w.nodes[i]
	if n.proposer == nil {
		var err error
		w.numValuesProposed++
		if n.proposer, err = NewProposer(testNode(i), n.acceptor.OpenInstance(),
			fmt.Appendf(nil, "v%d", w.numValuesProposed)); err != nil {
			w.t.Fatal(err)
		}
	}
	w.executeStep(i, n.proposer.OnTimeout())
	w.executeStep(i, w.rules.startAttempt(n.proposer))
}

func (w *simulation) step() {
	i, dice := w.rng.IntN(numSimNodes), w.rng.IntN(1000)
	below := func(share int) bool {
		dice -= share
		return dice < 0
	}
	switch {
	case below(w.odds.crash):
		w.crash(i)
	case below(w.odds.announce):
		w.sendDecision(i, w.rng.IntN(numSimNodes))
	case below(w.odds.propose):
		w.propose(i % numSimProposers)
	case below(w.odds.sync):
		if len(w.nodes[i].unsynced) > 0 {
			w.sync(i, true)
		}
	case len(w.messages) > 0:
		k := w.rng.IntN(len(w.messages))
		m := w.messages[k]
		if w.rng.IntN(100) >= w.odds.duplicated || len(w.messages) > duplicationCutoff {
			w.messages[k] = w.messages[len(w.messages)-1]
			w.messages = w.messages[:len(w.messages)-1]
		}
		if w.rng.IntN(100) >= w.odds.lost && !(m.isDecision && m.to == w.odds.laggingNode) {
			w.deliver(m)
		}
	}
}

// drain delivers all messages and syncs all records in order, until none is left.
func (w *simulation) drain() {
	for busy := true; busy && w.violation == ""; {
		busy = len(w.messages) > 0
		if busy {
			m := w.messages[0]
			w.messages = w.messages[1:]
			w.deliver(m)
		}
		for i := range w.nodes {
			for len(w.nodes[i].unsynced) > 0 {
				w.sync(i, true)
				busy = true
			}
		}
	}
}
