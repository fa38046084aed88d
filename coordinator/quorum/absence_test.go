package quorum

import (
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/long"
)

var absent causal.Digest

func requireConfirmation(t *testing.T, g *Get, verdict GetVerdict, confirmation Confirmation) {
	t.Helper()
	if g.Verdict() != verdict || g.Confirmation() != confirmation {
		t.Fatalf("%v with confirmation %v, want %v with %v", g.Verdict(), g.Confirmation(), verdict, confirmation)
	}
}

func TestFallbacksCannotConfirmAbsence(t *testing.T) {
	withLateOwner := func(rule OwnerRule) *Get {
		g := NewGet(GetPlan{N: 3, R: 2, NumCandidates: 3, NumOwners: 2, Rule: rule})
		g.Start()
		g.RecordReply(0, true, absent)
		requireActions(t, "a late owner", g.MarkSlow(1), Action{ReadDigest, 2})
		requireActions(t, "a fallback", g.RecordReply(2, false, absent))
		requireGetState(t, g, ReadPending, Count{Required: 2, Received: 2, Live: 3, Fallbacks: 1})
		return g
	}
	g := withLateOwner(OwnersRequired)
	g.StopWaiting()
	requireActions(t, "another digest", g.RecordReply(1, false, oldDigest), Action{ReadFull, 1})
	g.RecordReply(1, true, oldDigest)
	requireConfirmation(t, g, ReadDigestMismatch, Confirmed)

	g = withLateOwner(OwnersRequired)
	g.MarkReadFailed(1)
	if _, count, lacks := g.LacksOwners(); g.Verdict() != ReadFailed || !lacks || count != (Count{Required: 2, Received: 1, Live: 1}) {
		t.Fatalf("%v, lacks owners: %v, %+v", g.Verdict(), lacks, count)
	}

	g = withLateOwner(OwnersPreferred)
	g.StopWaiting()
	requireConfirmation(t, g, ReadAgreed, Unconfirmed)
	requireActions(t, "requiring an owner that has been asked", g.RequireOwners())
	g.RecordReply(1, false, absent)
	requireConfirmation(t, g, ReadAgreed, Confirmed)
}

// At local_one, the owners in other datacenters are candidates too, but their answers would not help.
func TestGetAsksOnlyOwnersThatItAwaits(t *testing.T) {
	g := NewGet(GetPlan{NumCandidates: 3, NumOwners: 3, OwnerSets: []OwnerSet{{N: 2, QuorumSize: 1, Replicas: 0b101}}})
	g.Start()
	g.MarkBehind(0, false, true)
	requireActions(t, "a restarted owner", g.RecordReply(0, true, absent), Action{ReadFull, 2})
	requireActions(t, "a late owner", g.MarkSlow(2))
	g.StopWaiting()
	requireConfirmation(t, g, ReadAgreed, ConfirmedBehind)
}

// ownerBounds limits the state space of TestOwnerRulesExhaustive.
type ownerBounds struct {
	n             int
	numDigests    int // the different states that replicas can hold
	maxCandidates int // can exceed n, because a slow owner and its fallback are both candidates
	maxSlowOwners int
	maxLate       int // reads that are overdue at one time
}

// TestOwnerRulesExhaustive checks what the owners promise about a result; see ownerHistory.violation. Within bounds,
// it explores every order of answers, failures, overdue reads, StopWaiting and RequireOwners. It does so for every R
// and rule, every number of owners that are down or known to be slow, with and without their fallbacks, and every
// mix of owners that are caught up, await hints or are still streaming. If N exceeds 2, states that differ only in
// the order of similar replicas are explored once.
func TestOwnerRulesExhaustive(t *testing.T) {
	bounds := []ownerBounds{
		{1, 2, 2, 1, unlimited}, {2, 2, 3, 2, unlimited}, {3, 2, 3, 1, 1}, {3, 1, 4, 2, 1}, {4, 1, 4, 1, 0}, {5, 1, 5, 1, 0},
	}
	switch {
	case *exhaustive:
		bounds = []ownerBounds{{3, 2, 5, 3, unlimited}, {4, 2, 4, 2, unlimited}, {4, 1, 6, 4, unlimited}, {5, 1, 6, 2, unlimited}}
	case long.Enabled():
		bounds = []ownerBounds{bounds[0], {2, 2, 4, 2, unlimited}, {3, 2, 4, 3, unlimited}, {4, 1, 5, 2, 1}, {5, 1, 5, 1, 1}}
	}
	for _, b := range bounds {
		t.Run(fmt.Sprintf("%+v", b), func(t *testing.T) {
			t.Parallel()
			states := 0
			for r := 1; r <= b.n; r++ {
				for owners := range b.n + 1 {
					for slow := range min(owners, b.maxSlowOwners) + 1 {
						for candidates := owners; candidates <= min(b.n+slow, b.maxCandidates); candidates++ {
							states += ownerExplorer{t: t, bounds: b}.explore(GetPlan{
								N: b.n, R: r, NumCandidates: candidates, NumOwners: owners,
								SlowOwners: firstNReplicas(owners) &^ firstNReplicas(owners-slow),
							})
						}
					}
				}
			}
			t.Logf("%d states", states)
		})
	}
}

