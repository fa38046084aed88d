package causal

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// The simulation replicates one item and compares each replica with an oracle after every step. The
// oracle uses plain sets instead of dots, vectors and Merge. It tracks the writes that each replica
// has received and the writes that each writer had read. A replica's expected siblings are the
// received writes that no other received write has seen.

// writeSet is a bitmask of writes: bit n stands for request n. A run makes at most 63 writes.
type writeSet uint64

func (s writeSet) has(n int) bool { return s>>n&1 == 1 }

func (s writeSet) list() []int {
	var out []int
	for n := range 64 {
		if s.has(n) {
			out = append(out, n)
		}
	}
	return out
}

// simRules configures the simulation. The oracle's tests use it to violate one design rule at a time.
type simRules struct {
	policy         Policy
	reuseActor     bool // a restarted or emptied replica reuses its old actor
	omitRequestIDs bool // contexts carry vectors only
	partialRead    bool // a context covers versions whose values the read did not return
	noRetries      bool
}

// tracksAllRequestIDs reports whether replicas must know the same request IDs as the oracle. That excludes
// last-write-wins, which drops some IDs, and violated rules, which should be detected through lost
// or resurrected data instead.
func (r simRules) tracksAllRequestIDs() bool { return r == simRules{policy: Siblings} }

type simToken struct {
	ctx        Past
	seenWrites writeSet
}

type simMessage struct {
	to          int
	state       State
	knownWrites writeSet
}

type simReplica struct {
	clock *Clock
	skew  time.Duration
	actor Actor

	hasActor bool

	state, durableState         State
	knownWrites, durableWrites  writeSet
	lwwWinner, durableLWWWinner Dot // the oracle's winner under last-write-wins
}

type simWrite struct {
	token simToken
	write Write
}

type sim struct {
	simRules
	rng          *rand.Rand
	now          time.Time
	replicas     []*simReplica
	messages     []simMessage
	tokens       []simToken
	writes       []simWrite                       // by request number, starting at 1
	seenByWriter [64]writeSet                     // by request number: the writes its writer had read
	trace        func(format string, args ...any) // set only to replay a failed seed
	states       []State                          // inputs for checkSemilatticeLaws
	firstFailure string
}

func newSim(seed uint64, r simRules) *sim {
	w := &sim{simRules: r, rng: newRand(seed), now: time.UnixMilli(1_000_000), writes: make([]simWrite, 1)}
	for range 4 {
		rep := &simReplica{skew: time.Duration(w.rng.IntN(400)) * time.Millisecond}
		rep.clock = NewClock(func() time.Time { return w.now.Add(rep.skew) }, time.Hour, 0)
		rep.clock.RaiseBound(MaxHLC)
		w.replicas = append(w.replicas, rep)
	}
	return w
}

// log traces a step. It formats states lazily because tracing is off in most runs.
func (w *sim) log(format string, args ...any) {
	if w.trace == nil {
		return
	}
	for i := range args {
		if s, ok := args[i].(State); ok {
			args[i] = describeState(s)
		}
	}
	w.trace(format, args...)
}

func (w *sim) fail(format string, args ...any) {
	if w.firstFailure == "" {
		w.firstFailure = fmt.Sprintf(format, args...)
	}
}

// siblings returns the writes in known that no other write in known has seen.
func (w *sim) siblings(known writeSet) []int {
	var replaced writeSet
	for _, n := range known.list() {
		replaced |= w.seenByWriter[n]
	}
	return (known &^ replaced).list()
}

func (w *sim) step() {
	w.now = w.now.Add(time.Duration(w.rng.IntN(30)) * time.Millisecond)
	i := w.rng.IntN(len(w.replicas))
	switch k := w.rng.IntN(24); {
	case k < 6:
		w.newPut(i)
	case k < 8:
		w.retry(i)
	case k < 12:
		w.read()
	case k < 18:
		w.deliver()
	case k < 19 && len(w.messages) > 0:
		w.messages = slices.Delete(w.messages, 0, 1)
	case k < 20:
		w.broadcast(i)
	case k < 22:
		w.syncToDisk(i)
	case k < 23:
		w.crash(i)
	default:
		w.dropRecord(i)
	}
}

func (w *sim) newPut(i int) {
	if len(w.writes) == 64 {
		return
	}
	var tok simToken
	switch n := len(w.tokens); {
	case n == 0 || w.rng.IntN(4) == 0: // blind write
	case w.rng.IntN(2) == 0:
		tok = w.tokens[n-1]
	default: // a reused or stale context
		tok = w.tokens[w.rng.IntN(n)]
	}
	n := len(w.writes)
	w.seenByWriter[n] = tok.seenWrites
	w.writes = append(w.writes, simWrite{tok, Write{
		Context: tok.ctx, RequestID: testRequestID(n), Tombstone: w.rng.IntN(3) == 0, Value: fmt.Appendf(nil, "%d", n),
	}})
	w.put(i, n)
}

