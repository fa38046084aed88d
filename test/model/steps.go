package model

import (
	"math/rand/v2"
	"slices"
)

// A step is an operation with three random operands, which the operation interprets against the
// current state. Any subsequence of a schedule is therefore valid, so shrinking only removes steps.
type step struct {
	op      op
	a, b, c uint16
}

type op uint8

const (
	opPut op = iota
	opRetry
	opRead
	opDeliver
	opDropMessage
	opSync
	opCrash
	opStart
	opWipe
	opSnapshotDisk
	opRollBackDisk
	opSendHint
	opHandOff
	opExchangeItem
	opExchangePair
	opAdvanceTime
	opClockJump
	opStartRound
	opCloseTimestamp
	opCommitRound
	opRaiseLowWatermark
	opPurge
	opFullRound
	opCloseTimestampAll
	opExchangeAll
	opReadOwner
	opGossip
	opLoseItem
	numOps
)

// Operation weights for four kinds of runs: balanced, mostly complete rounds, round phases
// interleaved with other operations, and disk wipes and rollbacks.
var (
	balancedMix = [numOps]int{
		opPut: 12, opRetry: 5, opRead: 10, opDeliver: 16, opDropMessage: 2, opSync: 3,
		opCrash: 3, opStart: 5, opWipe: 1,
		opSnapshotDisk: 2, opRollBackDisk: 2, opSendHint: 4, opHandOff: 3,
		opExchangeItem: 5, opExchangePair: 3, opAdvanceTime: 8,
		opClockJump: 1, opStartRound: 2, opCloseTimestamp: 8, opCommitRound: 2, opRaiseLowWatermark: 4,
		opPurge: 4, opFullRound: 3, opCloseTimestampAll: 3,
		opExchangeAll: 2, opReadOwner: 3, opGossip: 2, opLoseItem: 2,
	}
	roundMix = [numOps]int{
		opPut: 9, opRetry: 4, opRead: 9, opDeliver: 7, opDropMessage: 1, opSync: 2, opCrash: 2, opStart: 5, opWipe: 1,
		opSnapshotDisk: 2, opRollBackDisk: 2, opSendHint: 2, opHandOff: 5,
		opExchangeItem: 3, opExchangePair: 3, opAdvanceTime: 10,
		opClockJump: 1, opStartRound: 1, opCloseTimestamp: 3, opCommitRound: 2, opRaiseLowWatermark: 5,
		opPurge: 5, opFullRound: 12, opCloseTimestampAll: 2,
		opExchangeAll: 2, opReadOwner: 4, opGossip: 3, opLoseItem: 2,
	}
	interleavedMix = [numOps]int{
		opPut: 8, opRetry: 2, opRead: 4, opDeliver: 4, opDropMessage: 2, opSync: 1, opCrash: 2, opStart: 5, opWipe: 1,
		opSnapshotDisk: 1, opRollBackDisk: 1, opSendHint: 1, opHandOff: 3,
		opExchangeItem: 4, opExchangePair: 5, opAdvanceTime: 5,
		opClockJump: 1, opStartRound: 3, opCloseTimestamp: 5, opCommitRound: 6, opRaiseLowWatermark: 6,
		opPurge: 3, opFullRound: 1, opCloseTimestampAll: 5,
		opExchangeAll: 1, opReadOwner: 3, opGossip: 1, opLoseItem: 2,
	}
	diskFaultMix = [numOps]int{
		opPut: 8, opRetry: 3, opRead: 5, opDeliver: 6, opDropMessage: 1, opSync: 1, opCrash: 4, opStart: 6, opWipe: 3,
		opSnapshotDisk: 4, opRollBackDisk: 6, opSendHint: 1, opHandOff: 4,
		opExchangeItem: 8, opExchangePair: 2, opAdvanceTime: 8,
		opClockJump: 1, opRaiseLowWatermark: 3, opPurge: 6, opFullRound: 12, opExchangeAll: 2,
		opReadOwner: 10, opGossip: 3, opLoseItem: 2,
	}
)

// newSteps generates a schedule. Each run disables some operations and boosts others (swarm
// testing), so that a bug that needs many rounds and no crash is found in a run without crashes.
func newSteps(rng *rand.Rand, n int) []step {
	mix := [...][numOps]int{balancedMix, roundMix, interleavedMix, diskFaultMix}[rng.IntN(4)]
	total := 0
	for o := range mix {
		switch k := rng.IntN(6); {
		case k == 0 && op(o) != opPut && op(o) != opRead:
			mix[o] = 0
		case k == 1:
			mix[o] *= 3
		}
		total += mix[o]
	}
	steps := make([]step, n)
	for i := range steps {
		k, o := rng.IntN(total), 0
		for ; k >= mix[o]; o++ {
			k -= mix[o]
		}
		steps[i] = step{op(o), uint16(rng.Uint32()), uint16(rng.Uint32()), uint16(rng.Uint32())}
	}
	return steps
}