// TestOwnerRulesRandom checks the same for plans that are too large to explore: with up to five owners in each set
// of a rebalance or in each datacenter, all their fallbacks, and three states.
func TestOwnerRulesRandom(t *testing.T) {
	runs := uint64(200_000)
	if !long.Enabled() {
		runs /= 20
	}
	var outcomes [Confirmed + 1]int
	for seed := range runs {
		rng := rand.New(rand.NewPCG(seed, 13))
		plan := randomGetPlan(rng)
		if _, refused := plan.ShouldReject(); refused {
			continue
		}
		h := startOwnerHistory(plan)
		for {
			if violation := h.violation(); violation != "" {
				t.Fatalf("seed %d: %v: %s", seed, h, violation)
			}
			events := h.possibleEvents(1 + int(seed%3))
			if len(events) == 0 {
				break
			}
			h = h.after(events[rng.IntN(len(events))])
		}
		if h.g.Verdict() != ReadFailed {
			outcomes[h.g.Confirmation()]++
		}
	}
	if slices.Min(outcomes[:]) < int(runs/500) {
		t.Fatalf("too little coverage: %v results by confirmation", outcomes)
	}
}

// randomGetPlan returns a plan with one set, with the two sets of a rebalance or of two datacenters, or with the
// set of only one datacenter.
func randomGetPlan(rng *rand.Rand) GetPlan {
	m := jointOwners{both: rng.IntN(6)}
	m.baseOnly, m.nextOnly = max(1-m.both, rng.IntN(6-m.both)), max(1-m.both, rng.IntN(6-m.both))
	sets := m.jointOwnerSets(1+rng.IntN(m.both+m.baseOnly), 1+rng.IntN(m.both+m.nextOnly))[:1+rng.IntN(2)]
	var fast, slow, replaced []int
	for _, owner := range rng.Perm(m.numOwners()) {
		switch rng.IntN(6) {
		case 0:
			replaced = append(replaced, owner)
		case 1:
			slow, replaced = append(slow, owner), append(replaced, owner)
		default:
			fast = append(fast, owner)
		}
	}
	ownerOf := slices.Concat(fast, slow, replaced[:rng.IntN(len(replaced)+1)])
	plan := GetPlan{NumCandidates: len(ownerOf), NumOwners: len(fast) + len(slow), Rule: OwnerRule(rng.IntN(3))}
	plan.SlowOwners = firstNReplicas(plan.NumOwners) &^ firstNReplicas(len(fast))
	for _, set := range sets {
		owners := set.Replicas
		set.Replicas = 0
		for replica, owner := range ownerOf {
			if owners.Has(owner) {
				set.Replicas = set.Replicas.With(replica)
			}
		}
		plan.OwnerSets = append(plan.OwnerSets, set)
	}
	return plan
}

type ownerExplorer struct {
	t      *testing.T
	bounds ownerBounds
	seen   map[ownerStateKey]bool
}

// ownerStateKey identifies an explored state.
type ownerStateKey struct {
	replicas     [6]uint16
	rule         OwnerRule
	verdict      GetVerdict
	confirmation Confirmation
	stopped      bool
}

// explore explores a plan under each rule, and returns the number of states.
func (e ownerExplorer) explore(plan GetPlan) int {
	if _, refused := plan.ShouldReject(); refused {
		return 0
	}
	e.seen = map[ownerStateKey]bool{}
	for _, plan.Rule = range []OwnerRule{OwnersRequired, OwnersPreferred, OwnersIgnored} {
		e.visit(startOwnerHistory(plan))
	}
	return len(e.seen)
}

