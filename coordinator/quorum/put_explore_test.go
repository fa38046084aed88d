package quorum

import (
	"flag"
	"fmt"
	"math/bits"
	"slices"
	"testing"

	"github.com/starling-db/starling/test/long"
)

var exhaustive = flag.Bool("exhaustive", false, "walk through larger state spaces (go test -timeout 30m ./coordinator/quorum -exhaustive); takes some minutes and half a GB")

// TestPutExhaustive explores every order of acknowledgments, failures and timeouts for every plan
// within bounds: every W, sloppy and strict, every set of down owners and every coordinator. It
// checks each step against putModel, a model that knows only the sends and reported events.
// Histories that reach the same state are explored once.
//
// A rejection is an immediate Fail, a lost message is Slow and then Fail, and a late answer is Slow
// and then Ack. Each comes before or after the verdict. Answers that never arrive are covered
// because every intermediate state is checked.
//
// A preference list has at most as many fallbacks as owners. N = 1 to 3 use all of them, and N = 4
// and 5 use one. With -exhaustive, N = 4 uses three and N = 5 two. In a quick run, N = 3 uses two,
// and with N = 5 at most one write is overdue before the put succeeds.
func TestPutExhaustive(t *testing.T) {
	bounds := []struct{ n, fallbacks int }{{1, 2}, {2, 3}, {3, 3}, {4, 1}, {5, 1}}
	switch {
	case *exhaustive:
		bounds = []struct{ n, fallbacks int }{{1, 3}, {2, 4}, {3, 3}, {4, 3}, {5, 2}}
	case !long.Enabled():
		bounds = []struct{ n, fallbacks int }{{1, 2}, {2, 3}, {3, 2}, {4, 1}, {5, 1}}
	}
	for _, b := range bounds {
		t.Run(fmt.Sprintf("N=%d", b.n), func(t *testing.T) {
			t.Parallel()
			plans, states := 0, 0
			for fallbacks := range b.fallbacks + 1 {
				for mask := range 1 << (b.n + fallbacks) {
					for _, plan := range putPlans(b.n, b.n+fallbacks, mask) {
						states += explorePut(t, plan)
						plans++
					}
				}
			}
			t.Logf("%d plans, %d states", plans, states)
		})
	}
}

// putPlans returns all plans in which exactly the replicas in mask are up.
func putPlans(n, numReplicas, mask int) []PutPlan {
	up := make([]bool, numReplicas)
	for i := range up {
		up[i] = mask>>i&1 == 1
	}
	var plans []PutPlan
	for self := range numReplicas {
		if !up[self] {
			continue
		}
		for w := 1; w <= n+1; w++ {
			plans = append(plans, PutPlan{N: n, W: w, ReplicaUp: up, SelfIndex: self},
				PutPlan{N: n, W: w, ReplicaUp: up, SelfIndex: self, Strict: true})
		}
	}
	return plans
}

// explorePut checks whether the plan is rejected and, if not, explores every event order. It skips
// redundant plans: all owners are equivalent as coordinators, so only the first live one is used,
// and a plan with a down fallback is equivalent to one without that fallback.
func explorePut(t *testing.T, plan PutPlan) int {
	t.Helper()
	checkWritesLocalCopy(t, plan)
	count, refused := plan.ShouldReject()
	if want, wantRefused := specShouldReject(plan); count != want || refused != wantRefused {
		t.Fatalf("%+v: refusal %+v, %v, want %+v, %v", plan, count, refused, want, wantRefused)
	}
	owner := slices.Index(plan.ReplicaUp, true)
	if refused || plan.SelfIndex < plan.N && plan.SelfIndex != owner ||
		slices.Contains(plan.ReplicaUp[plan.N:], false) {
		return 0
	}
	e := &putExplorer{t: t, plan: plan, canSucceed: map[putStateKey]bool{}}
	e.limitsOverdue = plan.N > 4 && !long.Enabled()
	put := NewPut(plan)
	first := putEvent{kind: eventStart}
	if plan.OwnerSets != nil {
		checkJointStart(t, plan, put.Start())
	} else if got, want := put.Start(), (putModel{plan: plan}).specSends(first); !slices.Equal(got, want) {
		t.Fatalf("%+v: start %v, want %v", plan, got, want)
	}
	e.visit(put, putModel{plan: plan}.withEvent(first, put.Start()))
	return len(e.canSucceed)
}

