package quorum

import (
	"flag"
	"fmt"
	"slices"
	"testing"
)

var exhaustive = flag.Bool("exhaustive", false, "walk through larger state spaces (go test -timeout 30m ./coordinator/quorum -exhaustive); takes some minutes and half a GB")

// TestPutExhaustive explores every order of acknowledgments, failures and timeouts for every plan
// within bounds: every W, sloppy and strict, every set of down owners and every coordinator. It
// checks each step against putHistory, a model that knows only the sends and reported events.
// Histories that reach the same state are explored once.
//
// A rejection is an immediate Fail, a lost message is Slow and then Fail, and a late answer is Slow
// and then Ack. Each comes before or after the verdict. Answers that never arrive are covered
// because every intermediate state is checked.
//
// A preference list has at most as many fallbacks as owners. N = 1 to 3 use all of them, and N = 4
// and 5 use one. With -exhaustive, N = 4 uses three and N = 5 two. With -short, N = 3 uses two.
func TestPutExhaustive(t *testing.T) {
	bounds := []struct{ n, fallbacks int }{{1, 2}, {2, 3}, {3, 3}, {4, 1}, {5, 1}}
	switch {
	case *exhaustive:
		bounds = []struct{ n, fallbacks int }{{1, 3}, {2, 4}, {3, 3}, {4, 3}, {5, 2}}
	case testing.Short():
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
func putPlans(n, places, mask int) []PutPlan {
	up := make([]bool, places)
	for i := range up {
		up[i] = mask>>i&1 == 1
	}
	var plans []PutPlan
	for self := range places {
		if !up[self] {
			continue
		}
		for w := 1; w <= n+1; w++ {
			plans = append(plans, PutPlan{N: n, W: w, Up: up, Self: self}, PutPlan{N: n, W: w, Up: up, Self: self, Strict: true})
		}
	}
	return plans
}

// explorePut checks whether the plan is rejected and, if not, explores every event order. It skips
// redundant plans: all owners are equivalent as coordinators, so only the first live one is used,
// and a plan with a down fallback is equivalent to one without that fallback.
func explorePut(t *testing.T, plan PutPlan) int {
	t.Helper()
	checkSelf(t, plan)
	count, refused := plan.ShouldReject()
	if want, wantRefused := specRefusal(plan); count != want || refused != wantRefused {
		t.Fatalf("%+v: refusal %+v, %v, want %+v, %v", plan, count, refused, want, wantRefused)
	}
	owner := slices.Index(plan.Up, true)
	if refused || plan.Self < plan.N && plan.Self != owner || slices.Contains(plan.Up[plan.N:], false) {
		return 0
	}
	e := &putExplorer{t: t, plan: plan, seen: map[putKey]bool{}}
	put := NewPut(plan)
	first := putEvent{kind: start}
	if plan.OwnerSets != nil {
		checkJointStart(t, plan, put.Start())
	} else if got, want := put.Start(), (putHistory{plan: plan}).specSends(first); !slices.Equal(got, want) {
		t.Fatalf("%+v: start %v, want %v", plan, got, want)
	}
	e.visit(put, putHistory{plan: plan}.withEvent(first, put.Start()))
	return len(e.seen)
}

// checkSelf checks that the coordinator writes its local copy even if it is marked as down.
func checkSelf(t *testing.T, plan PutPlan) {
	t.Helper()
	cut := plan
	cut.Up = slices.Clone(plan.Up)
	cut.Up[plan.Self] = false
	if got, want := NewPut(cut).Start(), NewPut(plan).Start(); !slices.Equal(got, want) {
		t.Fatalf("%+v: start %v, want %v as when it is up", cut, got, want)
	}
}

// specRefusal models ShouldReject. It counts the live owners, plus fallbacks for the down ones.
func specRefusal(p PutPlan) (Count, bool) {
	if p.OwnerSets != nil {
		return specJointRefusal(p)
	}
	owners, fallbacks := 0, 0
	for i, up := range p.Up {
		if up && i < p.N {
			owners++
		} else if up && !p.Strict {
			fallbacks++
		}
	}
	down := min(p.N, len(p.Up)) - owners
	live := owners + min(down, fallbacks)
	idle := p.Self >= p.N && (p.Strict || down == 0)
	return Count{Required: p.W, Live: live}, live < p.W || idle
}

type putExplorer struct {
	t    *testing.T
	plan PutPlan
	seen map[putKey]bool // whether the put can still succeed from that state
}

// putKey identifies an explored state. It holds everything that determines the future behavior of
// the put and of the model. Whether a replica was slow or replaced matters only while its write is
// in flight.
type putKey struct {
	machine, spec [10]uint16
	spares        int
}

func keyOf(p *Put, h putHistory) putKey {
	k := putKey{spares: len(p.unusedFallbacks)}
	for i, c := range p.writes {
		k.machine[i] = uint16(c.status)<<8 | uint16(c.owner)<<1
		if c.replaced && c.status == writeInFlight {
			k.machine[i] |= 1
		}
	}
	const wasAcked, wasFailed, wasLate, wasReplaced = 1, 2, 4, 8
	for i := range h.events {
		ev := &h.events[i]
		switch ev.kind {
		case ack:
			k.spec[ev.place] |= wasAcked
		case fail:
			k.spec[ev.place] |= wasFailed
		case slow:
			k.spec[ev.place] |= wasLate
			if len(ev.sends) > 0 {
				k.spec[ev.place] |= wasReplaced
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
	}
	return k
}

// visit checks a state and all its successors, and reports whether the put can still succeed.
func (e *putExplorer) visit(p *Put, h putHistory) bool {
	key := keyOf(p, h)
	if winnable, ok := e.seen[key]; ok {
		return winnable
	}
	e.check(p, h)
	winnable := p.Verdict() == PutSucceeded
	for place := range e.plan.Up {
		for _, kind := range []eventKind{ack, fail, slow} {
			ev := putEvent{kind: kind, place: place}
			if kind == slow && h.has(slow, place) {
				continue // a repeated slow event has no effect, as e.check verifies
			}
			if h.awaits(place) {
				winnable = e.step(p, h, ev) || winnable
			}
		}
	}
	if lost := p.Verdict() == PutFailed; lost == winnable {
		e.t.Fatalf("%v: verdict %v, but can it still succeed: %v", h, p.Verdict(), winnable)
	}
	e.seen[key] = winnable
	return winnable
}

func (e *putExplorer) step(p *Put, h putHistory, ev putEvent) bool {
	next := &Put{sets: p.sets, numOwners: p.numOwners, writes: slices.Clone(p.writes),
		unusedFallbacks: p.unusedFallbacks}
	sends := apply(next, ev)
	if want := h.specSends(ev); !slices.Equal(sends, want) {
		e.t.Fatalf("%v: %v %d sends %v, want %v", h, ev.kind, ev.place, sends, want)
	}
	for _, s := range sends {
		if h.sentTo(s.Replica) || e.plan.Strict || s.Replica < e.plan.N || s.Owner >= e.plan.N {
			e.t.Fatalf("%v: %v %d: %+v is not a valid fallback", h, ev.kind, ev.place, s)
		}
	}
	if before := p.Verdict(); before != PutPending && next.Verdict() != before {
		e.t.Fatalf("%v: %v %d turned %v into %v", h, ev.kind, ev.place, before, next.Verdict())
	}
	return e.visit(next, h.withEvent(ev, sends))
}

func apply(p *Put, ev putEvent) []Send {
	switch ev.kind {
	case ack:
		return p.Ack(ev.place)
	case fail:
		return p.MarkFailed(ev.place)
	default:
		return p.MarkSlow(ev.place)
	}
}

// check compares the put's observable state with the model.
func (e *putExplorer) check(p *Put, h putHistory) {
	count, verdict, owed := h.spec()
	if p.WorstSetProgress() != count || p.Verdict() != verdict || !slices.Equal(p.HintTargets(), owed) {
		e.t.Fatalf("%v: %+v %v hints %v, want %+v %v hints %v", h, p.WorstSetProgress(), p.Verdict(),
			p.HintTargets(), count, verdict, owed)
	}
	before := keyOf(p, h)
	for place := -1; place <= len(e.plan.Up); place++ {
		for _, kind := range []eventKind{ack, fail, slow} {
			if h.awaits(place) && (kind != slow || !h.has(slow, place)) {
				continue
			}
			if sends := apply(p, putEvent{kind: kind, place: place}); kind != slow && sends != nil {
				e.t.Fatalf("%v: idle %v %d sends %v", h, kind, place, sends)
			}
		}
	}
	if keyOf(p, h) != before {
		e.t.Fatalf("%v: an event for a replica with no write in flight changed the state", h)
	}
}

// putHistory is the reference model of a put. It recomputes everything from the events.
type putHistory struct {
	plan   PutPlan
	events []putEvent
	sends  []Send // accumulated over all events
}

type putEvent struct {
	kind  eventKind
	place int
	sends []Send
}

type eventKind byte

const (
	start eventKind = 's'
	ack   eventKind = 'a'
	fail  eventKind = 'f'
	slow  eventKind = 'l'
)

func (k eventKind) String() string { return string(rune(k)) }

func (h putHistory) String() string { return fmt.Sprintf("%+v %v", h.plan, h.events) }

func (h putHistory) withEvent(ev putEvent, sends []Send) putHistory {
	ev.sends = sends
	return putHistory{h.plan, append(slices.Clip(h.events), ev), append(slices.Clip(h.sends), sends...)}
}

func (h putHistory) has(kind eventKind, place int) bool {
	for i := range h.events {
		if ev := &h.events[i]; ev.place == place && ev.kind == kind {
			return true
		}
	}
	return false
}

func (h putHistory) sentTo(place int) bool {
	return slices.ContainsFunc(h.sends, func(s Send) bool { return s.Replica == place })
}

func (h putHistory) awaits(place int) bool {
	return h.sentTo(place) && !h.has(ack, place) && !h.has(fail, place)
}

func (h putHistory) spec() (count Count, verdict Verdict, owed []int) {
	if h.plan.OwnerSets != nil {
		return h.specJoint()
	}
	count, owed = h.specOf(h.plan.W, firstNReplicas(h.plan.N))
	if count.Received >= count.Required {
		verdict = PutSucceeded
	} else if count.Live < count.Required {
		verdict = PutFailed
	}
	return count, verdict, owed
}

// specOf returns the expected progress of one owner set, and its owners that need a hint.
func (h putHistory) specOf(required int, owners ReplicaSet) (count Count, owed []int) {
	count.Required = required
	for owner := range min(h.plan.N, len(h.plan.Up)) {
		if !owners.Has(owner) {
			continue
		}
		own, standIn, waiting := false, false, false
		for _, s := range h.sends {
			if s.Owner != owner {
				continue
			}
			acked := h.has(ack, s.Replica)
			own = own || acked && s.Replica == owner
			standIn = standIn || acked && s.Replica != owner
			waiting = waiting || !acked && !h.has(fail, s.Replica)
		}
		if own || standIn {
			count.Received++
		} else {
			owed = append(owed, owner)
		}
		if standIn && !own {
			count.Fallbacks++
		}
		if own || standIn || waiting {
			count.Live++
		}
	}
	return count, owed
}

// specSends returns the sends that ev must trigger after this history.
func (h putHistory) specSends(ev putEvent) []Send {
	var sends []Send
	if ev.kind == start {
		for owner := range min(h.plan.N, len(h.plan.Up)) {
			if h.plan.Up[owner] {
				sends = append(sends, Send{owner, owner})
			}
		}
		free := h.availableFallbacks()
		for owner := range min(h.plan.N, len(h.plan.Up)) {
			if !h.plan.Up[owner] && len(free) > 0 {
				sends = append(sends, Send{free[0], owner})
				free = free[1:]
			}
		}
		return sends
	}
	if ev.kind == ack {
		return nil
	}
	_, verdict, owed := h.spec()
	i := slices.IndexFunc(h.sends, func(s Send) bool { return s.Replica == ev.place })
	owner := h.sends[i].Owner
	again := slices.ContainsFunc(h.events, func(was putEvent) bool {
		return was.place == ev.place && was.kind != start && len(was.sends) > 0
	})
	if again || !slices.Contains(owed, owner) || ev.kind == slow && verdict == PutSucceeded {
		return nil
	}
	if free := h.availableFallbacks(); len(free) > 0 {
		return []Send{{free[0], owner}}
	}
	return nil
}

// availableFallbacks returns the available fallbacks in order of preference.
func (h putHistory) availableFallbacks() []int {
	var free []int
	for place := h.plan.N; place < len(h.plan.Up); place++ {
		if h.plan.Up[place] && !h.plan.Strict && !h.sentTo(place) {
			free = append(free, place)
		}
	}
	if i := slices.Index(free, h.plan.Self); i > 0 {
		free = slices.Insert(slices.Delete(free, i, i+1), 0, h.plan.Self)
	}
	return free
}
