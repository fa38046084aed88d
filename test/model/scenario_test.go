package model

import (
	"strings"
	"testing"
)

// runScenario runs a scripted scenario: one that random schedules rarely reach, or a regression
// that must not depend on a seed. It must pass with all rules enabled. If rule is set, the scenario
// also runs with that rule disabled, and must then produce the given kind of violation.
func runScenario(t *testing.T, rule, wantViolation string, scenario func(w *world)) {
	t.Helper()
	type variant struct {
		rules Rules
		want  string
	}
	variants := []variant{{AllRules(), ""}}
	if rule != "" {
		weak, err := Without(strings.Split(rule, "+")...)
		if err != nil {
			t.Fatal(err)
		}
		variants = append(variants, variant{weak, wantViolation})
	}
	for _, c := range variants {
		w := newWorld(c.rules, runConfig{sloppy: true, writeQuorum: 1})
		var lines []string
		w.trace = func(s string) { lines = append(lines, s) }
		if scenario(w); violationKind(w.violation) != c.want {
			t.Errorf("got %q, want %q\n%s", w.violation, c.want, strings.Join(lines, "\n"))
		}
	}
}

func (w *world) lastReadContext(item int) readContext {
	return w.readContexts[item][len(w.readContexts[item])-1]
}

// nextRound runs a complete watermark round and delivers its result to all owners.
func (w *world) nextRound() {
	w.runFullRound(0)
	for i := range numNodes {
		w.raiseLowWatermark(i)
	}
}

// TestLateRepairWhileRebuilding checks that a delayed read repair cannot resurrect a value on a
// rebuilding owner. C's disk is rolled back, and C rebuilds from A and B item by item. After it has
// synced the first item from both, a repair arrives that was sent before the value was deleted. The
// watermarks of A and B would drop the value, but C has no low watermark yet and is about to adopt
// theirs.
func TestLateRepairWhileRebuilding(t *testing.T) {
	t.Parallel()
	runScenario(t, "RebuildRejectsPurged", "revived", func(w *world) {
		w.snapshotDisk(2, false)
		w.newPut(0, 0, readContext{}, false, allOwners)
		w.exchangePair(1)
		w.read(0, 1<<2, true)
		repair := w.messages[len(w.messages)-1]
		w.newPut(1, 0, w.lastReadContext(0), true, allOwners)
		for range 2 {
			w.now += 50
			w.nextRound()
		}
		for i := range numOwners {
			w.purge(i)
			w.gossipClockBound(i)
		}
		w.rollBackDisk(2)
		w.exchangePair(1)
		w.exchangeItem(2, false)
		w.deliver(repair, false)
		w.exchangeItem(2, false)
		w.exchangeItem(2, false)
		checker{w}.checkStep()
		if w.stats.Rebuilds != 1 || w.stats.PurgedTombstones == 0 {
			t.Errorf("want one rebuild and a purged tombstone, got %+v", w.stats)
		}
	})
}

// TestRetryAfterPurge checks that a retry cannot resurrect a deleted write. Without the GC margin,
// two rounds in quick succession collect the tombstone within the write's retry window. No replica
// then remembers the request ID, and the retry's new dot is above every low watermark.
func TestRetryAfterPurge(t *testing.T) {
	t.Parallel()
	runScenario(t, "PurgeMargin", "revived", func(w *world) {
		w.newPut(0, 0, readContext{}, false, 0)
		w.read(0, 1<<0, false)
		w.newPut(0, 0, w.lastReadContext(0), true, 0)
		w.handOffAll()
		w.now += maxRequestTime + 1
		w.nextRound()
		w.now++
		w.nextRound()
		for i := range numOwners {
			w.purge(i)
		}
		w.attemptWrite(0, 1, allOwners)
		checker{w}.checkStep()
		w.runRoundsAndCheckGC()
		if w.stats.Rounds != 4 {
			t.Errorf("%d rounds", w.stats.Rounds)
		}
	})
}

// TestClosedTimestampSurvivesRestart checks that a closed timestamp survives a restart. B's clock is far ahead,
// so its round closes a timestamp on all nodes above a fallback's write that is still in flight. C
// restarts after the round commits but before it raises its low watermark. If C forgot the closed
// timestamp, it would acknowledge the write, and the other owners' low watermarks would cover a
// write that they lack.
func TestClosedTimestampSurvivesRestart(t *testing.T) {
	t.Parallel()
	runScenario(t, "PersistClosedTimestamp", "untrue", func(w *world) {
		w.newPut(0, 0, readContext{}, false, allOwners)
		w.now += maxRequestTime + 1
		w.nextRound()
		w.read(0, 1<<0, false)
		w.nodes[1].clockSkew = 60
		w.newPut(4, 0, w.lastReadContext(0), false, allOwners)
		late := w.messages[len(w.messages)-1]
		w.runFullRound(1)
		w.raiseLowWatermark(0)
		w.raiseLowWatermark(1)
		w.crash(2)
		w.start(2)
		w.deliver(late, false)
		checker{w}.checkStep()
		w.converge()
		checker{w}.checkStep()
		checker{w}.checkFinalState()
	})
}

