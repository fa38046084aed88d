package quorum

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/long"
)

// getBounds limits the state space of one exploration.
type getBounds struct {
	n             int
	maxDigests    int  // maximum number of distinct digests at one time
	maxSlow       int  // reads that may be late
	maxFailures   int  // reads and write-backs that may fail
	pastVerdict   bool // continue exploring after the verdict
	unusualEvents bool // include unsolicited states, and replies between ReadDigestMismatch and write-back
	noReduction   bool // disable the state reduction of keyOfGet
}

// TestGetExhaustive explores, within bounds, every order of answers, failures, timeouts and
// write-backs, for every R, every number of candidates up to N and every choice of digests. It
// checks each step against getModel, a model that knows only the messages and reported events.
// Histories that reach the same state are explored once.
//
// A rejection is an immediate Fail, a lost message is Slow and then Fail, and a late answer is Slow
// and then a reply. Each event comes before the verdict or, optionally, after it. Any number of
// the candidates may be owners. If some are fallbacks, every OwnerRule is explored, with
// StopWaiting at any time. TestOwnerRulesExhaustive adds the owners that are slow or behind.
//
// By default N = 1 to 3 are unbounded, and N = 4 is limited to three digests at a time. With N = 5
// there are two digests, and either two reads are late and one message fails, or none is late and
// any fail. With -exhaustive, N = 4 is unbounded and is also explored once without the state
// reduction of keyOfGet. N = 5 then uses either two digests and unlimited faults, or more digests
// and fewer faults. In a quick run, the longer explorations are skipped.
func TestGetExhaustive(t *testing.T) {
	bounds := []getBounds{
		{n: 1, maxDigests: 2, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true,
			unusualEvents: true, noReduction: true},
		{n: 2, maxDigests: 2, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true,
			unusualEvents: true, noReduction: true},
		{n: 3, maxDigests: 3, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true,
			unusualEvents: true, noReduction: true},
		{n: 4, maxDigests: 2, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true},
		{n: 5, maxDigests: 2, maxSlow: 0, maxFailures: unlimited, pastVerdict: true},
	}
	switch {
	case *exhaustive:
		bounds = []getBounds{
			{n: 4, maxDigests: 4, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true, unusualEvents: true},
			{n: 4, maxDigests: 2, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true, noReduction: true},
			{n: 5, maxDigests: 2, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true},
			{n: 5, maxDigests: 3, maxSlow: 1, maxFailures: 1, pastVerdict: true},
			{n: 5, maxDigests: 3, maxSlow: 0, maxFailures: unlimited, pastVerdict: true},
			{n: 5, maxDigests: 5, maxSlow: 0, maxFailures: 0, pastVerdict: true},
		}
	case !long.Enabled():
		bounds[3].maxSlow = 0
	default:
		bounds = append(bounds,
			getBounds{n: 4, maxDigests: 3, maxSlow: unlimited, maxFailures: unlimited, pastVerdict: true},
			getBounds{n: 5, maxDigests: 2, maxSlow: 2, maxFailures: 1, pastVerdict: true},
		)
	}
	for _, b := range bounds {
		t.Run(fmt.Sprintf("%+v", b), func(t *testing.T) {
			t.Parallel()
			states := 0
			for r := 1; r <= b.n; r++ {
				for candidates := range b.n + 1 {
					for owners := range candidates + 1 {
						states += exploreGet(t, b, GetPlan{N: b.n, R: r, NumCandidates: candidates, NumOwners: owners})
					}
				}
			}
			t.Logf("%d states", states)
		})
	}
}

// unlimited is an unlimited fault budget: every read may be late, and every read and write-back may fail.
const unlimited = 1 << 10

// spendBudget decrements a fault budget, unless it is unlimited.
func spendBudget(left int) int {
	if left == unlimited {
		return unlimited
	}
	return left - 1
}