func (w *sim) retry(i int) {
	if len(w.writes) > 1 && !w.noRetries {
		w.put(i, 1+w.rng.IntN(len(w.writes)-1))
	}
}

func (w *sim) put(i, n int) {
	r, wr := w.replicas[i], w.writes[n].write
	_, known := r.state.FindRequest(wr.RequestID)
	if w.tracksAllRequestIDs() && known != w.oracleKnows(r.knownWrites, n) {
		w.fail("replica %d: request %d known is %t in %s", i, n, known, describeState(r.state))
	}
	if !known {
		if !r.hasActor {
			r.actor, r.hasActor = Actor(w.rng.Uint64()), true
		}
		h, err := r.clock.NowAfter(max(r.state.MaxHLC(), wr.Context.MaxHLC()))
		if err != nil {
			w.fail("clock: %v", err)
			return
		}
		var v Version
		r.state, v = Mint(w.policy, r.state, r.actor, h, wr)
		r.knownWrites |= 1 << n
		r.lwwWinner = maxDot(r.lwwWinner, v.Dot)
		w.log("put %d at %d, saw %b -> %s", n, i, w.seenByWriter[n], r.state)
	}
	w.checkReplica(i)
	w.broadcast(i)
}

func (w *sim) oracleKnows(known writeSet, n int) bool {
	all := known
	for _, x := range known.list() {
		all |= w.seenByWriter[x]
	}
	return all.has(n)
}

func maxDot(a, b Dot) Dot {
	if a.Compare(b) < 0 {
		return b
	}
	return a
}

// broadcast queues replica i's state for all other replicas. Messages may be reordered or lost.
func (w *sim) broadcast(i int) {
	r := w.replicas[i]
	for to := range w.replicas {
		if to != i {
			w.messages = append(w.messages, simMessage{to, r.state, r.knownWrites})
		}
	}
}

func (w *sim) deliver() {
	if len(w.messages) == 0 {
		return
	}
	k := w.rng.IntN(len(w.messages))
	m := w.messages[k]
	if w.rng.IntN(4) > 0 { // otherwise keep it for redelivery
		w.messages = slices.Delete(w.messages, k, k+1)
	}
	w.apply(m)
}

func (w *sim) apply(m simMessage) {
	r := w.replicas[m.to]
	if w.rng.IntN(2) == 0 {
		r.state = Merge(w.policy, r.state, m.state)
	} else {
		r.state = Merge(w.policy, m.state, r.state)
	}
	r.knownWrites |= m.knownWrites
	r.lwwWinner = maxDot(r.lwwWinner, highestDot(m.state))
	if err := r.clock.Observe(m.state.MaxHLC()); err != nil {
		w.fail("observe: %v", err)
	}
	w.log("deliver %s to %d -> %s", m.state, m.to, r.state)
	w.checkReplica(m.to)
}

func highestDot(s State) Dot {
	if len(s.Versions) == 0 {
		return Dot{}
	}
	return s.Versions[len(s.Versions)-1].Dot
}

func (w *sim) read() {
	var s State
	var known writeSet
	for _, r := range w.replicas {
		if w.rng.IntN(2) == 0 {
			s, known = Merge(w.policy, s, r.state), known|r.knownWrites
		}
	}
	tok := simToken{ctx: s.Context()}
	siblings := w.siblings(known)
	if w.partialRead && len(siblings) > 1 {
		siblings = siblings[:1]
	}
	for _, n := range siblings {
		tok.seenWrites |= 1<<n | w.seenByWriter[n]
	}
	if w.omitRequestIDs {
		tok.ctx = NewPast(tok.ctx.Vector(), nil)
	}
	if got := idSet(tok.ctx.Replaced()); w.tracksAllRequestIDs() && got != tok.seenWrites {
		w.fail("context names %v, want %v", got.list(), tok.seenWrites.list())
	}
	w.log("read -> %s, context has seen %b", s, tok.seenWrites)
	w.tokens = append(w.tokens, tok)
}

func idSet(ids []RequestID) (s writeSet) {
	for _, id := range ids {
		s |= 1 << requestNumber(id)
	}
	return s
}

func (w *sim) syncToDisk(i int) {
	r := w.replicas[i]
	r.durableState, r.durableWrites, r.durableLWWWinner = r.state, r.knownWrites, r.lwwWinner
}

// crash discards unsynced state. The clock is unaffected because its bound is durable.
func (w *sim) crash(i int) {
	r := w.replicas[i]
	r.state, r.knownWrites, r.lwwWinner = r.durableState, r.durableWrites, r.durableLWWWinner
	r.hasActor = r.hasActor && w.reuseActor
	w.log("crash %d -> %s", i, r.state)
	w.checkReplica(i)
}

