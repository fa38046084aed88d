package paxos

import (
	"flag"
	"fmt"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// prune removes the messages and votes that can no longer have an effect, so that equivalent states
// compare equal.
func (e *modelChecker) prune(w modelState) modelState {
	promisesHold := e.rules.PromiseDurable && e.rules.AcceptanceDurable && e.rules.PromiseKept && e.rules.PersistFirst
	sent := w.sent
	sent.each(func(number int) {
		m := e.messages.list[number]
		a := e.proposerStates.list[w.proposers[m.proposerIndex]]
		awaitsPromises := a.incarnation == m.incarnation && e.rules.wireBallot(a.p, a.p.ballot) == m.ballot &&
			(a.p.phase == phaseLocalPrepare || a.p.phase == phasePreparing)
		if m.reply != nil {
			if e.isNoOpReply(w, number) && !(awaitsPromises && a.p.phase == phaseLocalPrepare) {
				w.sent.drop(number)
			}
			return
		}
		// Promises only increase, so a request that was rejected or applied stays that way.
		r := e.records.list[w.records[m.to]]
		switch order := r.Promised.Compare(m.ballot); {
		case !promisesHold:
		case m.action == Accept:
			if order > 0 || r.Accepted == m.ballot {
				w.sent.drop(number)
			}
		case order > 0 && !(awaitsPromises && a.p.phase == phaseLocalPrepare):
			w.sent.drop(number)
		case order == 0 && !(awaitsPromises && a.p.phase == phaseLocalPrepare):
			if reply := e.stepAcceptor(m.to, int(w.records[m.to]), number).reply; e.messages.list[reply].reply.Kind == Rejected || sent.has(reply) || e.isNoOpReply(w, reply) {
				w.sent.drop(number)
			}
		}
	})
	if promisesHold {
		w.votes = e.pruneVotes(w)
	}
	return w
}

// isNoOpReply reports whether delivering a reply would have no effect.
func (e *modelChecker) isNoOpReply(w modelState, number int) bool {
	m := e.messages.list[number]
	if e.proposerStates.list[w.proposers[m.proposerIndex]].incarnation != m.incarnation {
		return true
	}
	r := e.stepProposer(int(w.proposers[m.proposerIndex]), number)
	return r.nextState == int(w.proposers[m.proposerIndex]) && len(r.sends) == 0
}

// pruneVotes removes the votes for ballots that can no longer reach a majority, because too many
// acceptors have promised a higher ballot.
func (e *modelChecker) pruneVotes(w modelState) bitSet {
	votes := w.votes
	w.votes.each(func(i int) {
		b, first, possibleVotes := e.internedVotes[i].ballot, i-i%acceptorCount, 0
		for a, number := range w.records {
			if w.votes.has(first+a) || e.records.list[number].Promised.Compare(b) <= 0 {
				possibleVotes++
			}
		}
		if possibleVotes < e.instance.Majority() {
			votes.drop(i)
		}
	})
	return votes
}

// voteTallyResult is the outcome of a set of votes.
type voteTallyResult struct {
	chosen    *vote // the value chosen at the lowest ballot, or nil
	violation string
}

// tallyVotes determines the chosen value from the votes actually cast, regardless of any node's view.
func (e *modelChecker) tallyVotes(votes bitSet) voteTallyResult {
	if known, ok := e.tallyCache[votes]; ok {
		return known
	}
	var all voteTallyResult
	counts := map[vote]int{}
	votes.each(func(i int) {
		v := e.internedVotes[i]
		v.acceptor = 0
		if counts[v]++; counts[v] != e.instance.Majority() {
			return
		}
		if c := all.chosen; c != nil && c.value != v.value {
			all.violation = fmt.Sprintf("two values chosen: %q at %v, %q at %v", c.value, c.ballot, v.value, v.ballot)
		}
		if c := all.chosen; c == nil || v.ballot.Compare(c.ballot) < 0 {
			all.chosen = &v
		}
	})
	e.tallyCache[votes] = all
	return all
}

// check verifies the consensus invariants in a state. It returns a description of the violation, or
// "".
func (e *modelChecker) check(w modelState) string {
	all := e.tallyVotes(w.votes)
	if all.violation != "" {
		return all.violation
	}
	for proposerIndex := range w.proposers {
		if reported := e.reportedValue(w, proposerIndex); reported != "" &&
			(all.chosen == nil || reported != all.chosen.value) {
			return fmt.Sprintf("proposer %d would end with %q, which was not chosen", proposerIndex, reported)
		}
	}
	if all.chosen != nil {
		e.numChosenStates++
		if problem := e.checkChosenIsDurable(w, *all.chosen); problem != "" {
			return problem
		}
	}
	return e.checkProgress(w, all.chosen)
}

// reportedValue returns the value that a proposer would report as chosen if it received every Accepted reply
// for its ballot twice, or "" if there is none.
func (e *modelChecker) reportedValue(w modelState, proposerIndex int) string {
	a := e.proposerStates.list[w.proposers[proposerIndex]]
	if a.p.phase != phaseAccepting {
		return ""
	}
	ballot, p := e.rules.wireBallot(a.p, a.p.ballot), a.clone().p
	first := e.internVote(0, ballot, string(p.value))
	for i := range acceptorCount {
		if !w.votes.has(first + i) {
			continue
		}
		for range 2 {
			if s := e.rules.deliverToProposer(p, testNode(i), Reply{Kind: Accepted, Instance: 1, Ballot: ballot}); s.Action == Chosen {
				return string(s.Value)
			}
		}
	}
	return ""
}

// checkChosenIsDurable checks that the chosen value is still durable on a majority, and that no acceptor has
// since accepted another value.
func (e *modelChecker) checkChosenIsDurable(w modelState, chosen vote) string {
	numDurable := 0
	for i, number := range w.records {
		r := e.records.list[number]
		if r.Accepted.Compare(chosen.ballot) < 0 {
			continue
		}
		if numDurable++; string(r.Value) != chosen.value {
			return fmt.Sprintf("%q was chosen at %v, and %d has accepted %q at %v", chosen.value, chosen.ballot, i, r.Value, r.Accepted)
		}
	}
	if numDurable < e.instance.Majority() {
		return fmt.Sprintf("%q was chosen, and only %d acceptors have it on disk", chosen.value, numDurable)
	}
	return ""
}

// checkProgress checks liveness: an uncontended proposer that reaches a majority must decide. If a
// value was already chosen, it must decide on that value.
func (e *modelChecker) checkProgress(w modelState, chosen *vote) string {
	outcomes, ok := e.uncontendedOutcomes[w.records]
	if !ok {
		for proposerIndex := range acceptorCount {
			for _, alive := range []int{0b111, 0b011, 0b101, 0b110} {
				if alive>>proposerIndex&1 == 1 {
					outcomes += e.runUncontended(w, proposerIndex, alive)
				}
			}
		}
		e.uncontendedOutcomes[w.records] = outcomes
	}
	for _, o := range outcomes {
		if o == '-' || chosen != nil && string(o) != chosen.value {
			return fmt.Sprintf("lone proposers decide %q, chosen was %+v", outcomes, chosen)
		}
	}
	return ""
}

// runUncontended runs a new proposer on one node against the acceptors in the bitmask alive. It returns the
// chosen value, or "-" if the proposer does not finish.
func (e *modelChecker) runUncontended(w modelState, proposerIndex, alive int) string {
	var acceptors [acceptorCount]*Acceptor
	for i, r := range w.records {
		acceptors[i] = e.acceptor(i, int(r))
	}
	p, err := NewProposer(testNode(proposerIndex), e.instance, []byte("z"))
	if err != nil {
		e.t.Fatal(err)
	}
	for range 3 {
		queue := []Step{e.rules.startAttempt(p)}
		for len(queue) > 0 {
			s := queue[0]
			queue = queue[1:]
			if s.Action == Chosen {
				return string(s.Value)
			}
			for _, id := range s.To {
				to := e.instance.index(id)
				if alive>>to&1 == 0 {
					continue
				}
				reply, _, err := e.rules.deliverToAcceptor(acceptors[to], e.rules.request(p, s, to))
				if err == nil {
					queue = append(queue, e.rules.deliverToProposer(p, id, reply))
				}
			}
		}
		p.OnTimeout()
	}
	return "-"
}

var exhaustive = flag.Bool("exhaustive", false, "explore more states (takes about a minute)")

// TestExhaustive model-checks two proposers and three acceptors. It explores one ballot per
// proposer with one crash and no pruning, two ballots without crashes and, in a long run,
// two ballots with one crash. With -exhaustive, both proposers may crash.
func TestExhaustive(t *testing.T) {
	searches := []searchConfig{
		{maxCounter: 1, incarnations: [2]int{2, 1}, noPruning: true},
		{maxCounter: 2, incarnations: [2]int{1, 1}},
	}
	switch {
	case *exhaustive:
		searches = append(searches, searchConfig{maxCounter: 2, incarnations: [2]int{1, 2}},
			searchConfig{maxCounter: 2, incarnations: [2]int{2, 2}})
	case long.Enabled():
		searches = append(searches, searchConfig{maxCounter: 2, incarnations: [2]int{2, 1}})
	}
	for _, x := range searches {
		t.Run(fmt.Sprintf("%d counters, incarnations %v, no pruning %v", x.maxCounter, x.incarnations, x.noPruning), func(t *testing.T) {
			t.Parallel()
			x.rules = allRules()
			e := exploreStateSpace(t, x)
			if e.violation != "" {
				t.Fatal(e.violation)
			}
			t.Logf("%d states, a value chosen in %d", len(e.visited), e.numChosenStates)
			if e.numChosenStates == 0 || e.numChosenStates == len(e.visited) {
				t.Error("the search is vacuous: a value was chosen in no state or in all states")
			}
		})
	}
}

// TestExhaustiveDetectsDisabledRules disables one safety rule at a time, and checks that the search
// finds a violation.
func TestExhaustiveDetectsDisabledRules(t *testing.T) {
	for _, name := range ruleNames() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := searchConfig{rules: rulesWithout(name), maxCounter: 2, incarnations: [2]int{1, 1}}
			if name == "OwnBallotOnce" || name == "SelfFirst" {
				x.maxCounter, x.incarnations = 1, [2]int{2, 1}
			}
			e := exploreStateSpace(t, x)
			if e.violation == "" {
				t.Fatalf("no violation found in %d states", len(e.visited))
			}
			t.Logf("%d states: %s", len(e.visited), e.violation)
		})
	}
}