func exploreGet(t *testing.T, b getBounds, plan GetPlan) int {
	t.Helper()
	count, refused := plan.ShouldReject()
	want := (getModel{plan: plan}).worstSetProgress(make([]replicaFacts, plan.NumCandidates))
	if count != want || refused != (want.Live < want.Required) {
		t.Fatalf("%+v: refusal %+v, %v", plan, count, refused)
	}
	if refused {
		return 0
	}
	rules := []OwnerRule{OwnersRequired, OwnersPreferred, OwnersIgnored}
	switch {
	case plan.NumOwners == plan.NumCandidates:
		rules = rules[:1] // R owners satisfy every rule
	case plan.NumCandidates > 2 && !long.Enabled():
		rules = rules[:2]
	}
	states := 0
	for _, plan.Rule = range rules {
		e := &getExplorer{t: t, bounds: b, canSucceed: map[getStateKey]bool{}}
		g := NewGet(plan)
		ev := getEvent{kind: "start", actions: g.Start()}
		checkInitialReads(t, plan, ev.actions)
		e.visit(g, getModel{plan: plan}.withEvent(ev), b.maxSlow, b.maxFailures)
		states += len(e.canSucceed)
	}
	return states
}

// checkInitialReads checks that the initial reads go to the best set of replicas that has R in each owner
// set. The best set fills the most quorum slots with owners; ties go to fewer fallbacks, then to
// fewer replicas. With one owner set, it must be the first R candidates.
func checkInitialReads(t *testing.T, plan GetPlan, actions []Action) {
	t.Helper()
	cost := func(set ReplicaSet) int {
		owners := set & firstNReplicas(plan.NumOwners)
		cost := bits.OnesCount64(uint64(set)) + 100*bits.OnesCount64(uint64(set&^owners))
		for _, s := range plan.specOwnerSets() {
			cost += 10000 * max(0, s.QuorumSize-bits.OnesCount64(uint64(owners&s.Replicas)))
		}
		return cost
	}
	var asked ReplicaSet
	for i, a := range actions {
		if (a.Kind == ReadFull) != (i == 0) || i > 0 && actions[i-1].Replica >= a.Replica || plan.OwnerSets == nil && a.Replica != i {
			t.Fatalf("%+v: start %v", plan, actions)
		}
		asked = asked.With(a.Replica)
	}
	for set := range ReplicaSet(1) << plan.NumCandidates {
		if hasQuorumInEachSet(plan.specOwnerSets(), set) && cost(set) < cost(asked) || !hasQuorumInEachSet(plan.specOwnerSets(), asked) {
			t.Fatalf("%+v: start %v, but %b is sufficient", plan, actions, set)
		}
	}
}

// specOwnerSets returns the plan's owner sets, or the single implicit set if it lists none.
func (p GetPlan) specOwnerSets() []OwnerSet {
	if p.OwnerSets != nil {
		return p.OwnerSets
	}
	return []OwnerSet{{N: p.N, QuorumSize: p.R, Replicas: firstNReplicas(p.NumCandidates)}}
}

type getExplorer struct {
	t          *testing.T
	bounds     getBounds
	canSucceed map[getStateKey]bool // whether the get can still succeed from there
}

// getStateKey identifies an explored state. It holds everything that determines the future behavior of
// the get and of the model.
type getStateKey struct {
	replicas                  [5]replicaRead
	facts                     [5]replicaFacts
	state                     specState
	slowBudget, failureBudget int
}

// keyOfGet reduces the state space by clearing fields that can no longer affect behavior: a failed
// replica's last reply, the kind of a read that is no longer in flight, substitutions and
// StopWaiting once there is a verdict, and digests once there is a result.
func keyOfGet(g *Get, state specState, facts []replicaFacts) getStateKey {
	k := getStateKey{state: state}
	copy(k.replicas[:], g.replicas)
	copy(k.facts[:], facts)
	if state.hasResult() {
		k.state.result = causal.Digest{}
	}
	if state.verdict != ReadPending {
		k.state.stoppedWaiting = false
	}
	for i := range facts {
		p, f := &k.replicas[i], &k.facts[i]
		if !f.reading {
			p.lastReadKind, f.kind = 0, 0
		}
		if f.failed || state.verdict != ReadPending {
			p.hasSubstitute, f.hasSubstitute = false, false
		}
		if f.failed || state.hasResult() {
			p.digest, f.digest = causal.Digest{}, causal.Digest{}
			p.hasFullState, f.hasFullState = false, false
		}
	}
	return k
}