// checkWritesLocalCopy checks that the coordinator writes its local copy even if it is marked as down.
func checkWritesLocalCopy(t *testing.T, plan PutPlan) {
	t.Helper()
	selfDown := plan
	selfDown.ReplicaUp = slices.Clone(plan.ReplicaUp)
	selfDown.ReplicaUp[plan.SelfIndex] = false
	if got, want := NewPut(selfDown).Start(), NewPut(plan).Start(); !slices.Equal(got, want) {
		t.Fatalf("%+v: start %v, want %v as when it is up", selfDown, got, want)
	}
}

// specShouldReject models ShouldReject. It counts the live owners, plus fallbacks for the down ones.
func specShouldReject(p PutPlan) (Count, bool) {
	if p.OwnerSets != nil {
		return specJointShouldReject(p)
	}
	owners, fallbacks := 0, 0
	for i, up := range p.ReplicaUp {
		if up && i < p.N {
			owners++
		} else if up && !p.Strict {
			fallbacks++
		}
	}
	down := min(p.N, len(p.ReplicaUp)) - owners
	live := owners + min(down, fallbacks)
	idle := p.SelfIndex >= p.N && (p.Strict || down == 0)
	return Count{Required: p.W, Live: live}, live < p.W || idle
}

type putExplorer struct {
	t          *testing.T
	plan       PutPlan
	canSucceed map[putStateKey]bool // whether the put can still succeed from that state

	limitsOverdue bool // no write becomes overdue once one has
}

// putStateKey identifies an explored state. It holds everything that determines the future behavior of
// the put and of the model. Whether a replica was slow or replaced matters only while its write is
// in flight, except that an owner that was overdue stays so when it acknowledges.
type putStateKey struct {
	impl, spec      [10]uint16
	unusedFallbacks int
}

func keyOfPut(p *Put, h putModel) putStateKey {
	k := putStateKey{unusedFallbacks: len(p.unusedFallbacks)}
	for i, c := range p.writes {
		k.impl[i] = uint16(c.status)<<8 | uint16(c.owner)<<1
		if c.fallbackRequested && c.status == writeInFlight {
			k.impl[i] |= 1
		}
		if c.wasSlow && i < p.numOwners && c.status != writeFailed {
			k.impl[i] |= 1 << 15
		}
	}
	const wasAcked, wasFailed, wasLate, wasReplaced, wasOverdueOwner = 1, 2, 4, 8, 1 << 15
	for i := range h.events {
		ev := &h.events[i]
		switch ev.kind {
		case eventAck:
			k.spec[ev.replica] |= wasAcked
		case eventFail:
			k.spec[ev.replica] |= wasFailed
		case eventSlow:
			k.spec[ev.replica] |= wasLate
			if len(ev.sends) > 0 {
				k.spec[ev.replica] |= wasReplaced
			}
			if ev.replica < h.plan.N && h.overdue.Has(ev.replica) {
				k.spec[ev.replica] |= wasOverdueOwner
			}
		}
	}
	for _, s := range h.sends {
		k.spec[s.Replica] |= uint16(s.Owner+1) << 4
	}
	for i, facts := range k.spec {
		if facts&(wasAcked|wasFailed) != 0 {
			k.spec[i] &^= wasLate | wasReplaced
		}
		if facts&wasFailed != 0 {
			k.spec[i] &^= wasOverdueOwner
		}
	}
	return k
}

// visit checks a state and all its successors, and reports whether the put can still succeed.
func (e *putExplorer) visit(p *Put, h putModel) bool {
	key := keyOfPut(p, h)
	if canSucceed, ok := e.canSucceed[key]; ok {
		return canSucceed
	}
	e.check(p, h)
	canSucceed := p.Verdict() == PutSucceeded
	for replica := range e.plan.ReplicaUp {
		for _, kind := range []eventKind{eventAck, eventFail, eventSlow} {
			ev := putEvent{kind: kind, replica: replica}
			if kind == eventSlow && h.hasEvent(eventSlow, replica) {
				continue // a repeated slow event has no effect, as e.check verifies
			}
			if h.isInFlight(replica) && (kind != eventSlow || !e.limitsOverdue || h.overdue == 0) {
				canSucceed = e.step(p, h, ev) || canSucceed
			}
		}
	}
	if lost := p.Verdict() == PutFailed; lost == canSucceed {
		e.t.Fatalf("%v: verdict %v, but can it still succeed: %v", h, p.Verdict(), canSucceed)
	}
	e.canSucceed[key] = canSucceed
	return canSucceed
}