// TestRoundsResumeAfterAllOwnersRestart restarts all owners after a round commits but before they raise their
// low watermarks. Only a process that took part in the round may raise its own, so no owner reaches
// the watermark or can adopt it from a peer. If lagging owners could not close timestamps, no round
// would ever commit again.
func TestRoundsResumeAfterAllOwnersRestart(t *testing.T) {
	t.Parallel()
	runScenario(t, "LaggingOwnerCloses", "stuck", func(w *world) {
		w.newPut(0, 0, readContext{}, false, allOwners)
		w.read(0, 1<<0, false)
		w.newPut(0, 0, w.lastReadContext(0), true, allOwners)
		w.runFullRound(0)
		for i := range numOwners {
			w.crash(i)
			w.start(i)
		}
		w.converge()
		w.runRoundsAndCheckGC()
	})
}

// TestAntiEntropyBeforeTimestampClosed checks that anti-entropy counts for a round only after all nodes have
// closed its timestamp T. A, whose clock lags, accepts a write below T after anti-entropy but
// before closing T. If the round committed, the other owners would raise their low watermarks above
// a write that they lack.
func TestAntiEntropyBeforeTimestampClosed(t *testing.T) {
	t.Parallel()
	runScenario(t, "RepairAfterClose", "untrue", func(w *world) {
		w.nodes[1].clockSkew = 40
		w.startRound(1)
		for p := range ownerPairs {
			w.exchangePair(p)
		}
		w.newPut(0, 0, readContext{}, false, allOwners)
		for i := range numNodes {
			w.closeTimestamp(i)
		}
		w.commitRound()
		for i := range numOwners {
			w.raiseLowWatermark(i)
		}
		checker{w}.checkStep()
		w.converge()
		checker{w}.checkFinalState()
	})
}

// TestRestartAbortsRound checks that a participant's restart aborts the round. B sends a write to A,
// then loses its unsynced copy in a crash before its anti-entropy session with C. All pairs have
// then completed anti-entropy, but C would raise its low watermark without having the write.
func TestRestartAbortsRound(t *testing.T) {
	t.Parallel()
	runScenario(t, "AbortRoundOnRestart", "untrue", func(w *world) {
		w.mode.ackBeforeSync = true
		w.newPut(1, 0, readContext{}, false, allOwners)
		w.now += maxRequestTime + 1
		w.startRound(0)
		for i := range numNodes {
			w.closeTimestamp(i)
		}
		w.exchangePair(1)
		w.exchangePair(0)
		w.crash(1)
		w.start(1)
		w.exchangePair(2)
		w.commitRound()
		for i := range numOwners {
			w.raiseLowWatermark(i)
		}
		checker{w}.checkStep()
		w.converge()
		checker{w}.checkFinalState()
	})
}

// TestActorReuseAfterCrash checks that a restarted node needs a new actor ID. B crashes and loses a write that
// it has sent to A. If B reused its actor, a causal context for its next write would also cover the
// lost write, which the client never saw.
func TestActorReuseAfterCrash(t *testing.T) {
	t.Parallel()
	runScenario(t, "FreshActors", "lost", func(w *world) {
		w.mode.ackBeforeSync = true
		w.newPut(1, 0, readContext{}, false, 0)
		w.sync(1)
		w.newPut(1, 0, readContext{}, false, allOwners)
		w.deliver(w.messages[len(w.messages)-2], false) // to A
		w.crash(1)
		w.start(1)
		w.newPut(1, 0, readContext{}, false, 0)
		w.read(0, 1<<1, false)
		w.newPut(0, 0, w.lastReadContext(0), false, 0)
		checker{w}.checkStep()
	})
}

// TestLateRepairAcrossRound checks that a read repair that is delayed past a watermark round loses
// no data. The read merges owner A's copy with that of a fallback, on which an unacknowledged write
// has superseded the old version. The fallback is wiped, which loses the write, and a round
// advances the watermark past it. Then the repair arrives. If a merge dropped every version that
// one side lacks below its low watermark, both the old and the new write would be dropped.
func TestLateRepairAcrossRound(t *testing.T) {
	t.Parallel()
	runScenario(t, "", "", func(w *world) {
		w.newPut(0, 0, readContext{}, false, allOwners)
		w.now += maxRequestTime + 1
		w.nextRound()
		w.read(0, 1<<0, false)
		w.mode.writeQuorum = 3 // so that the next write is never acknowledged
		w.newPut(4, 0, w.lastReadContext(0), false, 0b110)
		w.read(0, 1<<0|1<<4, true)
		repair := w.messages[len(w.messages)-1]
		w.wipe(4)
		w.now += maxRequestTime + 1
		w.nextRound()
		w.deliver(repair, false)
		w.converge()
		checker{w}.checkFinalState()
	})
}

// TestItemLossDoesNotSpread checks that one owner's data loss does not spread. Owner C silently
// loses an item, so its low watermark implies that the missing versions were superseded. If the
// other owners trusted that, anti-entropy would delete their copies too.
func TestItemLossDoesNotSpread(t *testing.T) {
	t.Parallel()
	runScenario(t, "WatermarkProtectsVersions", "lost", func(w *world) {
		w.newPut(0, 0, readContext{}, false, allOwners)
		w.handOffAll()
		w.converge()
		for range 3 {
			w.now += 50
			w.nextRound()
		}
		w.loseItem(2, 0)
		w.converge()
		checker{w}.checkFinalState()
	})
}