func (e *getExplorer) visit(g *Get, h getModel, late, failures int) bool {
	facts := h.facts()
	key := keyOfGet(g, h.state, facts)
	if e.bounds.noReduction {
		key = getStateKey{state: h.state}
		copy(key.replicas[:], g.replicas)
		copy(key.facts[:], facts)
	}
	key.slowBudget, key.failureBudget = late, failures
	// The confirmation affects nothing else, so it is checked on every path instead of being part of the key.
	if g.Confirmation() != h.confirmation {
		e.t.Fatalf("%v: confirmation %v, want %v", h, g.Confirmation(), h.confirmation)
	}
	if canSucceed, ok := e.canSucceed[key]; ok {
		return canSucceed
	}
	e.check(g, h, facts)
	canSucceed := g.Verdict() == ReadAgreed || g.Verdict() == ReadWrittenBack
	if e.bounds.pastVerdict || !canSucceed && g.Verdict() != ReadFailed {
		for _, ev := range e.possibleEvents(h, facts, late, failures) {
			canSucceed = e.step(g, h, facts, ev, late, failures) || canSucceed
		}
		// The verdict must be ReadFailed exactly when the get can no longer succeed. The exception
		// is a write-back with too few replicas left: the get fails only after it has merged the
		// states and sent the result to the reachable replicas.
		early := g.Verdict() == ReadDigestMismatch && !g.WriteBackStarted()
		if lost := g.Verdict() == ReadFailed; lost == canSucceed && !early {
			e.t.Fatalf("%v: verdict %v, but can it still succeed: %v", h, g.Verdict(), canSucceed)
		}
	}
	e.canSucceed[key] = canSucceed
	return canSucceed
}

// possibleEvents returns the events that are possible in this state.
func (e *getExplorer) possibleEvents(h getModel, facts []replicaFacts, late, failures int) []getEvent {
	var events []getEvent
	if h.state.verdict == ReadDigestMismatch && !h.state.writeBackStarted {
		for _, d := range e.candidateDigests(h, facts, len(facts)+1) { // the last is a digest that no replica holds
			events = append(events, getEvent{kind: "join", digest: d})
		}
		if !e.bounds.unusualEvents {
			return events
		}
	}
	if h.plan.Rule == OwnersPreferred && h.state.verdict == ReadPending && !h.state.stoppedWaiting {
		events = append(events, getEvent{kind: "stop"})
	}
	for replica, f := range facts {
		if f.reading || e.bounds.unusualEvents && !f.readSent {
			for _, d := range e.candidateDigests(h, facts, e.bounds.maxDigests) {
				events = append(events, getEvent{
					kind: "replied", replica: replica, full: f.kind == ReadFull, digest: d,
				})
				if e.bounds.unusualEvents && f.kind == ReadDigest {
					events = append(events, getEvent{kind: "replied", replica: replica, full: true, digest: d})
				}
			}
		}
		if f.reading && !f.slow && late > 0 {
			events = append(events, getEvent{kind: "slow", replica: replica})
		}
		if f.reading && failures > 0 {
			events = append(events, getEvent{kind: "fail", replica: replica})
		}
		if f.writing {
			events = append(events, getEvent{kind: "wrote", replica: replica})
			if failures > 0 {
				events = append(events, getEvent{kind: "write failed", replica: replica})
			}
		}
	}
	return events
}

