package causal

import (
	"flag"
	"fmt"
	"iter"
	"math/bits"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// This model runs the rules of docs/internals/retries.md on the real states and merges. Requests use strict
// majorities, and interleave at every message. Copies also wait on fallbacks, owners are replaced, values
// expire, and tombstones are purged.

var retryModelRuns = flag.Int("retry-runs", 1000, "random runs of the model of retries")

// removedRule names a rule that the model ignores, to show that it can fail.
type removedRule string

const (
	withoutMarks      removedRule = "marks"
	withoutMarkQuorum removedRule = "marks on a quorum"
	withoutRefusal    removedRule = "refusal of forgotten IDs"
)

// writeBits has one bit for each write of a run. The last byte of a request ID is the write's number.
type writeBits uint32

const numModelWrites = 7

func writesIn(s State) (set writeBits) {
	for _, v := range s.Versions {
		set |= 1 << v.RequestID[15]
	}
	return set
}

type modelOwner struct {
	actor Actor
	state State
	// received stands for the request log, which is complete for IDs after logStart.
	received writeBits
	logStart int64
}

type retryModel struct {
	rng     *rand.Rand
	policy  Policy
	removed removedRule
	now     int64
	epoch   int // a request ends when the owners change
	away    int // an owner that requests rarely reach
	owners  []modelOwner
	stray   []State // copies on fallbacks, on former owners and in the network
	running []func() (struct{}, bool)
	stops   []func()

	numWrites, numActors int
	lastPut              State // the state behind the context that a put has returned
	// saw holds the writes that a client had seen, and mayReplace also those that a coordinator added.
	saw, mayReplace  [numModelWrites]writeBits
	acked, mayExpire writeBits
	purged           writeBits // tombstones and expired values, which some owners may still have
}

// start runs a request. It calls wait before each message, and must end if that returns false.
func (m *retryModel) start(request func(wait func() bool)) {
	epoch := m.epoch
	next, stop := iter.Pull(func(yield func(struct{}) bool) {
		request(func() bool { return yield(struct{}{}) && epoch == m.epoch })
	})
	m.running, m.stops = append(m.running, next), append(m.stops, stop)
}

// quorum returns a random majority that begins with the given owner.
func (m *retryModel) quorum(first int) []int {
	avoids := m.rng.IntN(8) > 0
	others := slices.DeleteFunc(m.rng.Perm(len(m.owners)), func(o int) bool { return o == first || avoids && o == m.away })
	return append([]int{first}, others[:len(m.owners)/2]...)
}

func (m *retryModel) receive(owner int, s State) (missingMarks []RequestID) {
	o := &m.owners[owner]
	o.state, o.received = Merge(m.policy, o.state, s).WithWatermarksFrom(o.state), o.received|writesIn(s)
	return o.state.MarksMissingFrom(s)
}

// replicate stores s on a majority, and returns the marks that it lacks.
func (m *retryModel) replicate(wait func() bool, from int, s State) (missing []RequestID, ok bool) {
	for _, owner := range m.quorum(from) {
		if !wait() || from == m.away && m.rng.IntN(8) > 0 {
			return nil, false
		}
		missing = append(missing, m.receive(owner, s)...)
	}
	return missing, true
}

func (m *retryModel) read(wait func() bool) (merged State, ok bool) {
	owners, digests := m.quorum((m.away+1+m.rng.IntN(len(m.owners)-1))%len(m.owners)), map[Digest]bool{}
	for _, owner := range owners {
		if !wait() {
			return merged, false
		}
		if s := m.owners[owner].state; !digests[s.Digest()] {
			merged, digests[s.Digest()] = Merge(m.policy, merged, s), true
		}
	}
	if len(digests) == 1 {
		return merged, true
	}
	missing, ok := m.replicate(wait, owners[0], merged)
	return merged, ok && missing == nil
}

// crowdedContext returns the context of s as if many more writes had just been replaced.
func (m *retryModel) crowdedContext(s State) Past {
	if len(s.Versions) > 0 {
		crowd := make([]RequestID, maxHistoryEntries)
		for i := range crowd {
			crowd[i] = RequestID{6: 0x7f, 14: byte(i)}.WithMillis(m.now)
		}
		s.Versions = slices.Clone(s.Versions)
		s.Versions[0].Past = s.Versions[0].Past.Join(Past{requestIDs: crowd})
	}
	return s.BoundedContext()
}

func (m *retryModel) write(wait func() bool) {
	var seen State
	switch ok := false; m.rng.IntN(5) {
	case 0:
	case 1, 2:
		seen = m.lastPut
	default:
		if seen, ok = m.read(wait); !ok {
			return
		}
	}
	n := m.numWrites
	if n == numModelWrites {
		return
	}
	m.numWrites++
	w := Write{Context: m.crowdedContext(seen), Tombstone: m.rng.IntN(4) == 0}
	m.now++
	w.RequestID = RequestID{6: 0x70, 15: byte(n)}.WithMillis(m.now)
	if m.rng.IntN(8) == 0 {
		w.TTL = 30 * time.Millisecond
	}
	m.saw[n] = closure(writesIn(seen), &m.saw)
	m.mayReplace[n] = m.saw[n]
	for range 1 + m.rng.IntN(3) {
		attempt := w
		m.start(func(wait func() bool) { m.attempt(wait, attempt) })
		w.Attempt = DeclaredRetry
	}
}

func closure(set writeBits, edges *[numModelWrites]writeBits) writeBits {
	for before := writeBits(0); set != before; {
		before = set
		for n := range edges {
			if set>>n&1 == 1 {
				set |= edges[n]
			}
		}
	}
	return set
}

func (m *retryModel) lookUp(wait func() bool, at int, id RequestID) (merged State, answer Lookup) {
	answer = LookupUnseen
	for _, owner := range m.quorum(at) {
		if !wait() {
			return merged, LookupNone
		}
		o := &m.owners[owner]
		switch _, known := o.state.FindRequest(id); {
		case known || o.received>>id[15]&1 == 1:
			answer = LookupApplied
		case m.policy.MayHaveForgotten(o.state, id) && id.Millis() <= o.logStart && m.removed != withoutRefusal:
			return merged, LookupInconclusive
		case m.removed != withoutMarks && (m.removed != withoutMarkQuorum || owner == at):
			o.state = o.state.WithMarks(id)
		}
		merged = Merge(m.policy, merged, o.state)
	}
	return merged, answer
}

func (m *retryModel) attempt(wait func() bool, w Write) {
	at, n, answer := m.rng.IntN(len(m.owners)), w.RequestID[15], LookupUnseen
	var base State
	if w.Attempt != FirstAttempt {
		if base, answer = m.lookUp(wait, at, w.RequestID); answer != LookupUnseen && answer != LookupApplied {
			return
		}
	}
	if !wait() {
		return
	}
	m.receive(at, base)
	o := &m.owners[at]
	if _, known := o.state.FindRequest(w.RequestID); !known && answer == LookupUnseen {
		before := writesIn(o.state)
		o.state, _ = Mint(m.policy, o.state, o.actor, NewHLC(m.now, 1), w)
		o.received |= 1 << n
		if m.policy == AddWins && w.Context.IsZero() {
			m.mayReplace[n] |= before &^ writesIn(o.state)
		}
		if w.TTL > 0 {
			m.mayExpire |= 1 << n
		}
	}
	sent := o.state
	m.stray = append(m.stray, sent.WithoutWatermarks())
	missing, ok := m.replicate(wait, at, sent)
	if ok && missing != nil {
		_, ok = m.replicate(wait, at, sent.WithMarks(missing...))
	}
	if ok {
		if m.acked |= 1 << n; writesIn(sent) == 1<<n {
			m.lastPut = sent
		}
	}
}

func (m *retryModel) newOwner(s State) modelOwner {
	m.numActors++
	return modelOwner{actor: Actor(m.numActors), state: s, logStart: m.now}
}

func (m *retryModel) mergeOf(owners ...int) (s State) {
	for _, owner := range owners {
		s = Merge(m.policy, s, m.owners[owner].state)
	}
	return s
}

// purge ends all retry windows, runs the watermark rounds, and lets some owners purge.
func (m *retryModel) purge() {
	m.epoch++
	m.now += 2 * RetryWindow.Milliseconds()
	all := m.mergeOf(m.rng.Perm(len(m.owners))...)
	all.Floor, all.PurgeLevel = NewHLC(m.now, 0), NewHLC(m.now, 0)
	purged, _ := Purge(all, all.PurgeLevel, PurgeBefore(all.PurgeLevel, 0))
	m.purged |= writesIn(all) &^ writesIn(purged)
	for i := range m.owners {
		m.owners[i].state = []State{all, purged}[m.rng.IntN(2)]
	}
}

func (m *retryModel) step() {
	m.now++
	owner := m.rng.IntN(len(m.owners))
	switch dice := m.rng.IntN(400); {
	case dice == 0:
		m.purge()
	case dice == 1: // a new owner streams from a majority
		m.epoch++
		m.stray = append(m.stray, m.owners[owner].state)
		m.owners[owner] = m.newOwner(m.mergeOf(m.quorum(m.rng.IntN(len(m.owners)))...))
	case dice < 16: // a restart
		m.owners[owner] = m.newOwner(m.owners[owner].state)
	case dice < 28:
		m.away = owner
	case dice < 32 && len(m.stray) > 0:
		m.receive(owner, m.stray[m.rng.IntN(len(m.stray))])
	case dice < 52 || len(m.running) == 0:
		m.start(m.write)
	default:
		i := len(m.running) - 1 // favoring the newest request delays the others for long
		if m.rng.IntN(4) == 0 {
			i = m.rng.IntN(len(m.running))
		}
		if _, more := m.running[i](); !more {
			m.running = slices.Delete(m.running, i, i+1)
		}
	}
}

// check examines the result of a strict read of a random majority.
func (m *retryModel) check() error {
	state := m.mergeOf(m.rng.Perm(len(m.owners))[:len(m.owners)/2+1]...)
	live := writesIn(state) &^ m.purged
	for n, saw := range m.saw {
		if m.acked>>n&1 == 1 && saw&live != 0 {
			return fmt.Errorf("write %d has returned after write %d replaced it", bits.TrailingZeros32(uint32(saw&live)), n)
		}
	}
	if lost := m.acked &^ closure(live|m.mayExpire|m.purged, &m.mayReplace); lost != 0 {
		return fmt.Errorf("write %d is lost", bits.TrailingZeros32(uint32(lost)))
	}
	if !allConcurrent(state.Versions) && len(state.Versions) > 0 {
		return fmt.Errorf("the state is not canonical")
	}
	return nil
}

func runRetryModel(seed int, removed removedRule) error {
	m := &retryModel{
		rng: rand.New(rand.NewPCG(uint64(seed), 0)), policy: []Policy{Siblings, AddWins}[seed%2], removed: removed, now: 1e6,
	}
	defer func() {
		for _, stop := range m.stops {
			stop()
		}
	}()
	for range []int{3, 3, 5}[seed%3] {
		m.owners = append(m.owners, m.newOwner(State{}))
	}
	for step := range 160 {
		m.step()
		if step%4 != 3 {
			continue
		}
		if err := m.check(); err != nil {
			return fmt.Errorf("seed %d, %v, %d owners, step %d: %w", seed, m.policy, len(m.owners), step, err)
		}
	}
	return nil
}

func TestRetryModel(t *testing.T) {
	for seed := range *retryModelRuns {
		if err := runRetryModel(seed, ""); err != nil {
			t.Error(err)
		}
	}
}

func TestRetryModelRareRuns(t *testing.T) {
	for _, seed := range []int{73695, 88045} { // these need inheritHorizon and pinActor
		if err := runRetryModel(seed, ""); err != nil {
			t.Error(err)
		}
	}
}

func TestRetryModelNeedsEveryRule(t *testing.T) {
	// Each search starts near a seed that is known to fail.
	for removed, first := range map[removedRule]int{withoutMarks: 0, withoutMarkQuorum: 0, withoutRefusal: 736} {
		var err error
		for seed := first; seed < first+*retryModelRuns && err == nil; seed++ {
			err = runRetryModel(seed, removed)
		}
		if t.Logf("without the %s: %v", removed, err); err == nil {
			t.Errorf("no run fails without the %s", removed)
		}
	}
}
