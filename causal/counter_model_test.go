package causal

import (
	"bytes"
	"cmp"
	"maps"
	"math/rand/v2"
	"testing"
)

// referenceCounter remembers every increment and every reset individually.
type referenceCounter struct {
	added, canceled map[[2]int64]int64 // amounts, by writer and sequence number
	resets          map[int64]bool     // by writer
	base            referenceBase
}

// referenceBase is a last-write-wins register. A set wins a tie with a delete, and the higher of two values wins.
type referenceBase struct{ time, isSet, value int64 }

func (b referenceBase) later(o referenceBase) referenceBase {
	if cmp.Or(cmp.Compare(b.time, o.time), cmp.Compare(b.isSet, o.isSet), cmp.Compare(b.value, o.value)) < 0 {
		return o
	}
	return b
}

func (r *referenceCounter) value() int64 {
	value := r.base.value
	for increment, amount := range r.added {
		value += amount - r.canceled[increment]
	}
	return value
}

// modelReplica holds the same counter in both forms.
type modelReplica struct {
	state State
	referenceCounter
}

func newModelReplica(of ...*modelReplica) *modelReplica {
	r := new(modelReplica)
	r.added, r.canceled, r.resets = map[[2]int64]int64{}, map[[2]int64]int64{}, map[int64]bool{}
	for _, o := range of {
		r.merge(o)
	}
	return r
}

func (r *modelReplica) merge(o *modelReplica) {
	r.state = Merge(Counter, r.state, o.state)
	maps.Copy(r.added, o.added)
	maps.Copy(r.canceled, o.canceled)
	maps.Copy(r.resets, o.resets)
	r.base = r.base.later(o.base)
}

// increment records a writer's increments up to sequence, and returns the write that carries them.
func (r *modelReplica) increment(writer, sequence int64) Write {
	w := incrementAt(writer, 0)
	w.Counter.Sequence = uint64(sequence)
	for i := range sequence {
		amount := writer*writer*(i+1) - 100
		r.added[[2]int64{writer, i + 1}] = amount
		w.Counter.Total += amount
	}
	return w
}

// reset records an attempt of a set, or of a delete if the writer is divisible by 4, and returns it.
func (r *modelReplica) reset(writer, receivedAt int64, read *modelReplica) Write {
	w, base := counterDeleteAt(writer), referenceBase{time: max(receivedAt, read.base.time+1)}
	if writer%4 != 0 {
		base.isSet, base.value = 1, (writer%5-2)*1e9
		w = counterSetAt(writer, base.value)
	}
	w.Counter.ReceivedAt = HLC(receivedAt)
	if r.merge(read); r.resets[writer] {
		return w
	}
	r.resets[writer] = true
	maps.Copy(r.canceled, read.added)
	if !w.Tombstone || read.base.time != 0 {
		r.base = r.base.later(base)
	}
	return w
}

// TestCounterAgainstReference applies increments, sets, deletes, their duplicates, merges and folds to three replicas
// in random order. Resets use outdated reads and skewed clocks, and old states return, as they do from hints.
func TestCounterAgainstReference(t *testing.T) {
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		replicas := [3]*modelReplica{newModelReplica(), newModelReplica(), newModelReplica()}
		past := []*modelReplica{newModelReplica()}
		recent := func() *modelReplica { return past[max(0, len(past)-1-rng.IntN(1<<rng.IntN(7)))] }
		var folded int64 // all replicas have the final tallies of the writers up to this time
		for step := range int64(200) {
			at := rng.IntN(3)
			r, writer := replicas[at], folded+1+rng.Int64N(12)
			switch p := rng.IntN(20); {
			case p == 0:
				for i := range 6 {
					replicas[(i+1)%3].merge(replicas[i%3])
				}
				folded += rng.Int64N(12)
			case p < 6:
				r.merge(recent())
			case writer%3 == 0:
				read := newModelReplica(recent(), recent())
				w := r.reset(writer, step+rng.Int64N(20), read)
				r.state = applyAfterRead(t, read.state, r.state, Actor(at+1), w, rng.Int64N(folded+1))
			default:
				r.state = applyToCounter(t, r.state, Actor(at+1), r.increment(writer, 1+rng.Int64N(5)), rng.Int64N(folded+1))
			}
			requireCounterValue(t, r.state, r.value())
			past = append(past, newModelReplica(r))
			requireAllMergeOrdersAgree(t, [3]*modelReplica{r, recent(), recent()})
		}
	}
}

// requireAllMergeOrdersAgree checks that the join of three counters is commutative, associative and idempotent, and
// has the reference's value.
func requireAllMergeOrdersAgree(t *testing.T, r [3]*modelReplica) {
	t.Helper()
	all := newModelReplica(r[:]...)
	requireCounterValue(t, all.state, all.value())
	decode := func(s State) counterState {
		c, err := joinCounter(s)
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	want, c := encodeCounter(decode(all.state)), [3]counterState{decode(r[0].state), decode(r[1].state), decode(r[2].state)}
	for _, order := range [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		x, y, z := c[order[0]], c[order[1]], c[order[2]]
		for _, got := range []counterState{x.join(y).join(z), x.join(y.join(z)).join(x)} {
			if !bytes.Equal(encodeCounter(got), want) {
				t.Fatalf("the order %v gives %+v, want %+v", order, got, decode(all.state))
			}
		}
	}
}