// candidateDigests returns the digests to explore: those of the counted replies or of the result, plus a new
// one if the bound allows. Digests are only compared for equality, so one new digest represents all
// others.
func (e *getExplorer) candidateDigests(h getModel, facts []replicaFacts, bound int) []causal.Digest {
	state := h.state
	var digests []causal.Digest
	if state.hasResult() {
		digests = append(digests, state.result)
	}
	for _, f := range facts {
		if f.countsForQuorum() && !state.hasResult() && !slices.Contains(digests, f.digest) {
			digests = append(digests, f.digest)
		}
	}
	if len(digests) < bound {
		for d := 0; ; d++ {
			if !slices.Contains(digests, digest(d)) {
				return append(digests, digest(d))
			}
		}
	}
	return digests
}

func digest(d int) causal.Digest { return causal.Digest{byte(d + 1)} }

func (e *getExplorer) step(g *Get, h getModel, facts []replicaFacts, ev getEvent, late, failures int) bool {
	next := *g
	next.replicas = slices.Clone(g.replicas)
	switch ev.kind {
	case "replied":
		ev.actions = next.RecordReply(ev.replica, ev.full, ev.digest)
	case "slow":
		ev.actions = next.MarkSlow(ev.replica)
		late = spendBudget(late)
	case "fail":
		ev.actions = next.MarkReadFailed(ev.replica)
		failures = spendBudget(failures)
	case "stop":
		next.StopWaiting()
	case "join":
		ev.actions = next.StartWriteBack(ev.digest)
	case "wrote":
		ev.actions = next.MarkWriteBackAcked(ev.replica)
	case "write failed":
		ev.actions = next.MarkWriteBackFailed(ev.replica)
		failures = spendBudget(failures)
	}
	after := h.withEvent(ev)
	checkActions(e.t, after, facts, ev)
	return e.visit(&next, after, late, failures)
}

// check compares the get's observable state with the model.
func (e *getExplorer) check(g *Get, h getModel, facts []replicaFacts) {
	if g.Verdict() != h.state.verdict || g.WriteBackStarted() != h.state.writeBackStarted {
		e.t.Fatalf("%v: %v, joined %v, want %+v", h, g.Verdict(), g.WriteBackStarted(), h.state)
	}
	if count := h.worstSetProgress(facts); g.WorstSetProgress() != count {
		e.t.Fatalf("%v: %+v, want %+v", h, g.WorstSetProgress(), count)
	}
	if stale := h.specStaleReplicas(facts); !slices.Equal(g.StaleReplicas(), stale) {
		e.t.Fatalf("%v: stale replicas %v, want %v", h, g.StaleReplicas(), stale)
	}
	reading, writing := 0, 0
	for replica, f := range facts {
		counts := f.countsForQuorum()
		if g.Verdict() == ReadAgreed {
			counts = f.holdsResult
		}
		if g.IsPartOfResult(replica) != counts {
			e.t.Fatalf("%v: IsPartOfResult(%d) = %v", h, replica, g.IsPartOfResult(replica))
		}
		if f.reading {
			reading++
		}
		if f.writing {
			writing++
		}
	}
	if g.Verdict() == ReadPending && reading == 0 ||
		g.Verdict() == ReadDigestMismatch && g.WriteBackStarted() && writing == 0 {
		e.t.Fatalf("%v: pending with no request in flight", h)
	}
	e.checkSpuriousEvents(g, h, facts)
}

