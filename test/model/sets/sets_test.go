package sets

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/long"
)

var seedsFlag = flag.Uint64("seeds", 10_000, "how many seeds TestAllRules runs")

type stats struct{ calls, failed, optimistic, completions, inherited, blocked int }

// call is a client's write.
type call struct {
	name            string
	write           causal.Write
	isSet           bool
	saw             []*call // the writes that its context covers
	began, returned int64   // returned is never unless it has succeeded
}

// accountsFor reports whether c is other, or may have replaced it. A set may replace every write that began before it
// returned, but passes that right on only to the writes that have read it.
func (c *call) accountsFor(other *call) bool {
	return c == other || c.isSet && c.returned >= other.began ||
		slices.ContainsFunc(c.saw, func(seen *call) bool { return seen.accountsFor(other) })
}

// run plays one schedule.
func run(without rule, seed uint64, total *stats, isTraced bool) *world {
	w := &world{without: without, rng: rand.New(rand.NewPCG(seed, 0)), now: start, stats: total, isTraced: isTraced}
	w.oneStall = pick(w, 3, 6, 20)
	hasSkew := w.rng.IntN(2) == 0
	for n := range w.owners {
		if w.owners[n].actor = causal.Actor(n + 1); hasSkew {
			w.owners[n].skew = pick[int64](w, -offset/2, 0, offset/2)
		}
	}
	w.writeInitialValue()
	for range 2 + w.rng.IntN(4) {
		w.spawn(func(s sleep) {
			for range 1 + w.rng.IntN(3) {
				s(pick[int64](w, 0, 0, 0, 3, 10, 40, 1200))
				w.client(s)
			}
		})
	}
	for range w.rng.IntN(3) { // anti-entropy and hints
		w.spawn(func(s sleep) {
			s(w.rng.Int64N(pick[int64](w, 50, 2000)))
			sent := w.owners[w.rng.IntN(3)].state
			w.stall(s)
			w.merge(w.rng.IntN(3), sent)
		})
	}
	w.runProcesses()
	w.checkOutcome()
	return w
}

// writeInitialValue stores an acknowledged value that owner 0 has missed. Owner 2 may have lost it.
func (w *world) writeInitialValue() {
	at := w.now - pick[int64](w, 10, 5000)
	c := &call{name: "initial", write: causal.Write{RequestID: w.newID(at + w.owners[1].skew)}, began: at, returned: at + 1}
	w.calls = append(w.calls, c)
	w.owners[1].state, _ = causal.Mint(causal.Siblings, causal.State{}, 9, causal.NewHLC(at+w.owners[1].skew, 1), c.write)
	w.initialTimestamp = w.owners[1].state.MaxHLC()
	if w.owners[2].incomplete = w.rng.IntN(8) == 0; !w.owners[2].incomplete {
		w.owners[2].state = w.owners[1].state
	}
}

// client makes one call.
func (w *world) client(s sleep) {
	kind := pick(w, "set", "set", "set", "set", "set", "delete", "blind", "update", "update")
	c := &call{name: fmt.Sprint(kind, len(w.calls)), isSet: kind == "set" || kind == "delete", returned: never}
	c.write.Tombstone = kind == "delete"
	if kind == "update" {
		state, _ := w.read(s, pick(w, 1, 2))
		c.write.Context = state.Context()
		for _, other := range w.calls {
			if _, known := state.FindRequest(other.write.RequestID); known {
				c.saw = append(c.saw, other)
			}
		}
		c.name = fmt.Sprint(kind, len(w.calls))
	}
	clockError := pick[int64](w, 0, 0, 0, -300, 240)
	c.write.RequestID, c.began = w.newID(w.now+clockError), w.now
	w.calls = append(w.calls, c)
	w.stats.calls++
	w.logf("%s begins", c.name)
	if !w.sendAttempts(s, c, clockError) {
		w.stats.failed++
		return
	}
	c.returned = w.now
	w.logf("%s returns", c.name)
	if c.isSet {
		w.checkReplaced(c)
	}
}

