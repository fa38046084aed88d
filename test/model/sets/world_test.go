package sets

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
)

// Times are in milliseconds.
const (
	offset   = 500 // the maximum clock offset
	lifetime = 500 // of a promise
	start    = 1_000_000
	never    = 1 << 60

	maxOffset = offset * time.Millisecond
)

type owner struct {
	state      causal.State
	actor      causal.Actor
	skew       int64
	latest     causal.HLC
	incomplete bool
	received   []causal.State // stands for the request log
}

func (o *owner) hasReceived(id causal.RequestID) bool {
	return slices.ContainsFunc(append(o.received, o.state), func(s causal.State) bool { _, known := s.FindRequest(id); return known })
}

// sleep suspends the calling process.
type sleep func(millis int64)

type process struct {
	wake int64
	next func() (int64, bool)
}

type world struct {
	without          rule
	rng              *rand.Rand
	now              int64
	oneStall         int // one in this many steps stalls
	processes        []*process
	owners           [3]owner
	calls            []*call
	initialTimestamp causal.HLC
	// takenOver holds the versions that a first attempt has given to an heir, which may have been acknowledged before them.
	takenOver []causal.Version
	trace     []string
	isTraced  bool
	problem   string
	stats     *stats
}

func (w *world) logf(format string, args ...any) {
	if w.isTraced {
		w.trace = append(w.trace, fmt.Sprintf("%5d ms  ", w.now-start)+fmt.Sprintf(format, args...))
	}
}

func pick[T any](w *world, from ...T) T { return from[w.rng.IntN(len(from))] }

func (w *world) spawn(f func(sleep)) {
	next, _ := iter.Pull(func(yield func(int64) bool) { f(func(millis int64) { yield(millis) }) })
	w.processes = append(w.processes, &process{w.now, next})
}

func (w *world) runProcesses() {
	for len(w.processes) > 0 {
		due := slices.MinFunc(w.processes, func(a, b *process) int { return int(a.wake - b.wake) })
		w.now = due.wake
		if millis, running := due.next(); running {
			due.wake = w.now + max(millis, 0)
		} else {
			w.processes = slices.DeleteFunc(w.processes, func(p *process) bool { return p == due })
		}
	}
}

// stall lets one step take a few milliseconds, or sometimes much longer.
func (w *world) stall(s sleep) {
	if w.rng.IntN(w.oneStall) == 0 {
		s(pick[int64](w, 5, 10, 20, 40, 40, 90, 150, 300, 700, 1500, 4000))
	}
	s(1 + w.rng.Int64N(3))
}

func (w *world) clock(n int) int64 { return w.now + w.owners[n].skew }

func (w *world) timestamp(n int, s causal.State, write *causal.Write) causal.HLC {
	o := &w.owners[n]
	floor := causal.NewHLC(max(w.clock(n), write.RequestID.Millis()), 0)
	o.latest = max(o.latest, s.MaxHLC(), write.Context.MaxHLC(), floor).Next()
	return o.latest
}

func (w *world) newID(millis int64) (id causal.RequestID) {
	binary.BigEndian.PutUint64(id[:], uint64(millis)<<16)
	binary.BigEndian.PutUint64(id[8:], w.rng.Uint64())
	return id
}

func (w *world) merge(n int, s causal.State) {
	o := &w.owners[n]
	o.state, o.received = causal.Merge(causal.Siblings, o.state, s), append(o.received, o.state, s)
	o.latest = max(o.latest, s.MaxHLC())
	w.logf("    owner %d holds %s", n, w.describe(w.owners[n].state))
}

// ask runs f on the given owners, and returns the first results, or nil if too few arrive. Each message may be lost.
func ask[T any](w *world, s sleep, owners []int, enough int, f func(n int) (T, bool)) []T {
	var results []T
	pending := len(owners)
	for _, n := range owners {
		w.spawn(func(s sleep) {
			defer func() { pending-- }()
			if w.stall(s); w.rng.IntN(2*w.oneStall) == 0 {
				return
			}
			if result, ok := f(n); ok {
				w.stall(s)
				results = append(results, result)
			}
		})
	}
	for waited := int64(1); len(results) < enough && pending > 0; waited += waited / 2 {
		s(waited)
		waited++
	}
	if len(results) < enough {
		return nil
	}
	return results[:enough]
}

// read merges the states of r complete owners.
func (w *world) read(s sleep, r int) (merged causal.State, ok bool) {
	merged, _, ok = w.lookUp(s, r, causal.RequestID{}, false)
	return merged, ok
}

// lookUp is like read, and also reports whether one of the owners has received a write.
func (w *world) lookUp(s sleep, r int, id causal.RequestID, marks bool) (merged causal.State, found, ok bool) {
	type reply struct {
		state causal.State
		found bool
	}
	replies := ask(w, s, w.rng.Perm(3), r, func(n int) (reply, bool) {
		o := &w.owners[n]
		found := !id.IsZero() && o.hasReceived(id)
		if live, _ := o.state.FindRequest(id); marks && (live != nil || !found) {
			o.state = o.state.WithMarks(id)
		}
		return reply{o.state, found}, !o.incomplete
	})
	for _, r := range replies {
		merged, found = causal.Merge(causal.Siblings, merged, r.state), found || r.found
	}
	return merged, found, replies != nil
}

func (w *world) describe(s causal.State) (names []string) {
	if w.isTraced {
		for _, v := range s.Versions {
			names = append(names, fmt.Sprintf("%s(%d@%d)", w.callOf(&v).name, v.Dot.Actor, v.Dot.HLC.Millis()-start))
		}
	}
	return names
}

func (w *world) callOf(v *causal.Version) *call {
	return w.calls[slices.IndexFunc(w.calls, func(c *call) bool { return c.write.RequestID == v.RequestID })]
}