// checkSpuriousEvents checks that events for which the get is not waiting have no effect.
func (e *getExplorer) checkSpuriousEvents(g *Get, h getModel, facts []replicaFacts) {
	before := slices.Clone(g.replicas)
	verdict := g.Verdict()
	for replica := -1; replica <= len(facts); replica++ {
		inside := replica >= 0 && replica < len(facts)
		var actions []Action
		if !inside || !facts[replica].reading {
			actions = append(g.MarkReadFailed(replica), g.MarkSlow(replica)...)
			if !inside || facts[replica].readSent {
				actions = append(actions, g.RecordReply(replica, true, digest(0))...)
			}
		}
		if !inside || !facts[replica].writing {
			actions = append(actions, append(g.MarkWriteBackAcked(replica), g.MarkWriteBackFailed(replica)...)...)
		}
		if len(actions) > 0 {
			e.t.Fatalf("%v: spurious events for replica %d trigger %v", h, replica, actions)
		}
	}
	if verdict != ReadDigestMismatch || g.WriteBackStarted() {
		if actions := g.StartWriteBack(digest(7)); actions != nil {
			e.t.Fatalf("%v: a repeated or needless StartWriteBack triggers %v", h, actions)
		}
	}
	if !slices.Equal(before, g.replicas) || verdict != g.Verdict() {
		e.t.Fatalf("%v: spurious events changed the state", h)
	}
}

// checkActions validates the actions that ev triggered, given the replica states before it.
func checkActions(t *testing.T, h getModel, before []replicaFacts, ev getEvent) {
	t.Helper()
	var fresh ReplicaSet
	facts := slices.Clone(before)
	if ev.kind == "replied" {
		facts[ev.replica].readSent = true
	}
	for _, a := range ev.actions {
		f := &facts[a.Replica]
		ok := !f.failed
		switch {
		case a.Kind == WriteBack:
			ok = ok && h.state.writeBackStarted && !f.holdsResult && !f.writeBackSent
		case h.state.verdict != ReadPending || f.reading && a.Replica != ev.replica:
			ok = false
		case f.readSent: // a second read must fetch the full state for a digest that still lacks one
			now := h.facts()
			ok = ok && a.Kind == ReadFull && (f.answered || a.Replica == ev.replica) &&
				hasQuorumInEachSet(h.plan.specOwnerSets(), countedReplicas(now))
			ok = ok && !slices.ContainsFunc(now, func(o replicaFacts) bool {
				return o.countsForQuorum() && o.hasFullState && o.digest == now[a.Replica].digest
			})
		default:
			replaces := (ev.kind == "fail" || ev.kind == "slow") && !before[ev.replica].hasSubstitute
			if next := h.plan.expectedReplacementReplica(ev.replica, fresh, facts); replaces && next >= 0 {
				ok = ok && a.Replica == next
			} else {
				ok = ok && a.Kind == ReadFull && h.plan.specNeedsOwner(a.Replica, h.facts())
			}
			fresh = fresh.With(a.Replica)
			f.readSent = true
		}
		if !ok {
			t.Fatalf("%v: %+v is wrong", h, a)
		}
	}
	if ev.kind == "join" {
		checkWriteBackTargets(t, h, before, ev)
	}
	must := ev.kind == "fail" && !before[ev.replica].hasSubstitute ||
		ev.kind == "slow" && !before[ev.replica].hasSubstitute && len(ev.actions) == 0
	if must && h.state.verdict == ReadPending && h.plan.expectedReplacementReplica(ev.replica, fresh, before) >= 0 {
		t.Fatalf("%v: no substitute for replica %d", h, ev.replica)
	}
}

// expectedReplacementReplica returns the replica to read instead of the given one, or -1 if there is none. It
// skips owner sets that already have a member in fresh, the set of substitutes just chosen. It
// prefers owners to fallbacks, then replicas in more of the remaining sets, then the lowest index.
func (p GetPlan) expectedReplacementReplica(replaced int, alreadyChosen ReplicaSet, facts []replicaFacts) int {
	best, most := -1, 0
	for i, f := range facts {
		score := 0
		for _, s := range p.specOwnerSets() {
			if s.Replicas.Has(replaced) && s.Replicas.Has(i) && s.Replicas&alreadyChosen == 0 {
				score++
			}
		}
		if score > 0 && i < p.NumOwners {
			score += 10
		}
		if score > most && !f.readSent {
			best, most = i, score
		}
	}
	return best
}