// pickItem favors item 0, so that one item has a long history while the others interfere with it.
func pickItem(k uint16) int { return [...]int{0, 0, 0, 1, 1, 2}[k%6] }

func (w *world) step(s step) {
	i, o := int(s.a)%numNodes, int(s.a)%numOwners
	switch s.op {
	case opPut:
		w.stepPut(s)
	case opRetry:
		if n := len(w.writes); n > 0 {
			n -= 1 + int(s.b)%min(n, 4)
			if c := w.pickCoordinator(s.a); w.nodes[c].up { // even if acknowledged: the response may have been lost
				w.attemptWrite(n, c, bitSet(s.c)&allOwners)
			}
		}
	case opRead:
		w.read(pickItem(s.b), bitSet(s.a)&allNodes, s.c%2 == 0)
	case opReadOwner:
		w.read(pickItem(s.b), 1<<o, s.c%2 == 0)
	case opDeliver:
		w.stepDeliver(s)
	case opDropMessage:
		if n := len(w.messages); n > 0 {
			k := int(s.a) % n
			w.messages = slices.Delete(w.messages, k, k+1)
		}
	case opSync:
		if w.nodes[i].up {
			w.sync(i)
		}
	case opSendHint:
		for k := range numNodes { // find the first node from i on that has a hint
			if from, item := (i+k)%numNodes, pickItem(s.b); w.nodes[from].memory.hints[item].hintTargets != 0 {
				w.sendHint(from, item, int(s.c)%numOwners)
				break
			}
		}
	case opHandOff:
		w.handOffAll()
	case opExchangeItem:
		w.exchangeItem(o, s.b%8 == 0)
	case opExchangePair:
		w.exchangePair(o)
	case opExchangeAll:
		for k := range ownerPairs {
			w.exchangePair((k + o) % len(ownerPairs))
		}
	case opAdvanceTime:
		w.now += 1 + int(s.a)%6
		if s.b%3 == 0 {
			w.now += 20
		}
	default:
		w.stepFault(s, i)
		w.stepRound(s, i, o)
	}
	checker{w}.checkStep()
}

func (w *world) stepFault(s step, i int) {
	switch s.op {
	case opCrash:
		w.crash(i)
	case opStart:
		w.start(i)
	case opWipe:
		w.wipe(i)
	case opSnapshotDisk:
		w.snapshotDisk(i, s.b%4 == 0)
	case opRollBackDisk:
		w.rollBackDisk(i)
	case opGossip:
		w.gossipClockBound(i)
	case opLoseItem:
		w.loseItem(int(s.a)%numOwners, pickItem(s.b))
	case opClockJump:
		w.nodes[i].clockSkew += int(s.b)%200 - 60
		w.log("the clock of %s jumps to %v", nodeNames[i], w.wallClock(i))
	}
}

func (w *world) stepRound(s step, i, o int) {
	switch s.op {
	case opStartRound:
		if !w.round.active || s.b%4 == 0 {
			w.startRound(o)
		}
	case opCloseTimestamp:
		w.closeTimestamp(i)
	case opCloseTimestampAll:
		for k := range numNodes {
			w.closeTimestamp(k)
		}
	case opCommitRound:
		w.commitRound()
	case opRaiseLowWatermark:
		w.raiseLowWatermark(i)
	case opPurge:
		w.purge(o)
	case opFullRound:
		w.runFullRound(o)
		for k := range numOwners {
			if s.b%2 == 0 {
				w.raiseLowWatermark(k)
			}
			if s.b%4 == 0 {
				w.purge(k)
			}
		}
	}
}

func (w *world) pickCoordinator(k uint16) int {
	if w.mode.sloppy {
		return int(k) % numNodes
	}
	return int(k) % numOwners
}

// stepPut writes without a context, or with that of the item's last read or an earlier one.
func (w *world) stepPut(s step) {
	item := pickItem(s.b)
	var t readContext
	if ts := w.readContexts[item]; len(ts) > 0 && s.b/6%4 > 0 {
		t = ts[len(ts)-1]
		if s.b/24%2 == 0 {
			t = ts[int(s.b/48)%len(ts)]
		}
	}
	reach := bitSet(s.c) & allOwners
	if s.c/8%3 == 0 {
		reach = allOwners
	}
	w.newPut(w.pickCoordinator(s.a), item, t, t.coveredWrites != 0 && s.c/24%3 == 0, reach)
}

// stepDeliver delivers a random message. One time in eight, it keeps a duplicate in transit.
func (w *world) stepDeliver(s step) {
	if len(w.messages) == 0 {
		return
	}
	k := int(s.a) % len(w.messages)
	m := w.messages[k]
	if s.b%8 > 0 {
		w.messages = slices.Delete(w.messages, k, k+1)
	}
	w.deliver(m, s.b%8 == 1)
}