// sendAttempts hedges and retries a call. It withholds the success until the promises of the other attempts have expired.
func (w *world) sendAttempts(s sleep, c *call, clockError int64) bool {
	const numAttempts = 3
	var expiries []int64
	winner, pending := -1, 0
	promises := pick(w, []bool{true, true, true}, []bool{true, true, true}, []bool{true, false, false}, []bool{false, false, true})
	for i := 0; i < numAttempts && winner < 0; i++ {
		a := attempt{Write: c.write, node: w.rng.IntN(3), isSet: c.isSet, isRetry: i > 0}
		if promises[i] {
			a.expires = w.now + clockError + lifetime
		}
		expiries, pending = append(expiries, a.expires), pending+1
		w.spawn(func(s sleep) {
			if w.coordinate(s, a) && w.rng.IntN(w.oneStall) > 0 && winner < 0 {
				winner = i
			}
			pending--
		})
		for waited, patience := int64(0), pick[int64](w, 20, 100, 5000); winner < 0 && pending > 0 && waited < patience; {
			step := 1 + waited/4
			s(step)
			waited += step
		}
	}
	for i, expires := range expiries {
		if i != winner && winner >= 0 && c.isSet {
			s(expires + offset/2 + 1 - w.now)
		}
	}
	return winner >= 0
}

func (w *world) fail(format string, args ...any) {
	if w.logf("FAILED: "+format, args...); w.problem == "" {
		w.problem = fmt.Sprintf(format, args...)
	}
}

// checkReplaced checks that no quorum read can return a write that was acknowledged before the set began.
func (w *world) checkReplaced(set *call) {
	for n := range w.owners {
		a, b := &w.owners[n], &w.owners[(n+1)%3]
		for _, v := range causal.Merge(causal.Siblings, a.state, b.state).Versions {
			if old := w.callOf(&v); old.returned < set.began && !a.incomplete && !b.incomplete {
				w.fail("%s has succeeded, but owners %d and %d return %s", set.name, n, (n+1)%3, old.name)
			}
		}
	}
}

// checkOutcome lets the owners converge, and checks what is left.
func (w *world) checkOutcome() {
	for range 3 {
		for n := range w.owners {
			w.merge((n+1)%3, w.owners[n].state)
		}
	}
	final := w.owners[0].state
	if final.Digest() != w.owners[1].state.Digest() || final.Digest() != w.owners[2].state.Digest() || len(final.Versions) == 0 {
		w.fail("the owners have lost all versions, or do not converge")
	}
	isLive := func(c *call) bool { v, _ := final.FindRequest(c.write.RequestID); return v != nil }
	for _, c := range w.calls {
		if c.returned == never {
			continue
		}
		if c.isSet {
			w.checkReplaced(c)
		}
		for _, seen := range c.saw {
			if isLive(seen) {
				w.fail("%s has come back after %s replaced it", seen.name, c.name)
			}
		}
		if !slices.ContainsFunc(slices.Concat(final.Versions, w.takenOver), func(v causal.Version) bool { return w.callOf(&v).accountsFor(c) }) {
			w.fail("%s is lost", c.name)
		}
	}
}

func TestAllRules(t *testing.T) {
	long.Test(t)
	var total stats
	for seed := range *seedsFlag {
		if w := run("", seed, &total, false); w.problem != "" {
			t.Fatalf("seed %d: %s\n%s", seed, w.problem, strings.Join(run("", seed, &total, true).trace, "\n"))
		}
	}
	if t.Logf("%+v", total); total.optimistic == 0 || total.inherited == 0 || total.completions == total.inherited {
		t.Errorf("the runs have missed a path")
	}
}

func TestEachRuleIsNeeded(t *testing.T) {
	// Each search starts at a seed that is known to fail, and goes on if a change has made that one pass.
	for without, first := range map[rule]uint64{
		confirmation: 4, confirmByDot: 3532, completeOwners: 13, retryCompletes: 4, optimismPromised: 20364,
		completionProven: 13272, heirsYield: 22499, heirsStay: 712, completionsSpread: 829,
	} {
		t.Run(string(without), func(t *testing.T) {
			for seed := first; seed < first+200_000; seed++ {
				if w := run(without, seed, new(stats), false); w.problem != "" {
					t.Logf("seed %d: %s", seed, w.problem)
					return
				}
			}
			t.Error("no run has failed without the rule")
		})
	}
}
