package paxos

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"
)

// The model has three acceptors, and a proposer on each of the first two. A proposer has a bounded
// number of ballots and incarnations (runs between crashes), and proposes a distinct value in each
// incarnation. Messages form a set: once sent, a message can arrive at any time, any number of
// times, or never. A reply goes only to the incarnation that sent the request. A proposer may crash
// or start a new attempt between any two messages.
//
// An acceptor handles a request, syncs and replies in one step. A crash before the sync is
// equivalent to a lost request, and a crash after it to a lost reply. A restart recovers the synced
// record, and every record is encoded and decoded. Accepted replies either finish a proposer or
// have no effect, so modelChecker.check delivers them to a copy of the proposer in each state, and the
// search continues without them.

// searchConfig configures and bounds a state space search.
type searchConfig struct {
	rules        safetyRules
	maxCounter   uint64 // highest ballot counter that a proposer may use
	incarnations [2]int // number of incarnations of each proposer
	noPruning    bool   // disables pruning of messages and votes that have no effect
}

const acceptorCount = 3

// bitSet is a bit set of integers below 448.
type bitSet [7]uint64

func (s *bitSet) add(i int)     { s[i/64] |= 1 << (i % 64) }
func (s *bitSet) drop(i int)    { s[i/64] &^= 1 << (i % 64) }
func (s bitSet) has(i int) bool { return s[i/64]>>(i%64)&1 == 1 }

func (s bitSet) each(f func(i int)) {
	for w, word := range s {
		for ; word != 0; word &= word - 1 {
			f(64*w + bits.TrailingZeros64(word))
		}
	}
}

// internTable interns values: equal keys get the same index.
type internTable[T any] struct {
	indexByKey map[string]int
	list       []T
}

func (t *internTable[T]) intern(key string, value T) int {
	if n, ok := t.indexByKey[key]; ok {
		return n
	}
	if t.indexByKey == nil {
		t.indexByKey = map[string]int{}
	}
	t.indexByKey[key] = len(t.list)
	t.list = append(t.list, value)
	return len(t.list) - 1
}

// modelState is one state of the model. Its fields hold indexes into the model checker's tables.
type modelState struct {
	records   [acceptorCount]uint16 // on disk
	proposers [2]uint16
	sent      bitSet // messages that may still matter
	votes     bitSet // every acceptance that was ever synced or acknowledged
}

// message is a request, or the reply to one.
type message struct {
	request
	reply                      *Reply // nil in a request
	from                       int    // the acceptor that replied
	proposerIndex, incarnation int    // the requesting proposer and its incarnation
}

// proposerState is one incarnation of a proposer.
type proposerState struct {
	p                          *Proposer
	proposerIndex, incarnation int
}

// vote records that an acceptor accepted a value at a ballot.
type vote struct {
	acceptor int
	ballot   Ballot
	value    string
}

type modelChecker struct {
	t *testing.T
	searchConfig
	instance            Instance
	records             internTable[Record] // as decoded from disk
	proposerStates      internTable[proposerState]
	messages            internTable[message]
	internedVotes       []vote
	acceptorResults     map[[3]int]acceptorResult // by acceptor, record and message
	proposerResults     map[[2]int]proposerResult
	initialStates       map[[2]int]int // initial state by proposer and incarnation
	uncontendedOutcomes map[[acceptorCount]uint16]string
	visited             map[modelState]bool
	tallyCache          map[bitSet]voteTallyResult
	path                []edge
	violation           string
	numChosenStates     int // number of states with a chosen value
}

// edge describes a state transition.
type edge struct {
	event                         string
	nodeIndex, from, messageIndex int
}

func (e *modelChecker) describeEdge(s edge) string {
	about := ""
	if s.messageIndex >= 0 {
		m := e.messages.list[s.messageIndex]
		if about = fmt.Sprintf(" %v at %v %q", m.action, m.ballot.Counter, m.value); m.reply != nil {
			about += fmt.Sprintf(" from %d: %v %d by %v, accepted %d by %v, %q", m.from, m.reply.Kind, m.reply.Ballot.Counter, m.reply.Ballot.Node[0],
				m.reply.AcceptedBallot.Counter, m.reply.AcceptedBallot.Node[0], m.reply.Value)
		}
	}
	return fmt.Sprintf("%d %s%s", s.nodeIndex, s.event, about)
}

type acceptorResult struct {
	record, reply, vote int // vote is -1 if nothing was accepted; reply is -1 on error
}

type proposerResult struct {
	nextState int
	sends     []int
}