func (e ownerExplorer) visit(h *ownerHistory) {
	key := e.keyOf(h)
	if e.seen[key] {
		return
	}
	e.seen[key] = true
	if violation := h.violation(); violation != "" {
		e.t.Fatalf("%v: %s", h, violation)
	}
	for _, ev := range h.possibleEvents(e.bounds.numDigests) {
		if ev.kind != "slow" || size(h.late&h.reading) < e.bounds.maxLate {
			e.visit(h.after(ev))
		}
	}
}

// keyOf omits what can no longer matter, such as the answer of a replica that has failed.
func (e ownerExplorer) keyOf(h *ownerHistory) ownerStateKey {
	g := &h.g
	k := ownerStateKey{rule: h.plan.Rule, verdict: g.verdict, confirmation: g.confirmation, stopped: h.stoppedWaiting}
	for i, p := range g.replicas {
		if p.failed {
			p = replicaRead{failed: true}
		}
		isOpen := p.readInFlight || p.answered && !p.hasFullState
		k.replicas[i] = uint16(p.digest[0])
		for _, flag := range [...]bool{
			i < g.plan.NumOwners, g.plan.SlowOwners.Has(i), p.readSent, p.readInFlight, p.slow, p.hasSubstitute && isOpen,
			p.readInFlight && p.lastReadKind == ReadFull, p.answered, p.hasFullState, p.failed, p.stillStreaming, p.awaitsHints,
		} {
			if k.replicas[i] <<= 1; flag {
				k.replicas[i] |= 1
			}
		}
	}
	if e.bounds.n > 2 {
		slices.Sort(k.replicas[:])
	}
	return k
}

// ownerEvent is an event of a get's read phase.
type ownerEvent struct {
	kind    string // "caught up", "awaits hints" and "streaming" are answers; or "slow", "fail", "stop", "require"
	replica int
	digest  int
}

// ownerHistory is a get, with what its caller knows from the messages and events.
type ownerHistory struct {
	g        Get
	previous *ownerHistory
	event    ownerEvent

	plan                         GetPlan
	asked, reading, late         ReplicaSet
	askedForState, sentState     ReplicaSet
	answered, failed             ReplicaSet
	streaming, awaitsHints       ReplicaSet
	holders                      [3]ReplicaSet // per digest, the replicas that have answered with it
	numReads                     int
	stoppedWaiting, sawAnyDelays bool
}

func startOwnerHistory(plan GetPlan) *ownerHistory {
	h := &ownerHistory{g: *NewGet(plan), plan: plan}
	h.send(h.g.Start())
	return h
}

func (h *ownerHistory) String() string {
	if h.previous == nil {
		return fmt.Sprintf("%+v", h.plan)
	}
	return fmt.Sprintf("%v\n  %+v -> %v, reading %b", h.previous, h.event, h.g.Verdict(), h.reading)
}

func (h *ownerHistory) send(actions []Action) {
	for _, a := range actions {
		h.asked, h.reading, h.numReads = h.asked.With(a.Replica), h.reading.With(a.Replica), h.numReads+1
		if a.Kind == ReadFull {
			h.askedForState = h.askedForState.With(a.Replica)
		}
	}
}

func (h *ownerHistory) possibleEvents(numDigests int) (events []ownerEvent) {
	switch verdict := h.g.Verdict(); {
	case verdict != ReadFailed && verdict != ReadPending && h.plan.Rule == OwnersPreferred && h.g.Confirmation() == Unconfirmed:
		return []ownerEvent{{kind: "require"}}
	case verdict != ReadPending:
		return nil
	case !h.stoppedWaiting && h.plan.Rule != OwnersIgnored:
		events = append(events, ownerEvent{kind: "stop"})
	}
	for replica := range h.plan.NumCandidates {
		if !h.reading.Has(replica) {
			continue
		}
		events = append(events, ownerEvent{kind: "fail", replica: replica})
		if !h.late.Has(replica) {
			events = append(events, ownerEvent{kind: "slow", replica: replica})
		}
		answers := []string{"caught up", "awaits hints", "streaming"}
		switch { // a replica gives the same answer twice
		case h.streaming.Has(replica):
			answers = answers[2:]
		case h.awaitsHints.Has(replica):
			answers = answers[1:2]
		case h.answered.Has(replica), replica >= h.plan.NumOwners:
			answers = answers[:1]
		}
		for d := range numDigests {
			if h.answered.Has(replica) && !h.holders[d].Has(replica) {
				continue
			}
			for _, kind := range answers {
				events = append(events, ownerEvent{kind, replica, d})
			}
			if h.holders[d] == 0 {
				break // one new digest stands for all
			}
		}
	}
	return events
}

