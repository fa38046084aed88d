package model

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/starling-db/starling/causal"
)

const maxWrites = 60 // a set of writes must fit in a uint64

// write is a client's put or delete, across all retries, with the oracle's data about it.
type write struct {
	item      int
	context   causal.Past
	tombstone bool
	seen      set // transitive closure of the writes that its writer had seen
	id        causal.RequestID
	issuedAt  causal.HLC // the client's estimate of server time
	acked     bool
}

// token is the causal context that a read returned, with the writes that it covers.
type token struct {
	context causal.Past
	seen    set
}

// attempt is one request for a write, at one coordinator.
type attempt struct {
	write       int
	coordinator int
	process     int
	until       int // deadline for acknowledgements
	counted     set // owners that acknowledged, directly or through a fallback
	self        int // the owner that the coordinator's copy counts for
	unsynced    bool
}

// mode holds the randomized configuration of a run.
type mode struct {
	memory   bool // writes are acknowledged before they are synced
	parallel bool // the coordinator sends while its own copy syncs
	sloppy   bool
	quorum   int // W
	skews    [numNodes]int
}

func newMode(rng *rand.Rand) mode {
	m := mode{memory: rng.IntN(3) == 0, parallel: rng.IntN(3) == 0, sloppy: rng.IntN(3) > 0, quorum: 1 + rng.IntN(2)}
	spread := []int{1, 4, 40}[rng.IntN(3)]
	for i := range m.skews {
		m.skews[i] = rng.IntN(spread)
	}
	return m
}

// world is the complete state of one run.
type world struct {
	rules    Rules
	mode     mode
	now      int
	nodes    [numNodes]node
	messages []message
	writes   []write
	attempts []attempt
	tokens   [items][]token
	actors   causal.Actor
	ids      int

	// State that all nodes share through gossip: clock bounds, the watermark and the GC threshold.
	peerClockBounds        [numNodes]causal.HLC
	watermark, gcThreshold causal.HLC
	// committed holds the processes that took part in the last committed round.
	committed [numNodes]int

	round     round
	exchanges [len(pairs)]exchange

	purged     set // writes whose tombstone some node has collected
	superseded set // writes covered by a collected tombstone or causal history

	lost   set // writes that owner lostAt silently lost and has not recovered
	lostAt int

	stats   Stats
	problem string
	trace   func(string)
}

// Stats counts the events of a run, so that a test can verify that it exercised the protocol.
type Stats struct {
	Acked, Rounds, AbortedRounds, Tombstones, PurgedHistories, Rebuilt, Refused, UndetectedLosses, LostItems int
}

func (s *Stats) add(o Stats) {
	s.Acked += o.Acked
	s.Rounds += o.Rounds
	s.AbortedRounds += o.AbortedRounds
	s.Tombstones += o.Tombstones
	s.PurgedHistories += o.PurgedHistories
	s.Rebuilt += o.Rebuilt
	s.Refused += o.Refused
	s.UndetectedLosses += o.UndetectedLosses
	s.LostItems += o.LostItems
}

func newWorld(r Rules, m mode) *world {
	w := &world{rules: r, mode: m, now: 1000, ids: numNodes}
	for i := range w.nodes {
		w.nodes[i] = node{up: true, id: i, skew: m.skews[i]}
	}
	return w
}

func (w *world) fail(format string, args ...any) {
	if w.problem == "" {
		w.problem = fmt.Sprintf(format, args...)
		w.log("VIOLATION %s", w.problem)
	}
}

// log adds a trace line. It formats nothing unless tracing is on, which is rare.
func (w *world) log(format string, args ...any) {
	if w.trace == nil {
		return
	}
	for i, a := range args {
		switch a := a.(type) {
		case []causal.Version:
			args[i] = w.show(a)
		case causal.HLC:
			args[i] = showHLC(a)
		case set:
			args[i] = showNodes(a)
		}
	}
	w.trace(fmt.Sprintf(format, args...))
}

func showHLC(h causal.HLC) string {
	if h.Counter() == 0 {
		return fmt.Sprint(h.Millis())
	}
	return fmt.Sprintf("%d/%d", h.Millis(), h.Counter())
}

func showNodes(s set) string {
	var b strings.Builder
	for i, name := range names {
		if s.has(i) {
			b.WriteString(name)
		}
	}
	return "{" + b.String() + "}"
}

func (w *world) show(vs []causal.Version) string {
	var parts []string
	for _, v := range vs {
		kind := ""
		if v.Tombstone {
			kind = "T"
		}
		s := fmt.Sprintf("w%d%s@%d:%s", writeIndexOf(v.RequestID), kind, v.Dot.Actor, showHLC(v.Dot.HLC))
		if !v.Past.IsZero() {
			var past []string
			for _, d := range v.Past.Vector() {
				past = append(past, fmt.Sprintf("%d:%s", d.Actor, showHLC(d.HLC)))
			}
			for _, id := range v.Past.Replaced() {
				past = append(past, fmt.Sprintf("w%d", writeIndexOf(id)))
			}
			s += "[" + strings.Join(past, " ") + "]"
		}
		parts = append(parts, s)
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

// requestID returns the ID of write n; writeIndexOf is its inverse. Merges ignore the ID's
// timestamp.
func requestID(n int) causal.RequestID { return causal.RequestID{15: byte(n + 1)} }

func writeIndexOf(id causal.RequestID) int { return int(id[15]) - 1 }