// countedReplicas returns the replicas whose replies count toward the quorum.
func countedReplicas(facts []replicaFacts) (votes ReplicaSet) {
	for i, f := range facts {
		if f.countsForQuorum() {
			votes = votes.With(i)
		}
	}
	return votes
}

// checkWriteBackTargets checks that the merged state is written back to every replica that replied with a
// different digest, and to no more other replicas than necessary.
func checkWriteBackTargets(t *testing.T, h getModel, before []replicaFacts, ev getEvent) {
	t.Helper()
	others, holders := 0, 0
	for replica, f := range before {
		sent := slices.Contains(ev.actions, Action{WriteBack, replica})
		switch {
		case f.countsForQuorum() && f.digest == ev.digest:
			holders++
		case f.countsForQuorum() && !sent:
			t.Fatalf("%v: stale replica %d gets no write-back", h, replica)
		case !f.countsForQuorum() && sent:
			others++
		}
	}
	if total := holders + len(ev.actions); h.plan.OwnerSets == nil && others > 0 && total != h.plan.N-h.plan.R+1 {
		t.Fatalf("%v: written to %d more, for %d in all", h, others, total)
	}
}

// getModel is the reference model of a get. It recomputes everything except the verdict from the
// events.
type getModel struct {
	plan              GetPlan
	events            []getEvent
	state             specState
	eventsUntilAgreed int // how many events led to the verdict ReadAgreed
	confirmation      Confirmation
}

type getEvent struct {
	kind    string // "start", "replied", "slow", "fail", "stop", "join", "wrote", "write failed"
	replica int
	full    bool
	digest  causal.Digest
	actions []Action
}

// specState is the model state that cannot be derived from the replica states, because a verdict
// persists once reached.
type specState struct {
	verdict          GetVerdict
	writeBackStarted bool
	stoppedWaiting   bool
	result           causal.Digest
}

func (s specState) hasResult() bool { return s.verdict == ReadAgreed || s.writeBackStarted }

// replicaFacts is the state of one replica, as derived from the history.
type replicaFacts struct {
	readSent, reading, slow, hasSubstitute bool
	kind                                   ActionKind
	answered, hasFullState                 bool
	digest                                 causal.Digest
	failed, writeBackSent, writing         bool
	holdsResult                            bool
}

func (f replicaFacts) countsForQuorum() bool { return f.answered && !f.failed }

func (h getModel) String() string {
	s := fmt.Sprintf("%+v", h.plan)
	for _, ev := range h.events {
		s += fmt.Sprintf("\n  %s %d full=%v %x -> %v", ev.kind, ev.replica, ev.full, ev.digest[:1], ev.actions)
	}
	return s + fmt.Sprintf("\n  %+v\n", h.state)
}

// withEvent returns the history with ev appended and the verdict updated.
func (h getModel) withEvent(ev getEvent) getModel {
	next := getModel{h.plan, append(slices.Clip(h.events), ev), h.state, h.eventsUntilAgreed, h.confirmation}
	next.state.stoppedWaiting = h.state.stoppedWaiting || ev.kind == "stop"
	if ev.kind == "join" {
		next.state.writeBackStarted, next.state.result = true, ev.digest
	}
	facts := next.facts()
	switch {
	case next.state.verdict == ReadPending:
		var included ReplicaSet
		next.state.verdict, included = h.plan.specReadVerdict(facts, next.state.stoppedWaiting)
		if next.state.verdict == ReadAgreed {
			next.state.result, next.eventsUntilAgreed = facts[bits.TrailingZeros64(uint64(included))].digest, len(next.events)
		}
		if h.plan.specConfirms(included) {
			next.confirmation = Confirmed
		}
	case next.state.verdict == ReadDigestMismatch && next.state.writeBackStarted:
		next.state.verdict = h.plan.specWriteBackVerdict(facts)
	}
	return next
}

