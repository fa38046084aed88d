// This file is added to package runtime. It schedules the goroutines of one synctest bubble from a seed.
//
// Only one goroutine of the bubble, replay.current, is known to the ordinary scheduler at a time. It stays
// current until it blocks, yields or exits. The runtime may still preempt it to collect garbage or to run
// goroutines outside the bubble, but no other goroutine of the bubble can notice that. Real time and the
// size of the heap therefore do not affect the run.

package runtime

import (
	"internal/strconv"
	_ "unsafe" // for go:linkname
)

// replay needs no lock, because GOMAXPROCS is 1. The scheduler must not allocate or execute write barriers,
// hence the array and the untraced pointers.
var replay struct {
	bubble       *synctestBubble // nil unless a bubble is being replayed
	random       uint64          // the state of the bubble's random number generator
	current      guintptr        // nil if the whole bubble is blocked
	yielded      gQueue          // the goroutines that have called Gosched
	numRunnable  int             // the length of replayRunnable
	logsSwitches bool
}

var replayRunnable [1 << 18]guintptr

// replayInitRandom generates the random numbers of package initialization, such as global hash seeds.
var replayInitRandom uint64

// replayBegin is called by the goroutine that starts a bubble.
func replayBegin(bubble *synctestBubble) {
	text := gogetenv("STARLING_REPLAY_SCHEDULE")
	if text == "" {
		return
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil || gomaxprocs != 1 || replay.bubble != nil {
		fatal("replay needs a numeric schedule, GOMAXPROCS=1 and one bubble at a time")
	}
	replay.random = replayMix(seed)
	replay.logsSwitches = gogetenv("STARLING_REPLAY_SWITCHES") != ""
	replay.current.set(bubble.root)
	replay.bubble = bubble
}

func replayEnd() { replay.bubble = nil }

//go:nosplit
func replayOwns(gp *g) bool { return gp.bubble != nil && gp.bubble == replay.bubble }

// replayHold takes a goroutine that has become runnable, unless it is to run now.
func replayHold(gp *g) bool {
	if !replayOwns(gp) || gp == replay.current.ptr() {
		return false
	}
	if replay.current == 0 {
		replay.current.set(gp)
		return false
	}
	replayRunnable[replay.numRunnable].set(gp)
	replay.numRunnable++
	return true
}

// replayYield implements Gosched for the current goroutine. It does not return.
func replayYield(gp *g) {
	casgstatus(gp, _Grunning, _Grunnable)
	dropg()
	replay.yielded.pushBack(gp)
	replay.current = 0
	schedule()
}

// replayDispatch chooses the next goroutine if the current one cannot continue.
func replayDispatch() {
	if replay.bubble == nil || replay.current != 0 && !replayIsBlocked(replay.current.ptr()) {
		return
	}
	if gp := replay.current.ptr(); gp != nil && replay.logsSwitches {
		println(replay.bubble.now, hex(replay.random), replay.numRunnable, funcname(findfunc(gp.startpc)), gp.waitreason.String())
	}
	var next *g
	// A goroutine yields to let others batch their work, so it usually runs after all of them.
	if n := replay.numRunnable; n == 0 || !replay.yielded.empty() && replayNext(&replay.random)%32 == 0 {
		next = replay.yielded.pop()
	} else {
		i := replayNext(&replay.random) % uint64(n)
		next = replayRunnable[i].ptr()
		replayRunnable[i] = replayRunnable[n-1]
		replay.numRunnable--
	}
	replay.current.set(next)
	if next != nil {
		runqput(getg().m.p.ptr(), next, true)
	}
}

// replayIsBlocked reports whether gp has exited or waits for another goroutine of the program, as opposed
// to the garbage collector or a system call.
func replayIsBlocked(gp *g) bool {
	switch readgstatus(gp) &^ _Gscan {
	case _Gdead:
		return true
	case _Gwaiting:
		// A goroutine leaves its bubble while it works for the garbage collector.
		w := gp.waitreason
		return replayOwns(gp) && (w.isIdleInSynctest() || w.isSyncWait() || w.isChanWait())
	}
	return false
}

// replaySwitch follows a direct switch between coroutines, which iter.Pull uses.
func replaySwitch(next *g) {
	if replayOwns(next) {
		replay.current.set(next)
	}
}

// replayMix is the output function of SplitMix64.
//
//go:nosplit
func replayMix(z uint64) uint64 {
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

//go:nosplit
func replayNext(state *uint64) uint64 {
	*state += 0x9e3779b97f4a7c15
	return replayMix(*state)
}

// replayHashKey is the source of the process-wide keys of the hash functions.
//
//go:linknamestd replayHashKey
func replayHashKey() uint64 { return replayNext(&replayInitRandom) }

// replayRand is the source of math/rand and hash/maphash.
//
//go:linkname replayRand
func replayRand() uint64 {
	switch gp := getg(); {
	case replayOwns(gp):
		return replayNext(&replay.random)
	case gp.goid == 1:
		return replayNext(&replayInitRandom)
	}
	return systemRand()
}

// replayRead is the source of crypto/rand in the bubble. It reports whether it has filled b.
//
//go:linkname replayRead
func replayRead(b []byte) bool {
	if !replayOwns(getg()) {
		return false
	}
	for i := range b {
		b[i] = byte(replayNext(&replay.random))
	}
	return true
}