func (e *putExplorer) step(p *Put, h putModel, ev putEvent) bool {
	next := &Put{sets: p.sets, numOwners: p.numOwners, writes: slices.Clone(p.writes),
		unusedFallbacks: p.unusedFallbacks}
	sends := applyPutEvent(next, ev)
	if want := h.specSends(ev); !slices.Equal(sends, want) {
		e.t.Fatalf("%v: %v %d sends %v, want %v", h, ev.kind, ev.replica, sends, want)
	}
	for _, s := range sends {
		if h.sentTo(s.Replica) || e.plan.Strict || s.Replica < e.plan.N || s.Owner >= e.plan.N {
			e.t.Fatalf("%v: %v %d: %+v is not a valid fallback", h, ev.kind, ev.replica, s)
		}
	}
	if before := p.Verdict(); before != PutPending && next.Verdict() != before {
		e.t.Fatalf("%v: %v %d turned %v into %v", h, ev.kind, ev.replica, before, next.Verdict())
	}
	return e.visit(next, h.withEvent(ev, sends))
}

func applyPutEvent(p *Put, ev putEvent) []Send {
	switch ev.kind {
	case eventAck:
		return p.Ack(ev.replica)
	case eventFail:
		return p.MarkFailed(ev.replica)
	default:
		return p.MarkSlow(ev.replica)
	}
}

// check compares the put's observable state with the model.
func (e *putExplorer) check(p *Put, h putModel) {
	count, verdict, hintTargets := h.specOutcome()
	if p.WorstSetProgress() != count || p.Verdict() != verdict || !slices.Equal(p.HintTargets(), hintTargets) {
		e.t.Fatalf("%v: %+v %v hints %v, want %+v %v hints %v", h, p.WorstSetProgress(), p.Verdict(),
			p.HintTargets(), count, verdict, hintTargets)
	}
	if verdict != PutSucceeded && h.isOwedSuccess() {
		e.t.Fatalf("%v: %v, although W copies are stored and no owner is worth waiting for", h, verdict)
	}
	before := keyOfPut(p, h)
	for replica := -1; replica <= len(e.plan.ReplicaUp); replica++ {
		for _, kind := range []eventKind{eventAck, eventFail, eventSlow} {
			if h.isInFlight(replica) && (kind != eventSlow || !h.hasEvent(eventSlow, replica)) {
				continue
			}
			if sends := applyPutEvent(p, putEvent{kind: kind, replica: replica}); kind != eventSlow && sends != nil {
				e.t.Fatalf("%v: idle %v %d sends %v", h, kind, replica, sends)
			}
		}
	}
	if keyOfPut(p, h) != before {
		e.t.Fatalf("%v: an event for a replica with no write in flight changed the state", h)
	}
}

// putModel is the reference model of a put. It recomputes everything from the events.
type putModel struct {
	plan    PutPlan
	events  []putEvent
	sends   []Send     // accumulated over all events
	overdue ReplicaSet // the replicas that were slow before the put succeeded
}

type putEvent struct {
	kind    eventKind
	replica int
	sends   []Send
}

type eventKind byte

const (
	eventStart eventKind = 's'
	eventAck   eventKind = 'a'
	eventFail  eventKind = 'f'
	eventSlow  eventKind = 'l'
)

func (k eventKind) String() string { return string(rune(k)) }

func (h putModel) String() string { return fmt.Sprintf("%+v %v", h.plan, h.events) }

func (h putModel) withEvent(ev putEvent, sends []Send) putModel {
	ev.sends = sends
	if ev.kind == eventSlow {
		if _, verdict, _ := h.specOutcome(); verdict != PutSucceeded {
			h.overdue = h.overdue.With(ev.replica)
		}
	}
	return putModel{h.plan, append(slices.Clip(h.events), ev), append(slices.Clip(h.sends), sends...), h.overdue}
}

func (h putModel) hasEvent(kind eventKind, replica int) bool {
	for i := range h.events {
		if ev := &h.events[i]; ev.replica == replica && ev.kind == kind {
			return true
		}
	}
	return false
}

func (h putModel) sentTo(replica int) bool {
	return slices.ContainsFunc(h.sends, func(s Send) bool { return s.Replica == replica })
}

func (h putModel) isInFlight(replica int) bool {
	return h.sentTo(replica) && !h.hasEvent(eventAck, replica) && !h.hasEvent(eventFail, replica)
}