func (h *ownerHistory) after(ev ownerEvent) *ownerHistory {
	next := *h
	next.g.replicas, next.previous, next.event = slices.Clone(h.g.replicas), h, ev
	next.apply(ev)
	return &next
}

func (h *ownerHistory) apply(ev ownerEvent) {
	replica := ReplicaSet(0).With(ev.replica)
	switch ev.kind {
	case "stop":
		h.stoppedWaiting = true
		h.g.StopWaiting()
	case "require":
		h.plan.Rule = OwnersRequired
		h.send(h.g.RequireOwners())
	case "slow":
		h.late, h.sawAnyDelays = h.late|replica, true
		h.send(h.g.MarkSlow(ev.replica))
	case "fail":
		h.reading, h.answered, h.failed = h.reading&^replica, h.answered&^replica, h.failed|replica
		h.send(h.g.MarkReadFailed(ev.replica))
	default:
		h.reading, h.late, h.answered = h.reading&^replica, h.late&^replica, h.answered|replica
		h.holders[ev.digest] |= replica
		h.sentState |= h.askedForState & replica
		if ev.kind == "streaming" {
			h.streaming |= replica
		} else if ev.kind == "awaits hints" {
			h.awaitsHints |= replica
		}
		h.g.MarkBehind(ev.replica, h.streaming.Has(ev.replica), h.awaitsHints.Has(ev.replica))
		h.send(h.g.RecordReply(ev.replica, h.askedForState.Has(ev.replica), digest(ev.digest)))
	}
}

func size(s ReplicaSet) int { return bits.OnesCount64(uint64(s)) }

// owners returns the owners of a set that are among the replicas.
func (h *ownerHistory) owners(set OwnerSet, replicas ReplicaSet) ReplicaSet {
	return replicas & set.Replicas & firstNReplicas(h.plan.NumOwners)
}

// vouch reports whether the replicas may confirm a result in a set. Half of the owners, rounded up, or R do so if
// they have all their data. An owner that is still streaming needs R owners, of which one is complete, or a majority.
func (h *ownerHistory) vouch(set OwnerSet, replicas ReplicaSet) bool {
	owners, complete := size(h.owners(set, replicas)), size(h.owners(set, replicas&^h.streaming))
	return 2*complete >= set.N || complete > 0 && owners >= set.QuorumSize || 2*owners > set.N
}

func (h *ownerHistory) vouchInEachSet(replicas ReplicaSet) bool {
	return !slices.ContainsFunc(h.plan.specOwnerSets(), func(s OwnerSet) bool { return !h.vouch(s, replicas) })
}

// known returns the replicas whose state the caller has.
func (h *ownerHistory) known() (known ReplicaSet) {
	for _, holders := range h.holders {
		if holders&h.sentState&h.answered != 0 {
			known |= holders & h.answered
		}
	}
	return known
}

// violation describes a promise that the get breaks, or returns "".
func (h *ownerHistory) violation() string {
	sets, verdict := h.plan.specOwnerSets(), h.g.Verdict()
	left := firstNReplicas(h.plan.NumCandidates) &^ h.failed
	mustFail := !hasQuorumInEachSet(sets, left) || h.plan.Rule == OwnersRequired && !h.vouchInEachSet(left)
	hasResult := verdict == ReadAgreed || verdict == ReadDigestMismatch
	blamesOwners := !hasResult && h.plan.Rule == OwnersRequired && hasQuorumInEachSet(sets, left) &&
		(mustFail || hasQuorumInEachSet(sets, h.answered) && !h.vouchInEachSet(h.answered))
	set, count, lacksOwners := h.g.LacksOwners()
	isHealthy := !h.sawAnyDelays && h.failed|h.streaming|h.awaitsHints == 0 && h.holders[1] == 0 && len(sets) == 1 &&
		size(h.owners(sets[0], left)) >= sets[0].QuorumSize
	switch {
	case mustFail != (verdict == ReadFailed):
		return fmt.Sprintf("%v, but must it fail: %v", verdict, mustFail)
	case lacksOwners != blamesOwners:
		return fmt.Sprintf("LacksOwners reports %v", lacksOwners)
	case lacksOwners && (h.vouch(sets[set], h.answered) || count.Received >= count.Required || count.Live < count.Received ||
		mustFail && count.Live >= count.Required):
		return fmt.Sprintf("LacksOwners blames set %d with %+v", set, count)
	case isHealthy && h.numReads != sets[0].QuorumSize:
		return fmt.Sprintf("%d reads from healthy owners", h.numReads)
	case h.asked&^h.members() != 0:
		return "a replica outside the sets is asked"
	case hasResult:
		return h.resultViolation()
	case verdict == ReadPending:
		return h.waitViolation()
	}
	return ""
}