// facts replays the events and returns each replica's state. A replica holds the result if its
// latest counted reply matched when the result was decided, if a later reply matches, or if a
// write-back to it succeeded.
func (h getModel) facts() []replicaFacts {
	facts := make([]replicaFacts, h.plan.NumCandidates)
	for i, ev := range h.events {
		f := &replicaFacts{}
		if ev.kind != "start" && ev.kind != "stop" && ev.kind != "join" {
			f = &facts[ev.replica]
		}
		switch ev.kind {
		case "replied":
			f.readSent, f.reading, f.slow = true, false, false
			f.answered, f.hasFullState, f.digest = true, ev.full, ev.digest
		case "fail":
			f.reading, f.slow = false, false
			f.failed = f.failed || !f.writing
		case "slow":
			f.slow = true
		case "join":
			for i := range facts {
				facts[i].holdsResult = facts[i].countsForQuorum() && facts[i].digest == ev.digest
			}
		case "wrote":
			f.writing, f.holdsResult = false, true
		case "write failed":
			f.writing, f.failed, f.reading = false, true, false
		}
		if h.state.writeBackStarted && ev.kind == "replied" && h.writeBackStartedBefore(i) {
			f.holdsResult = f.holdsResult || ev.digest == h.state.result
		}
		for _, a := range ev.actions {
			to := &facts[a.Replica]
			if a.Kind == WriteBack {
				to.writeBackSent, to.writing = true, true
				continue
			}
			f.hasSubstitute = f.hasSubstitute || !to.readSent && ev.kind != "replied"
			to.readSent, to.reading, to.slow, to.kind = true, true, false, a.Kind
		}
	}
	if h.state.verdict == ReadAgreed {
		h.markAgreed(facts)
	}
	return facts
}

func (h getModel) writeBackStartedBefore(i int) bool {
	return slices.ContainsFunc(h.events[:i], func(ev getEvent) bool { return ev.kind == "join" })
}

// markAgreed marks the replicas that hold the agreed result. A reply stands until the same replica
// replies again, so these are the replicas whose latest reply matched at the time of agreement, and
// those that sent a matching reply afterwards.
func (h getModel) markAgreed(facts []replicaFacts) {
	for replica, f := range (getModel{plan: h.plan, events: h.events[:h.eventsUntilAgreed]}).facts() {
		facts[replica].holdsResult = f.countsForQuorum() && f.digest == h.state.result
	}
	for _, ev := range h.events[h.eventsUntilAgreed:] {
		if ev.kind == "replied" && ev.digest == h.state.result {
			facts[ev.replica].holdsResult = facts[ev.replica].holdsResult || !facts[ev.replica].failed
		}
	}
}

// specHasOwners reports whether replicas include half of the set's owners, rounded up, or R of them.
func (p GetPlan) specHasOwners(s OwnerSet, replicas ReplicaSet) bool {
	owners := bits.OnesCount64(uint64(replicas & s.Replicas & firstNReplicas(p.NumOwners)))
	return 2*owners >= s.N || owners >= s.QuorumSize
}

// specConfirms reports whether replicas include enough owners of every set.
func (p GetPlan) specConfirms(replicas ReplicaSet) bool {
	return !slices.ContainsFunc(p.specOwnerSets(), func(s OwnerSet) bool { return !p.specHasOwners(s, replicas) })
}

// specNeedsOwner reports whether a quorum has replied, but lacks owners in a set of which replica is an owner.
func (p GetPlan) specNeedsOwner(replica int, facts []replicaFacts) bool {
	votes := countedReplicas(facts)
	return p.Rule != OwnersIgnored && replica < p.NumOwners && hasQuorumInEachSet(p.specOwnerSets(), votes) &&
		slices.ContainsFunc(p.specOwnerSets(), func(s OwnerSet) bool { return s.Replicas.Has(replica) && !p.specHasOwners(s, votes) })
}