func (h putModel) specOutcome() (count Count, verdict PutVerdict, hintTargets []int) {
	if h.plan.OwnerSets != nil {
		return h.specJoint()
	}
	count, hintTargets = h.specSetProgress(h.plan.W, firstNReplicas(h.plan.N))
	if count.Received >= count.Required {
		verdict = PutSucceeded
	} else if count.Live < count.Required {
		verdict = PutFailed
	}
	return count, verdict, hintTargets
}

// isOwedSuccess reports whether W owners of each set, or their fallbacks, have acknowledged, and all other
// writes to owners have failed or are overdue. The wait for the owners must not cost such a put its success.
func (h putModel) isOwedSuccess() bool {
	var stored ReplicaSet
	for _, s := range h.sends {
		if s.Replica == s.Owner && h.isInFlight(s.Replica) && !h.hasEvent(eventSlow, s.Replica) {
			return false
		}
		if h.hasEvent(eventAck, s.Replica) {
			stored = stored.With(s.Owner)
		}
	}
	if h.plan.OwnerSets != nil {
		return hasQuorumInEachSet(h.plan.OwnerSets, stored)
	}
	return bits.OnesCount64(uint64(stored)) >= h.plan.W
}

// specSetProgress returns the expected progress of one owner set, and its owners that need a hint. Fallbacks count
// only if fewer than W of the owners are up, and have neither failed nor been overdue.
func (h putModel) specSetProgress(required int, owners ReplicaSet) (count Count, hintTargets []int) {
	count.Required = required
	healthy := 0
	for owner := range min(h.plan.N, len(h.plan.ReplicaUp)) {
		if owners.Has(owner) && h.plan.ReplicaUp[owner] && !h.overdue.Has(owner) && !h.hasEvent(eventFail, owner) {
			healthy++
		}
	}
	for owner := range min(h.plan.N, len(h.plan.ReplicaUp)) {
		if !owners.Has(owner) {
			continue
		}
		ownerAcked, fallbackAcked, waiting := false, false, false
		for _, s := range h.sends {
			if s.Owner != owner {
				continue
			}
			acked := h.hasEvent(eventAck, s.Replica)
			ownerAcked = ownerAcked || acked && s.Replica == owner
			fallbackAcked = fallbackAcked || acked && s.Replica != owner
			waiting = waiting || !acked && !h.hasEvent(eventFail, s.Replica)
		}
		switch {
		case ownerAcked:
			count.Received++
		case !fallbackAcked:
			hintTargets = append(hintTargets, owner)
		case healthy < required:
			count.Received++
			count.Fallbacks++
		}
		if ownerAcked || fallbackAcked || waiting {
			count.Live++
		}
	}
	return count, hintTargets
}

// specSends returns the sends that ev must trigger after this history.
func (h putModel) specSends(ev putEvent) []Send {
	var sends []Send
	if ev.kind == eventStart {
		for owner := range min(h.plan.N, len(h.plan.ReplicaUp)) {
			if h.plan.ReplicaUp[owner] {
				sends = append(sends, Send{owner, owner})
			}
		}
		free := h.availableFallbacks()
		for owner := range min(h.plan.N, len(h.plan.ReplicaUp)) {
			if !h.plan.ReplicaUp[owner] && len(free) > 0 {
				sends = append(sends, Send{free[0], owner})
				free = free[1:]
			}
		}
		return sends
	}
	if ev.kind == eventAck {
		return nil
	}
	_, verdict, hintTargets := h.specOutcome()
	i := slices.IndexFunc(h.sends, func(s Send) bool { return s.Replica == ev.replica })
	owner := h.sends[i].Owner
	again := slices.ContainsFunc(h.events, func(was putEvent) bool {
		return was.replica == ev.replica && was.kind != eventStart && len(was.sends) > 0
	})
	if again || !slices.Contains(hintTargets, owner) || ev.kind == eventSlow && verdict == PutSucceeded {
		return nil
	}
	if free := h.availableFallbacks(); len(free) > 0 {
		return []Send{{free[0], owner}}
	}
	return nil
}

// availableFallbacks returns the available fallbacks in order of preference.
func (h putModel) availableFallbacks() []int {
	var free []int
	for replica := h.plan.N; replica < len(h.plan.ReplicaUp); replica++ {
		if h.plan.ReplicaUp[replica] && !h.plan.Strict && !h.sentTo(replica) {
			free = append(free, replica)
		}
	}
	if i := slices.Index(free, h.plan.SelfIndex); i > 0 {
		free = slices.Insert(slices.Delete(free, i, i+1), 0, h.plan.SelfIndex)
	}
	return free
}