func (h *ownerHistory) members() (members ReplicaSet) {
	for _, set := range h.plan.specOwnerSets() {
		members |= set.Replicas
	}
	return members
}

// worthWaitingFor returns the replicas that a get waits for if it prefers them but does not require them.
func (h *ownerHistory) worthWaitingFor() ReplicaSet {
	if h.stoppedWaiting {
		return h.known()
	}
	return h.answered | firstNReplicas(h.plan.NumCandidates)&^h.failed&^h.plan.SlowOwners
}

func (h *ownerHistory) hasCaughtUpOwner(set OwnerSet, replicas ReplicaSet) bool {
	return h.owners(set, replicas&^h.streaming&^h.awaitsHints) != 0
}

// prefersAnotherOwner reports whether the replicas are too few or all behind, and a further owner may help.
func (h *ownerHistory) prefersAnotherOwner(set OwnerSet, replicas ReplicaSet) bool {
	suffice := h.plan.Rule == OwnersIgnored || h.vouch(set, replicas) && h.hasCaughtUpOwner(set, replicas)
	return !suffice && h.owners(set, h.worthWaitingFor()&^replicas) != 0
}

// waitViolation checks that a pending get waits for something, and has a reason to.
func (h *ownerHistory) waitViolation() string {
	known, sets := h.known(), h.plan.specOwnerSets()
	awaitsOwner := func(set OwnerSet) bool {
		return h.plan.Rule == OwnersRequired && !h.vouch(set, known) || h.prefersAnotherOwner(set, known)
	}
	switch {
	case h.reading == 0:
		return "pending with no read in flight"
	case hasQuorumInEachSet(sets, known) && !slices.ContainsFunc(sets, awaitsOwner):
		return "pending, although the answers suffice"
	}
	for _, set := range sets {
		if h.reading&^h.late == 0 && hasQuorumInEachSet(sets, h.answered) && h.answered == known && awaitsOwner(set) &&
			h.owners(set, ^h.asked) != 0 {
			return "all reads are overdue, but an owner has not been asked"
		}
	}
	return ""
}

func (h *ownerHistory) resultViolation() string {
	var included ReplicaSet
	for replica := range h.plan.NumCandidates {
		if h.g.IsPartOfResult(replica) && h.known().Has(replica) {
			included = included.With(replica)
		}
	}
	confirmation, sets := h.g.Confirmation(), h.plan.specOwnerSets()
	switch {
	case !hasQuorumInEachSet(sets, included):
		return "the result has fewer than R replicas"
	case h.vouchInEachSet(included) != (confirmation != Unconfirmed):
		return fmt.Sprintf("the confirmation by %b is %v", included, confirmation)
	case h.plan.Rule == OwnersRequired && confirmation == Unconfirmed:
		return "the result is unconfirmed"
	}
	isBehind := false
	for _, set := range sets {
		owners, isCaughtUp := h.owners(set, included), h.hasCaughtUpOwner(set, included)
		majority := set.N/2 + 1
		isBehind = isBehind || !isCaughtUp && size(owners) < max(2, majority) && set.QuorumSize < max(2, majority)
		switch {
		case h.prefersAnotherOwner(set, included):
			return "the result does without an owner that it should have waited for"
		case confirmation == Unconfirmed:
		case size(owners) < min(set.QuorumSize, (set.N+1)/2):
			return "too few owners confirm the result"
		case set.QuorumSize >= majority && set.N-size(owners) >= majority:
			return "the result can miss a write that a majority has acknowledged"
		case set.N > 1 && size(owners) == 1 && owners&h.streaming != 0:
			return "an owner that is still streaming confirms the result alone"
		}
	}
	if confirmation != Unconfirmed && isBehind != (confirmation == ConfirmedBehind) {
		return fmt.Sprintf("the confirmation by %b is %v", included, confirmation)
	}
	return ""
}
