package quorum

import (
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

// getBounds limits the state space of one exploration.
type getBounds struct {
	n             int
	digests       int  // maximum number of distinct digests at one time
	late          int  // reads that may be late
	failures      int  // reads and write-backs that may fail
	after         bool // continue exploring after the verdict
	unusualEvents bool // include unsolicited states, and replies between Conflict and write-back
	noReduction   bool // disable the state reduction of keyOfGet
}

// TestGetExhaustive explores, within bounds, every order of answers, failures, timeouts and
// write-backs, for every R, every number of candidates up to N and every choice of digests. It
// checks each step against getHistory, a model that knows only the messages and reported events.
// Histories that reach the same state are explored once.
//
// A rejection is an immediate Fail, a lost message is Slow and then Fail, and a late answer is Slow
// and then a reply. Each event comes before the verdict or, optionally, after it. Any number of
// the candidates may be owners. If some are fallbacks, one digest is the empty one, which fallbacks
// alone cannot confirm.
//
// By default N = 1 to 3 are unbounded, and N = 4 is limited to three digests at a time. With N = 5
// there are two digests, and either two reads are late and one message fails, or none is late and
// any fail. With -exhaustive, N = 4 is unbounded and is also explored once without the state
// reduction of keyOfGet. N = 5 then uses either two digests and unlimited faults, or more digests
// and fewer faults. With -short, the longer explorations are skipped.
func TestGetExhaustive(t *testing.T) {
	bounds := []getBounds{
		{n: 1, digests: 2, late: unlimited, failures: unlimited, after: true, unusualEvents: true, noReduction: true},
		{n: 2, digests: 2, late: unlimited, failures: unlimited, after: true, unusualEvents: true, noReduction: true},
		{n: 3, digests: 3, late: unlimited, failures: unlimited, after: true, unusualEvents: true, noReduction: true},
		{n: 4, digests: 2, late: unlimited, failures: unlimited, after: true},
		{n: 5, digests: 2, late: 0, failures: unlimited, after: true},
	}
	switch {
	case *exhaustive:
		bounds = []getBounds{
			{n: 4, digests: 4, late: unlimited, failures: unlimited, after: true, unusualEvents: true},
			{n: 4, digests: 2, late: unlimited, failures: unlimited, after: true, noReduction: true},
			{n: 5, digests: 2, late: unlimited, failures: unlimited, after: true},
			{n: 5, digests: 3, late: 1, failures: 1, after: true},
			{n: 5, digests: 3, late: 0, failures: unlimited, after: true},
			{n: 5, digests: 5, late: 0, failures: 0, after: true},
		}
	case testing.Short():
		bounds[3].late = 0
	default:
		bounds = append(bounds,
			getBounds{n: 4, digests: 3, late: unlimited, failures: unlimited, after: true},
			getBounds{n: 5, digests: 2, late: 2, failures: 1, after: true},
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
	want := (getHistory{plan: plan}).count(make([]replicaFacts, plan.NumCandidates))
	if count != want || refused != (want.Live < want.Required) {
		t.Fatalf("%+v: refusal %+v, %v", plan, count, refused)
	}
	if refused {
		return 0
	}
	e := &getExplorer{t: t, bounds: b, seen: map[getKey]bool{}}
	g := NewGet(plan)
	ev := getEvent{kind: "start", actions: g.Start()}
	checkStart(t, plan, ev.actions)
	e.visit(g, getHistory{plan: plan, events: []getEvent{ev}, quorums: plan.quorums()}, b.late, b.failures)
	return len(e.seen)
}

// checkStart checks that the initial reads go to the best set of replicas that has R in each owner
// set. The best set fills the most quorum slots with owners; ties go to fewer fallbacks, then to
// fewer replicas. With one owner set, it must be the first R candidates.
func checkStart(t *testing.T, plan GetPlan, actions []Action) {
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
	t      *testing.T
	bounds getBounds
	seen   map[getKey]bool // whether the get can still succeed from there
}

// getKey identifies an explored state. It holds everything that determines the future behavior of
// the get and of the model.
type getKey struct {
	places         [5]getReplica
	facts          [5]replicaFacts
	state          specState
	late, failures int
}

// keyOfGet reduces the state space by clearing fields that can no longer affect behavior: a failed
// replica's last reply, the kind of a read that is no longer in flight, substitutions once there is
// a verdict, and digests once there is a result.
func keyOfGet(g *Get, state specState, facts []replicaFacts) getKey {
	k := getKey{state: state}
	copy(k.places[:], g.replicas)
	copy(k.facts[:], facts)
	if state.hasResult() {
		k.state.result = causal.Digest{}
	}
	for i := range facts {
		p, f := &k.places[i], &k.facts[i]
		if !f.reading {
			p.lastReadKind, f.kind = 0, 0
		}
		if f.out || state.verdict != ReadPending {
			p.hasSubstitute, f.replaced = false, false
		}
		if f.out || state.hasResult() {
			p.digest, f.digest = causal.Digest{}, causal.Digest{}
			p.hasFullState, f.full = false, false
		}
	}
	return k
}

func (e *getExplorer) visit(g *Get, h getHistory, late, failures int) bool {
	facts := h.facts()
	key := keyOfGet(g, h.state, facts)
	if e.bounds.noReduction {
		key = getKey{state: h.state}
		copy(key.places[:], g.replicas)
		copy(key.facts[:], facts)
	}
	key.late, key.failures = late, failures
	if winnable, ok := e.seen[key]; ok {
		return winnable
	}
	e.check(g, h, facts)
	winnable := g.Verdict() == Agreed || g.Verdict() == WrittenBack
	if e.bounds.after || !winnable && g.Verdict() != ReadFailed {
		for _, ev := range e.next(h, facts, late, failures) {
			winnable = e.step(g, h, facts, ev, late, failures) || winnable
		}
		// The verdict must be ReadFailed exactly when the get can no longer succeed. The exception
		// is a write-back with too few replicas left: the get fails only after it has merged the
		// states and sent the result to the reachable replicas.
		early := g.Verdict() == Conflict && !g.WriteBackStarted() || g.Verdict() == ReadPending &&
			h.plan.needsImpossibleWriteBack(facts)
		if lost := g.Verdict() == ReadFailed; lost == winnable && !early {
			e.t.Fatalf("%v: verdict %v, but can it still succeed: %v", h, g.Verdict(), winnable)
		}
	}
	e.seen[key] = winnable
	return winnable
}

// next returns the events that are possible in this state.
func (e *getExplorer) next(h getHistory, facts []replicaFacts, late, failures int) []getEvent {
	var events []getEvent
	if h.state.verdict == Conflict && !h.state.joined {
		for _, d := range e.candidateDigests(h, facts, len(facts)+1) { // the last is a digest that no replica holds
			events = append(events, getEvent{kind: "join", digest: d})
		}
		if !e.bounds.unusualEvents {
			return events
		}
	}
	for place, f := range facts {
		if f.reading || e.bounds.unusualEvents && !f.asked {
			for _, d := range e.candidateDigests(h, facts, e.bounds.digests) {
				events = append(events, getEvent{kind: "replied", place: place, full: f.kind == ReadFull, digest: d})
				if e.bounds.unusualEvents && f.kind == ReadDigest {
					events = append(events, getEvent{kind: "replied", place: place, full: true, digest: d})
				}
			}
		}
		if f.reading && !f.late && late > 0 {
			events = append(events, getEvent{kind: "slow", place: place})
		}
		if f.reading && failures > 0 {
			events = append(events, getEvent{kind: "fail", place: place})
		}
		if f.writing {
			events = append(events, getEvent{kind: "wrote", place: place})
			if failures > 0 {
				events = append(events, getEvent{kind: "write failed", place: place})
			}
		}
	}
	return events
}

// candidateDigests returns the digests to explore: those of the counted replies or of the result, plus a new
// one if the bound allows. Digests are only compared for equality, so one new digest represents all
// others. The exception is the empty digest in plans with fallbacks, which is included for as long
// as it can affect the verdict.
func (e *getExplorer) candidateDigests(h getHistory, facts []replicaFacts, bound int) []causal.Digest {
	state := h.state
	var digests []causal.Digest
	if state.hasResult() {
		digests = append(digests, state.result)
	}
	for _, f := range facts {
		if f.votes() && !state.hasResult() && !slices.Contains(digests, f.digest) {
			digests = append(digests, f.digest)
		}
	}
	if h.plan.NumOwners < h.plan.NumCandidates && !state.hasResult() && state.verdict == ReadPending &&
		!slices.Contains(digests, emptyDigest) {
		digests = append(digests, emptyDigest)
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

func (e *getExplorer) step(g *Get, h getHistory, facts []replicaFacts, ev getEvent, late, failures int) bool {
	next := *g
	next.replicas = slices.Clone(g.replicas)
	switch ev.kind {
	case "replied":
		ev.actions = next.RecordReply(ev.place, ev.full, ev.digest)
	case "slow":
		ev.actions = next.MarkSlow(ev.place)
		late = spendBudget(late)
	case "fail":
		ev.actions = next.MarkReadFailed(ev.place)
		failures = spendBudget(failures)
	case "join":
		ev.actions = next.StartWriteBack(ev.digest)
	case "wrote":
		ev.actions = next.MarkWriteBackAcked(ev.place)
	case "write failed":
		ev.actions = next.MarkWriteBackFailed(ev.place)
		failures = spendBudget(failures)
	}
	after := h.withEvent(ev)
	checkActions(e.t, after, facts, ev)
	return e.visit(&next, after, late, failures)
}

// check compares the get's observable state with the model.
func (e *getExplorer) check(g *Get, h getHistory, facts []replicaFacts) {
	if g.Verdict() != h.state.verdict || g.WriteBackStarted() != h.state.joined {
		e.t.Fatalf("%v: %v, joined %v, want %+v", h, g.Verdict(), g.WriteBackStarted(), h.state)
	}
	if count := h.count(facts); g.WorstSetProgress() != count {
		e.t.Fatalf("%v: %+v, want %+v", h, g.WorstSetProgress(), count)
	}
	if behind := h.specStaleReplicas(facts); !slices.Equal(g.StaleReplicas(), behind) {
		e.t.Fatalf("%v: stale replicas %v, want %v", h, g.StaleReplicas(), behind)
	}
	reading, writing := 0, 0
	for place, f := range facts {
		counts := f.votes()
		if g.Verdict() == Agreed {
			counts = f.holds
		}
		if g.IsPartOfResult(place) != counts {
			e.t.Fatalf("%v: IsPartOfResult(%d) = %v", h, place, g.IsPartOfResult(place))
		}
		if f.reading {
			reading++
		}
		if f.writing {
			writing++
		}
	}
	if g.Verdict() == ReadPending && reading == 0 || g.Verdict() == Conflict && g.WriteBackStarted() && writing == 0 {
		e.t.Fatalf("%v: pending with no request in flight", h)
	}
	e.checkIdle(g, h, facts)
}

// checkIdle checks that events for which the get is not waiting have no effect.
func (e *getExplorer) checkIdle(g *Get, h getHistory, facts []replicaFacts) {
	before := slices.Clone(g.replicas)
	verdict := g.Verdict()
	for place := -1; place <= len(facts); place++ {
		inside := place >= 0 && place < len(facts)
		var actions []Action
		if !inside || !facts[place].reading {
			actions = append(g.MarkReadFailed(place), g.MarkSlow(place)...)
			if !inside || facts[place].asked {
				actions = append(actions, g.RecordReply(place, true, digest(0))...)
			}
		}
		if !inside || !facts[place].writing {
			actions = append(actions, append(g.MarkWriteBackAcked(place), g.MarkWriteBackFailed(place)...)...)
		}
		if len(actions) > 0 {
			e.t.Fatalf("%v: spurious events for replica %d trigger %v", h, place, actions)
		}
	}
	if verdict != Conflict || g.WriteBackStarted() {
		if actions := g.StartWriteBack(digest(7)); actions != nil {
			e.t.Fatalf("%v: a repeated or needless StartWriteBack triggers %v", h, actions)
		}
	}
	if !slices.Equal(before, g.replicas) || verdict != g.Verdict() {
		e.t.Fatalf("%v: spurious events changed the state", h)
	}
}

// checkActions validates the actions that ev triggered, given the replica states before it.
func checkActions(t *testing.T, h getHistory, before []replicaFacts, ev getEvent) {
	t.Helper()
	var fresh ReplicaSet
	facts := slices.Clone(before)
	if ev.kind == "replied" {
		facts[ev.place].asked = true
	}
	for _, a := range ev.actions {
		f := &facts[a.Replica]
		ok := !f.out
		switch {
		case a.Kind == WriteBack:
			ok = ok && h.state.joined && !f.holds && !f.wasSent
		case h.state.verdict != ReadPending || f.reading && a.Replica != ev.place:
			ok = false
		case f.asked: // a second read must fetch the full state for a digest that still lacks one
			now := h.facts()
			ok = ok && a.Kind == ReadFull && (f.answered || a.Replica == ev.place) && hasQuorumInEachSet(h.plan.specOwnerSets(), votesOf(now))
			ok = ok && !slices.ContainsFunc(now, func(o replicaFacts) bool {
				return o.votes() && o.full && o.digest == now[a.Replica].digest
			})
		default:
			replaces := (ev.kind == "fail" || ev.kind == "slow") && !before[ev.place].replaced
			first := slices.IndexFunc(facts, func(f replicaFacts) bool { return !f.asked })
			if next := h.plan.specSubstitute(ev.place, fresh, facts); replaces && next >= 0 {
				first = next
			}
			ok = ok && a.Replica == first && (replaces || h.plan.specAbsenceUnconfirmed(h.facts()))
			fresh = fresh.With(a.Replica)
			f.asked = true
		}
		if !ok {
			t.Fatalf("%v: %+v is wrong", h, a)
		}
	}
	if ev.kind == "join" {
		checkJoin(t, h, before, ev)
	}
	must := ev.kind == "fail" && !before[ev.place].replaced || ev.kind == "slow" && !before[ev.place].replaced && len(ev.actions) == 0
	if must && h.state.verdict == ReadPending && h.plan.specSubstitute(ev.place, fresh, before) >= 0 {
		t.Fatalf("%v: no substitute for replica %d", h, ev.place)
	}
}

// specSubstitute returns the replica to read instead of the given one, or -1 if there is none. It
// skips owner sets that already have a member in fresh, the set of substitutes just chosen. It
// prefers owners to fallbacks, then replicas in more of the remaining sets, then the lowest index.
func (p GetPlan) specSubstitute(place int, fresh ReplicaSet, facts []replicaFacts) int {
	best, most := -1, 0
	for i, f := range facts {
		worth := 0
		for _, s := range p.specOwnerSets() {
			if s.Replicas.Has(place) && s.Replicas.Has(i) && s.Replicas&fresh == 0 {
				worth++
			}
		}
		if worth > 0 && i < p.NumOwners {
			worth += 10
		}
		if worth > most && !f.asked {
			best, most = i, worth
		}
	}
	return best
}

// votesOf returns the replicas whose replies count toward the quorum.
func votesOf(facts []replicaFacts) (votes ReplicaSet) {
	for i, f := range facts {
		if f.votes() {
			votes = votes.With(i)
		}
	}
	return votes
}

// checkJoin checks that the merged state is written back to every replica that replied with a
// different digest, and to no more other replicas than necessary.
func checkJoin(t *testing.T, h getHistory, before []replicaFacts, ev getEvent) {
	t.Helper()
	others, holders := 0, 0
	for place, f := range before {
		sent := slices.Contains(ev.actions, Action{WriteBack, place})
		switch {
		case f.votes() && f.digest == ev.digest:
			holders++
		case f.votes() && !sent:
			t.Fatalf("%v: stale replica %d gets no write-back", h, place)
		case !f.votes() && sent:
			others++
		}
	}
	if total := holders + len(ev.actions); h.plan.OwnerSets == nil && others > 0 && total != h.plan.N-h.plan.R+1 {
		t.Fatalf("%v: written to %d more, for %d in all", h, others, total)
	}
}

// getHistory is the reference model of a get. It recomputes everything except the verdict from the
// events.
type getHistory struct {
	plan    GetPlan
	events  []getEvent
	state   specState
	agreed  int // how many events led to the verdict Agreed
	quorums []ReplicaSet
}

type getEvent struct {
	kind    string // "start", "replied", "slow", "fail", "join", "wrote", "write failed"
	place   int
	full    bool
	digest  causal.Digest
	actions []Action
}

// specState is the model state that cannot be derived from the replica states, because a verdict
// persists once reached.
type specState struct {
	verdict GetVerdict
	joined  bool
	result  causal.Digest
}

func (s specState) hasResult() bool { return s.verdict == Agreed || s.joined }

// replicaFacts is the state of one replica, as derived from the history.
type replicaFacts struct {
	asked, reading, late, replaced bool
	kind                           Kind
	answered, full                 bool
	digest                         causal.Digest
	out, wasSent, writing          bool
	holds                          bool
}

func (f replicaFacts) votes() bool { return f.answered && !f.out }

func (h getHistory) String() string {
	s := fmt.Sprintf("%+v", h.plan)
	for _, ev := range h.events {
		s += fmt.Sprintf("\n  %s %d full=%v %x -> %v", ev.kind, ev.place, ev.full, ev.digest[:1], ev.actions)
	}
	return s + fmt.Sprintf("\n  %+v\n", h.state)
}

// withEvent returns the history with ev appended and the verdict updated.
func (h getHistory) withEvent(ev getEvent) getHistory {
	next := getHistory{h.plan, append(slices.Clip(h.events), ev), h.state, h.agreed, h.quorums}
	if ev.kind == "join" {
		next.state.joined, next.state.result = true, ev.digest
	}
	facts := next.facts()
	switch {
	case next.state.verdict == ReadPending:
		next.state.verdict, next.state.result = h.plan.specReadVerdict(h.quorums, facts)
		if next.state.verdict == Agreed {
			next.agreed = len(next.events)
		}
	case next.state.verdict == Conflict && next.state.joined:
		next.state.verdict = h.plan.specWriteBackVerdict(facts)
	}
	return next
}

// facts replays the events and returns each replica's state. A replica holds the result if its
// latest counted reply matched when the result was decided, if a later reply matches, or if a
// write-back to it succeeded.
func (h getHistory) facts() []replicaFacts {
	facts := make([]replicaFacts, h.plan.NumCandidates)
	for i, ev := range h.events {
		f := &replicaFacts{}
		if ev.kind != "start" && ev.kind != "join" {
			f = &facts[ev.place]
		}
		switch ev.kind {
		case "replied":
			f.asked, f.reading, f.late = true, false, false
			f.answered, f.full, f.digest = true, ev.full, ev.digest
		case "fail":
			f.reading, f.late = false, false
			f.out = f.out || !f.writing
		case "slow":
			f.late = true
		case "join":
			for i := range facts {
				facts[i].holds = facts[i].votes() && facts[i].digest == ev.digest
			}
		case "wrote":
			f.writing, f.holds = false, true
		case "write failed":
			f.writing, f.out, f.reading = false, true, false
		}
		if h.state.joined && ev.kind == "replied" && h.joinBefore(i) {
			f.holds = f.holds || ev.digest == h.state.result
		}
		for _, a := range ev.actions {
			to := &facts[a.Replica]
			if a.Kind == WriteBack {
				to.wasSent, to.writing = true, true
				continue
			}
			f.replaced = f.replaced || !to.asked
			to.asked, to.reading, to.late, to.kind = true, true, false, a.Kind
		}
	}
	if h.state.verdict == Agreed {
		h.markAgreed(facts)
	}
	return facts
}

func (h getHistory) joinBefore(i int) bool {
	return slices.ContainsFunc(h.events[:i], func(ev getEvent) bool { return ev.kind == "join" })
}

// markAgreed marks the replicas that hold the agreed result. A reply stands until the same replica
// replies again, so these are the replicas whose latest reply matched at the time of agreement, and
// those that sent a matching reply afterwards.
func (h getHistory) markAgreed(facts []replicaFacts) {
	for place, f := range (getHistory{plan: h.plan, events: h.events[:h.agreed]}).facts() {
		facts[place].holds = f.votes() && f.digest == h.state.result
	}
	for _, ev := range h.events[h.agreed:] {
		if ev.kind == "replied" && ev.digest == h.state.result {
			facts[ev.place].holds = facts[ev.place].holds || !facts[ev.place].out
		}
	}
}

// specAbsenceUnconfirmed reports whether a quorum has replied and all replies are empty, but in some owner set only
// fallbacks have replied.
func (p GetPlan) specAbsenceUnconfirmed(facts []replicaFacts) bool {
	votes := votesOf(facts)
	found := slices.ContainsFunc(facts, func(f replicaFacts) bool { return f.votes() && f.digest != emptyDigest })
	return !found && hasQuorumInEachSet(p.specOwnerSets(), votes) && !p.includesOwnerOfEachSet(votes)
}

// includesOwnerOfEachSet reports whether set includes an owner from every owner set.
func (p GetPlan) includesOwnerOfEachSet(set ReplicaSet) bool {
	return !slices.ContainsFunc(p.specOwnerSets(), func(s OwnerSet) bool {
		return s.Replicas&set&firstNReplicas(p.NumOwners) == 0
	})
}

// quorums returns every union formed by choosing exactly R replicas from each owner set.
func (p GetPlan) quorums() []ReplicaSet {
	sets := []ReplicaSet{0}
	for _, s := range p.specOwnerSets() {
		var more []ReplicaSet
		for q := range ReplicaSet(1) << p.NumCandidates {
			if q&^s.Replicas != 0 || bits.OnesCount64(uint64(q)) != s.QuorumSize {
				continue
			}
			for _, set := range sets {
				more = append(more, set|q)
			}
		}
		sets = more
	}
	return sets
}

// needsImpossibleWriteBack reports whether the get could succeed only through a write-back for which too few
// replicas remain. A write-back is the only option once a fallback has reported absence and no
// owner is left to confirm it.
func (p GetPlan) needsImpossibleWriteBack(facts []replicaFacts) bool {
	if p.OwnerSets != nil {
		return false // cannot occur with three replicas
	}
	alive, absent := 0, false
	for i, f := range facts {
		if !f.out {
			alive++
			if i < p.NumOwners {
				return false
			}
			absent = absent || f.votes() && f.digest == emptyDigest
		}
	}
	return absent && alive <= p.N-p.R
}

// specReadVerdict tries every choice of R replicas per owner set. A choice in which no replica has the
// item must include an owner of each set.
func (p GetPlan) specReadVerdict(quorums []ReplicaSet, facts []replicaFacts) (GetVerdict, causal.Digest) {
	inHand := map[causal.Digest]bool{}
	var alive ReplicaSet
	hopes := false
	for i, f := range facts {
		if f.votes() && f.full {
			inHand[f.digest] = true
		}
		if !f.out {
			alive = alive.With(i)
		}
		hopes = hopes || f.reading || !f.asked
	}
	verdict := ReadPending
	for _, set := range quorums {
		usable, alike, found := true, true, false
		var last *replicaFacts
		for i := range facts {
			f := &facts[i]
			if !set.Has(i) {
				continue
			}
			usable = usable && f.votes() && inHand[f.digest]
			alike = alike && (last == nil || last.digest == f.digest)
			found = found || f.digest != emptyDigest
			last = f
		}
		if !usable || !found && !p.includesOwnerOfEachSet(set) {
			continue
		}
		if alike {
			return Agreed, last.digest
		}
		verdict = Conflict
	}
	if verdict == ReadPending && (!hasQuorumInEachSet(p.specOwnerSets(), alive) || p.specAbsenceUnconfirmed(facts) && !hopes) {
		verdict = ReadFailed
	}
	return verdict, causal.Digest{}
}

// specNeeded returns how many replicas of a set must hold the merged state so that any R of them
// include a holder. With R = 1, later reads get no guarantee.
func specNeeded(s OwnerSet) int {
	if s.QuorumSize == 1 {
		return 1
	}
	return s.N - s.QuorumSize + 1
}

// specWriteBackVerdict returns the verdict of the write-back phase. For each owner set, it counts the
// replicas that hold the merged state and those that may still receive it.
func (p GetPlan) specWriteBackVerdict(facts []replicaFacts) GetVerdict {
	verdict := WrittenBack
	for _, s := range p.specOwnerSets() {
		holders, hopes := 0, 0
		for i, f := range facts {
			if !s.Replicas.Has(i) {
				continue
			}
			if f.holds {
				holders++
			} else if f.writing || !f.out && !f.wasSent {
				hopes++
			}
		}
		if holders+hopes < specNeeded(s) {
			return ReadFailed
		}
		if holders < specNeeded(s) {
			verdict = Conflict
		}
	}
	return verdict
}

func (h getHistory) count(facts []replicaFacts) Count {
	sides := h.plan.specOwnerSets()
	worst := h.countOn(sides[0], facts)
	if len(sides) == 2 {
		worst = specWorstCount(worst, h.countOn(sides[1], facts))
	}
	return worst
}

func (h getHistory) countOn(s OwnerSet, facts []replicaFacts) Count {
	count := Count{Required: s.QuorumSize}
	if h.state.joined {
		count.Required = specNeeded(s)
	}
	for place, f := range facts {
		if !s.Replicas.Has(place) {
			continue
		}
		in := h.state.joined && f.holds || !h.state.joined && f.votes()
		if in {
			count.Received++
		}
		if in && place >= h.plan.NumOwners {
			count.Fallbacks++
		}
		if in || !f.out {
			count.Live++
		}
	}
	return count
}

func (h getHistory) specStaleReplicas(facts []replicaFacts) []int {
	var behind []int
	for place, f := range facts {
		if h.state.hasResult() && f.answered && !f.holds && !f.wasSent {
			behind = append(behind, place)
		}
	}
	return behind
}
