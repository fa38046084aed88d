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
	ancestors bitSet // transitive closure of the writes that its writer had seen
	id        causal.RequestID
	issuedAt  causal.HLC // the client's estimate of server time
	acked     bool
}

// readContext is the causal context that a read returned, with the writes that it covers.
type readContext struct {
	context       causal.Past
	coveredWrites bitSet
}

// attempt is one request for a write, at one coordinator.
type attempt struct {
	write           int
	coordinator     int
	processID       int
	ackDeadline     int    // deadline for acknowledgements
	ackedOwners     bitSet // owners that acknowledged, directly or through a fallback
	localCopyOwner  int    // the owner that the coordinator's copy counts for
	awaitsLocalSync bool
}

// runConfig holds the randomized configuration of a run.
type runConfig struct {
	ackBeforeSync  bool // writes are acknowledged before they are synced
	sendBeforeSync bool // the coordinator sends while its own copy syncs
	sloppy         bool
	writeQuorum    int // W
	skews          [numNodes]int
}

func newMode(rng *rand.Rand) runConfig {
	m := runConfig{
		ackBeforeSync: rng.IntN(3) == 0, sendBeforeSync: rng.IntN(3) == 0,
		sloppy: rng.IntN(3) > 0, writeQuorum: 1 + rng.IntN(2),
	}
	spread := []int{1, 4, 40}[rng.IntN(3)]
	for i := range m.skews {
		m.skews[i] = rng.IntN(spread)
	}
	return m
}

// world is the complete state of one run.
type world struct {
	rules        Rules
	mode         runConfig
	now          int
	nodes        [numNodes]node
	messages     []message
	writes       []write
	attempts     []attempt
	readContexts [numItems][]readContext
	lastActor    causal.Actor
	lastNodeID   int

	// State that all nodes share through gossip: clock bounds, the watermark and the GC threshold.
	peerClockBounds        [numNodes]causal.HLC
	watermark, gcThreshold causal.HLC
	// lastRoundProcessIDs holds the processes that took part in the last committed round.
	lastRoundProcessIDs [numNodes]int

	round     round
	exchanges [len(ownerPairs)]exchange

	purgedTombstones bitSet // writes whose tombstone some node has collected
	superseded       bitSet // writes covered by a collected tombstone or causal history

	silentlyLostWrites bitSet // writes that owner silentLossOwner silently lost and has not recovered
	silentLossOwner    int

	stats     Stats
	violation string
	trace     func(string)
}

// Stats counts the events of a run, so that a test can verify that it exercised the protocol.
type Stats struct {
	AckedWrites, Rounds, AbortedRounds, PurgedTombstones, PurgedHistories,
	Rebuilds, RejectedWrites, UndetectedLosses, LostItems int
}

func (s *Stats) add(o Stats) {
	s.AckedWrites += o.AckedWrites
	s.Rounds += o.Rounds
	s.AbortedRounds += o.AbortedRounds
	s.PurgedTombstones += o.PurgedTombstones
	s.PurgedHistories += o.PurgedHistories
	s.Rebuilds += o.Rebuilds
	s.RejectedWrites += o.RejectedWrites
	s.UndetectedLosses += o.UndetectedLosses
	s.LostItems += o.LostItems
}

func newWorld(r Rules, m runConfig) *world {
	w := &world{rules: r, mode: m, now: 1000, lastNodeID: numNodes}
	for i := range w.nodes {
		w.nodes[i] = node{up: true, id: i, clockSkew: m.skews[i]}
	}
	return w
}

func (w *world) fail(format string, args ...any) {
	if w.violation == "" {
		w.violation = fmt.Sprintf(format, args...)
		w.log("VIOLATION %s", w.violation)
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
			args[i] = w.formatVersions(a)
		case causal.HLC:
			args[i] = formatHLC(a)
		case bitSet:
			args[i] = formatNodes(a)
		}
	}
	w.trace(fmt.Sprintf(format, args...))
}

func formatHLC(h causal.HLC) string {
	if h.Counter() == 0 {
		return fmt.Sprint(h.Millis())
	}
	return fmt.Sprintf("%d/%d", h.Millis(), h.Counter())
}

func formatNodes(s bitSet) string {
	var b strings.Builder
	for i, name := range nodeNames {
		if s.has(i) {
			b.WriteString(name)
		}
	}
	return "{" + b.String() + "}"
}

func (w *world) formatVersions(vs []causal.Version) string {
	var parts []string
	for _, v := range vs {
		kind := ""
		if v.Tombstone {
			kind = "T"
		}
		s := fmt.Sprintf("w%d%s@%d:%s", writeIndexOf(v.RequestID), kind, v.Dot.Actor, formatHLC(v.Dot.HLC))
		if !v.Past.IsZero() {
			var past []string
			for _, d := range v.Past.Vector() {
				past = append(past, fmt.Sprintf("%d:%s", d.Actor, formatHLC(d.HLC)))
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