// dropRecord sends replica i's state to the others and deletes it, as a handoff does. If the messages are
// lost, the only copy of a write may be lost too.
func (w *sim) dropRecord(i int) {
	r := w.replicas[i]
	w.broadcast(i)
	r.state, r.knownWrites, r.lwwWinner = State{}, 0, Dot{}
	r.hasActor = r.hasActor && w.reuseActor
	w.syncToDisk(i)
	w.log("drop %d", i)
}

// checkReplica compares a replica with the oracle.
func (w *sim) checkReplica(i int) {
	r := w.replicas[i]
	w.states = append(w.states, r.state)
	if w.policy == LastWriteWins {
		if got := highestDot(r.state); len(r.state.Versions) > 1 || got != r.lwwWinner {
			w.fail("replica %d: has %v, want %v", i, got, r.lwwWinner)
		}
		return
	}
	if got, want := requestNumbers(r.state), w.siblings(r.knownWrites); !slices.Equal(got, want) {
		w.fail("replica %d: has %v, want %v", i, got, want)
	}
}

// converge exchanges states between all replicas and checks that they converge.
func (w *sim) converge() {
	for range 2 {
		for i := range w.replicas {
			w.broadcast(i)
		}
		w.rng.Shuffle(len(w.messages), func(i, j int) {
			w.messages[i], w.messages[j] = w.messages[j], w.messages[i]
		})
		for _, m := range w.messages {
			w.apply(m)
		}
		w.messages = nil
	}
	for i, r := range w.replicas {
		w.checkReplica(i)
		if !sameState(r.state, w.replicas[0].state) {
			w.fail("replicas 0 and %d differ: %s and %s", i, describeState(w.replicas[0].state), describeState(r.state))
		}
		if r.state.Digest() != w.replicas[0].state.Digest() {
			w.fail("replicas 0 and %d differ in their digests", i)
		}
	}
}

func (w *sim) run(steps int) {
	for range steps {
		if w.firstFailure == "" {
			w.step()
		}
	}
	if w.firstFailure == "" {
		w.converge()
	}
}

func numSimRuns() uint64 {
	if !long.Enabled() {
		return 50
	}
	return 400
}

func TestReplicasMatchOracle(t *testing.T) {
	for _, p := range []Policy{Siblings, LastWriteWins} {
		t.Run(p.String(), func(t *testing.T) {
			t.Parallel()
			for seed := range numSimRuns() {
				w := newSim(seed, simRules{policy: p})
				if w.run(20 + int(seed%100)); w.firstFailure != "" {
					again := newSim(seed, simRules{policy: p})
					again.trace = t.Logf
					again.run(20 + int(seed%100))
					t.Fatalf("seed %d: %s", seed, w.firstFailure)
				}
			}
		})
	}
}

// TestOracleDetectsBrokenRules checks that violating each design rule makes the simulation find a
// lost or resurrected write.
func TestOracleDetectsBrokenRules(t *testing.T) {
	for name, r := range map[string]simRules{
		"an actor is reused after its record was lost": {reuseActor: true, noRetries: true},
		"contexts without request ids":                 {omitRequestIDs: true},
		"contexts that cover values not returned":      {partialRead: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for seed := range uint64(5000) {
				w := newSim(seed, r)
				if w.run(100); w.firstFailure != "" {
					return
				}
			}
			t.Fatal("the oracle did not detect the broken rule")
		})
	}
}

// TestMergeIsAJoin checks the semilattice laws on states produced by the simulation.
func TestMergeIsAJoin(t *testing.T) {
	for _, p := range []Policy{Siblings, LastWriteWins} {
		t.Run(p.String(), func(t *testing.T) {
			t.Parallel()
			for seed := range numSimRuns() / 4 {
				w := newSim(seed, simRules{policy: p})
				w.run(80)
				states, rng := w.states, newRand(seed)
				for range 100 {
					a, b, c := pick(rng, states), pick(rng, states), pick(rng, states)
					checkSemilatticeLaws(t, p, a, b, c)
				}
			}
		})
	}
}

func pick[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }

func checkSemilatticeLaws(t *testing.T, p Policy, a, b, c State) {
	t.Helper()
	ab, ba := Merge(p, a, b), Merge(p, b, a)
	if !sameState(ab, ba) {
		t.Fatalf("not commutative:\na %s\nb %s\n%s\n%s",
			describeState(a), describeState(b), describeState(ab), describeState(ba))
	}
	if aa := Merge(p, a, a); !sameState(aa, a) {
		t.Fatalf("not idempotent: %s became %s", describeState(a), describeState(aa))
	}
	if again := Merge(p, ab, b); !sameState(again, ab) {
		t.Fatalf("not absorbing: %s and %s", describeState(ab), describeState(again))
	}
	left, right := Merge(p, ab, c), Merge(p, a, Merge(p, b, c))
	if !sameState(left, right) {
		t.Fatalf("not associative:\na %s\nb %s\nc %s\n%s\n%s",
			describeState(a), describeState(b), describeState(c), describeState(left), describeState(right))
	}
	checkCanonical(t, left)
}