// specReadVerdict returns the verdict of the read phase, and the replicas that make up the result. They are R of
// each set. Where they lack owners, OwnersRequired has no result. OwnersPreferred has one if it leaves out no owner
// that has not failed or, after StopWaiting, no owner whose state has arrived.
func (p GetPlan) specReadVerdict(facts []replicaFacts, stoppedWaiting bool) (GetVerdict, ReplicaSet) {
	var alive, known ReplicaSet
	groups := make([]ReplicaSet, len(facts)) // per replica, those that agree with it
	for i, f := range facts {
		if !f.failed {
			alive = alive.With(i)
		}
		for j, other := range facts {
			if f.countsForQuorum() && other.countsForQuorum() && f.digest == other.digest {
				groups[i] = groups[i].With(j)
			}
		}
		if f.hasFullState {
			known |= groups[i]
		}
	}
	awaited := alive & firstNReplicas(p.NumOwners)
	if stoppedWaiting {
		awaited &= known
	}
	suffice := func(replicas ReplicaSet) bool {
		return hasQuorumInEachSet(p.specOwnerSets(), replicas) && !slices.ContainsFunc(p.specOwnerSets(), func(s OwnerSet) bool {
			return !p.specHasOwners(s, replicas) &&
				(p.Rule == OwnersRequired || p.Rule == OwnersPreferred && s.Replicas&awaited&^replicas != 0)
		})
	}
	for _, group := range groups {
		if suffice(group & known) {
			return ReadAgreed, group
		}
	}
	switch {
	case suffice(known):
		return ReadDigestMismatch, known
	case !hasQuorumInEachSet(p.specOwnerSets(), alive), p.Rule == OwnersRequired && !p.specConfirms(alive):
		return ReadFailed, 0
	}
	return ReadPending, 0
}

// specWriteBackQuorum returns how many replicas of a set must hold the merged state so that any R of them
// include a holder. With R = 1, later reads get no guarantee.
func specWriteBackQuorum(s OwnerSet) int {
	if s.QuorumSize == 1 {
		return 1
	}
	return s.N - s.QuorumSize + 1
}

// specWriteBackVerdict returns the verdict of the write-back phase. For each owner set, it counts the
// replicas that hold the merged state and those that may still receive it.
func (p GetPlan) specWriteBackVerdict(facts []replicaFacts) GetVerdict {
	verdict := ReadWrittenBack
	for _, s := range p.specOwnerSets() {
		holders, potential := 0, 0
		for i, f := range facts {
			if !s.Replicas.Has(i) {
				continue
			}
			if f.holdsResult {
				holders++
			} else if f.writing || !f.failed && !f.writeBackSent {
				potential++
			}
		}
		if holders+potential < specWriteBackQuorum(s) {
			return ReadFailed
		}
		if holders < specWriteBackQuorum(s) {
			verdict = ReadDigestMismatch
		}
	}
	return verdict
}

func (h getModel) worstSetProgress(facts []replicaFacts) Count {
	sides := h.plan.specOwnerSets()
	worst := h.setProgress(sides[0], facts)
	if len(sides) == 2 {
		worst = specWorstCount(worst, h.setProgress(sides[1], facts))
	}
	return worst
}

func (h getModel) setProgress(s OwnerSet, facts []replicaFacts) Count {
	count := Count{Required: s.QuorumSize}
	if h.state.writeBackStarted {
		count.Required = specWriteBackQuorum(s)
	}
	for replica, f := range facts {
		if !s.Replicas.Has(replica) {
			continue
		}
		in := h.state.writeBackStarted && f.holdsResult || !h.state.writeBackStarted && f.countsForQuorum()
		if in {
			count.Received++
		}
		if in && replica >= h.plan.NumOwners {
			count.Fallbacks++
		}
		if in || !f.failed {
			count.Live++
		}
	}
	return count
}

func (h getModel) specStaleReplicas(facts []replicaFacts) []int {
	var stale []int
	for replica, f := range facts {
		if h.state.hasResult() && f.answered && !f.holdsResult && !f.writeBackSent {
			stale = append(stale, replica)
		}
	}
	return stale
}