func exploreStateSpace(t *testing.T, cfg searchConfig) *modelChecker {
	e := &modelChecker{
		t: t, searchConfig: cfg, instance: testInstance(t, 1, acceptorCount), acceptorResults: map[[3]int]acceptorResult{},
		proposerResults: map[[2]int]proposerResult{}, initialStates: map[[2]int]int{},
		uncontendedOutcomes: map[[acceptorCount]uint16]string{},
		visited:             map[modelState]bool{}, tallyCache: map[bitSet]voteTallyResult{},
	}
	e.records.intern("", Record{})
	var w modelState
	for proposer := range w.proposers {
		w.proposers[proposer] = uint16(e.newIncarnation(proposer, 0))
	}
	e.visit(w)
	return e
}

func (e *modelChecker) newIncarnation(proposer, incarnation int) int {
	if n, ok := e.initialStates[[2]int{proposer, incarnation}]; ok {
		return n
	}
	p, err := NewProposer(testNode(proposer), e.instance, fmt.Appendf(nil, "%c", 'a'+2*proposer+incarnation))
	if err != nil {
		e.t.Fatal(err)
	}
	n := e.internProposer(proposerState{p: p, proposerIndex: proposer, incarnation: incarnation})
	e.initialStates[[2]int{proposer, incarnation}] = n
	return n
}

func (e *modelChecker) internProposer(a proposerState) int {
	return e.proposerStates.intern(fmt.Sprintf("%d %d %v", a.proposerIndex, a.incarnation, *a.p), a)
}

// internVote returns the index of a vote. The votes of all acceptors for one ballot and value have
// consecutive indexes.
func (e *modelChecker) internVote(acceptor int, b Ballot, value string) int {
	for i := 0; i < len(e.internedVotes); i += acceptorCount {
		if v := &e.internedVotes[i]; v.ballot == b && v.value == value {
			return i + acceptor
		}
	}
	for i := range acceptorCount {
		e.internedVotes = append(e.internedVotes, vote{i, b, value})
	}
	return len(e.internedVotes) - acceptorCount + acceptor
}

func (e *modelChecker) internMessage(m message) int {
	key := fmt.Sprintf("%v %d %d %d", m.request, m.from, m.proposerIndex, m.incarnation)
	if m.reply != nil {
		key += fmt.Sprintf(" %v", *m.reply)
	}
	return e.messages.intern(key, m)
}

// visit searches the states reachable from w depth-first, and stops at the first violation.
func (e *modelChecker) visit(w modelState) {
	if !e.noPruning {
		w = e.prune(w)
	}
	if e.visited[w] || e.violation != "" {
		return
	}
	e.visited[w] = true
	if e.violation = e.check(w); e.violation != "" {
		for _, s := range e.path {
			e.violation += "\n\t" + e.describeEdge(s)
		}
		return
	}
	w.sent.each(func(m int) {
		if e.messages.list[m].reply == nil {
			e.deliverRequest(w, m)
		} else {
			e.deliverReply(w, m)
		}
	})
	for proposer, a := range w.proposers {
		e.restartProposer(w, proposer, e.proposerStates.list[a])
	}
	for i, r := range w.records {
		e.restartAcceptor(w, i, int(r))
	}
}

func (e *modelChecker) followEdge(w modelState, s edge) {
	e.path = append(e.path, s)
	e.visit(w)
	e.path = e.path[:len(e.path)-1]
}

func (e *modelChecker) deliverRequest(w modelState, number int) {
	m := e.messages.list[number]
	a := e.stepAcceptor(m.to, int(w.records[m.to]), number)
	if a.reply < 0 {
		return
	}
	next := w
	if a.vote >= 0 {
		next.votes.add(a.vote)
	}
	switch e.messages.list[a.reply].reply.Kind {
	case Rejected:
		// Deliver a rejection only during the local prepare phase, where it tells the proposer
		// which counters are used. In later phases it only ends the attempt, which the model can do
		// at any time anyway.
		if e.proposerStates.list[w.proposers[m.proposerIndex]].p.phase == phaseLocalPrepare && m.to == m.proposerIndex {
			e.deliverReply(w, a.reply)
		}
		return
	case Promised:
		next.sent.add(a.reply)
	}
	if !e.rules.PersistFirst {
		e.followEdge(next, edge{"replies and forgets", m.to, 0, number})
	}
	next.records[m.to] = uint16(a.record)
	e.followEdge(next, edge{"gets", m.to, 0, number})
}

// stepAcceptor returns the result of delivering a request to an acceptor with the given record. It memoizes
// the result.
func (e *modelChecker) stepAcceptor(to, record, number int) acceptorResult {
	key := [3]int{to, record, number}
	if a, ok := e.acceptorResults[key]; ok {
		return a
	}
	m := e.messages.list[number]
	acceptor := e.acceptor(to, record)
	reply, written, err := e.rules.deliverToAcceptor(acceptor, m.request)
	a := acceptorResult{record: record, reply: -1, vote: -1}
	if err == nil {
		m.reply, m.from = &reply, to
		a.reply = e.internMessage(m)
	}
	if written != nil {
		a.record = e.internRecord(*written)
	}
	if err == nil && reply.Kind == Accepted {
		a.vote = e.internVote(m.to, m.ballot, m.value)
	}
	e.acceptorResults[key] = a
	return a
}

// internRecord encodes and decodes a record, as a sync and a restart would, and returns its index.
func (e *modelChecker) internRecord(r Record) int {
	if r.Promised.IsZero() {
		return 0
	}
	disk := AppendRecord(nil, r)
	back, err := DecodeRecord(disk)
	if err != nil {
		e.t.Fatal(err)
	}
	return e.records.intern(string(disk), back)
}

func (e *modelChecker) acceptor(i, record int) *Acceptor {
	a, err := NewAcceptor(testNode(i), e.instance, nil, e.records.list[record])
	if err != nil {
		e.t.Fatal(err)
	}
	return a
}

func (e *modelChecker) deliverReply(w modelState, number int) {
	m := e.messages.list[number]
	if e.proposerStates.list[w.proposers[m.proposerIndex]].incarnation != m.incarnation {
		return
	}
	e.applyProposerResult(w, e.stepProposer(int(w.proposers[m.proposerIndex]), number),
		edge{"hears", m.proposerIndex, m.from, number})
}

// stepProposer returns the result of delivering a reply to a proposer. It memoizes the result.
func (e *modelChecker) stepProposer(stateIndex, number int) proposerResult {
	key := [2]int{stateIndex, number}
	r, ok := e.proposerResults[key]
	if !ok {
		m, a := e.messages.list[number], e.proposerStates.list[stateIndex].clone()
		r = e.internStep(a, e.rules.deliverToProposer(a.p, testNode(m.from), *m.reply))
		e.proposerResults[key] = r
	}
	return r
}

func (a proposerState) clone() proposerState {
	p := *a.p
	p.promiseVotes.voted, p.acceptVotes.voted = slices.Clone(p.promiseVotes.voted), slices.Clone(p.acceptVotes.voted)
	a.p = &p
	return a
}

// internStep interns the proposer's state after step s, and the messages that s sends.
func (e *modelChecker) internStep(a proposerState, s Step) proposerResult {
	var r proposerResult
	if s.Action == Prepare || s.Action == Accept {
		for _, id := range s.To {
			m := message{
				proposerIndex: a.proposerIndex, incarnation: a.incarnation,
				request: e.rules.request(a.p, s, e.instance.index(id)),
			}
			r.sends = append(r.sends, e.internMessage(m))
		}
	}
	r.nextState = e.internProposer(a)
	return r
}

func (e *modelChecker) applyProposerResult(w modelState, r proposerResult, s edge) {
	if a := e.proposerStates.list[r.nextState].p; a.ballot.Counter > e.maxCounter {
		return
	}
	w.proposers[s.nodeIndex] = uint16(r.nextState)
	for _, m := range r.sends {
		w.sent.add(m)
	}
	e.followEdge(w, s)
}

// restartProposer explores two transitions: the proposer starts a new attempt, or it crashes and
// restarts.
func (e *modelChecker) restartProposer(w modelState, proposer int, a proposerState) {
	if max(a.p.ballot.Counter, a.p.highestSeen.Counter) < e.maxCounter && a.p.phase != phaseDone {
		key := [2]int{int(w.proposers[proposer]), -1}
		r, ok := e.proposerResults[key]
		if !ok {
			again := a.clone()
			again.p.OnTimeout()
			r = e.internStep(again, e.rules.startAttempt(again.p))
			e.proposerResults[key] = r
		}
		e.applyProposerResult(w, r, edge{"begins an attempt", proposer, 0, -1})
	}
	if a.incarnation+1 < e.incarnations[proposer] && (a.p.ballot.Counter > 0) {
		w.proposers[proposer] = uint16(e.newIncarnation(proposer, a.incarnation+1))
		e.followEdge(w, edge{"crashes", proposer, 0, -1})
	}
}

// restartAcceptor explores an acceptor restart, which changes the state only if a durability rule
// is disabled.
func (e *modelChecker) restartAcceptor(w modelState, i, record int) {
	if e.rules.PromiseDurable && e.rules.AcceptanceDurable {
		return
	}
	if r := e.internRecord(e.rules.recoveredRecord(e.records.list[record])); r != record {
		w.records[i] = uint16(r)
		e.followEdge(w, edge{"restarts", i, 0, -1})
	}
}
