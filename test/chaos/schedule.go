// Package chaos injects faults into a cluster of real processes under load, records the clients'
// history, and checks it against the database's guarantees. scripts/chaos runs it.
//
// The fault schedule is derived from a seed. A Cluster applies the faults to local processes or to
// containers. Run drives the workload, injects the faults, waits for recovery, reads every item
// back and writes a report.
package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// FaultKind is a kind of fault.
type FaultKind string

// The kinds of faults.
const (
	Kill             FaultKind = "kill -9"
	Pause            FaultKind = "SIGSTOP"
	NetworkPartition FaultKind = "cut"         // both directions
	OneWayPartition  FaultKind = "one-way cut" // drops packets in one direction only
	Disconnect       FaultKind = "unplug"      // disconnects a container from its network
	SyncError        FaultKind = "fsync error"
	SyncDelay        FaultKind = "fsync delay"
	DiskFull         FaultKind = "full disk"
	RestartAll       FaultKind = "restart of all"
	DiskRollback     FaultKind = "old disk" // rolls the disk back to the start of the fault
	BitRot           FaultKind = "rot"      // corrupts some records
)

// Link is a directed network link between two nodes.
type Link struct{ From, To int }

// Event is one fault.
type Event struct {
	Index int
	// When the fault starts, relative to the start of the workload, and how long it lasts. A killed
	// node needs additional time before it serves again.
	At, Duration time.Duration
	Kind         FaultKind
	Nodes        []int  // affected nodes; for a network partition, one side
	Links        []Link // links cut by a network partition
	// FsyncDelay is the latency of an fsync. FreeBytes is the space left on a full disk.
	FsyncDelay time.Duration
	FreeBytes  int64
}

// String describes the fault and its targets, numbering nodes from 1.
func (e Event) String() string {
	names := make([]string, len(e.Nodes))
	for i, n := range e.Nodes {
		names[i] = nodeName(n)
	}
	text := fmt.Sprintf("%s %s", e.Kind, strings.Join(names, ","))
	switch e.Kind {
	case NetworkPartition, OneWayPartition:
		var links []string
		for _, l := range e.Links {
			switch back := (Link{l.To, l.From}); {
			case !slices.Contains(e.Links, back):
				links = append(links, fmt.Sprintf("%d>%d", l.From+1, l.To+1))
			case l.From < l.To:
				links = append(links, fmt.Sprintf("%d-%d", l.From+1, l.To+1))
			}
		}
		text = fmt.Sprintf("%s %s", e.Kind, strings.Join(links, " "))
	case SyncDelay:
		text += fmt.Sprintf(" of %v", e.FsyncDelay)
	case DiskFull:
		text += fmt.Sprintf(" with %d KiB free", e.FreeBytes>>10)
	}
	return text
}

// stopsNodes reports whether the fault may keep its nodes down.
func (e Event) stopsNodes() bool {
	return e.Kind == Kill || e.Kind == RestartAll || corruptingFaults[e.Kind]
}

func nodeName(i int) string { return fmt.Sprintf("n%d", i+1) }

// ScheduleOptions holds the parameters of a schedule.
type ScheduleOptions struct {
	Seed     uint64
	Duration time.Duration
	Nodes    int
	Kinds    []FaultKind
	// MinGap and MaxGap bound the time between the starts of two faults.
	MinGap, MaxGap time.Duration
}

// Bounds on the duration of a fault.
const (
	minFaultDuration = time.Second
	maxFaultDuration = 9 * time.Second
)

// GenerateSchedule generates a deterministic fault schedule. Every kind occurs once before any repeats.
// Faults may overlap, but a node's process or disk has one fault at a time where possible, except
// for RestartAll. All faults end within the plan's duration.
func GenerateSchedule(p ScheduleOptions) []Event {
	if len(p.Kinds) == 0 || p.Nodes < 2 {
		return nil
	}
	rng := rand.New(rand.NewPCG(p.Seed, 0))
	var events []Event
	var deck []FaultKind
	busy := make([]time.Duration, p.Nodes) // when each node is free again
	repairedAt := time.Duration(0)         // when all replicas are intact again
	for at := randomFaultGap(rng, p); at+minFaultDuration <= p.Duration; at += randomFaultGap(rng, p) {
		if len(deck) == 0 {
			deck = slices.Clone(p.Kinds)
			rng.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
		}
		next := slices.IndexFunc(deck, func(k FaultKind) bool { return !corruptingFaults[k] || at >= repairedAt })
		if next < 0 {
			continue // only corrupting faults remain in the deck
		}
		e := Event{
			Index: len(events), At: at, Kind: deck[next],
			Duration: min(minFaultDuration+time.Duration(rng.Int64N(int64(maxFaultDuration-minFaultDuration))),
				p.Duration-at).Truncate(time.Millisecond),
		}
		deck = slices.Delete(deck, next, next+1)
		if corruptingFaults[e.Kind] {
			repairedAt = e.At + e.Duration + minCorruptionGap
		}
		e.chooseTargets(rng, p.Nodes, busy)
		events = append(events, e)
	}
	return events
}

func randomFaultGap(rng *rand.Rand, p ScheduleOptions) time.Duration {
	d := p.MinGap
	if spread := p.MaxGap - p.MinGap; spread > 0 {
		d += time.Duration(rng.Int64N(int64(spread)))
	}
	return max(d, 100*time.Millisecond).Truncate(time.Millisecond)
}

// recoveryTime is how long after a fault its node is spared further process and disk faults.
const recoveryTime = 2 * time.Second

// chooseTargets picks the targets and severity of a fault.
func (e *Event) chooseTargets(rng *rand.Rand, nodes int, busy []time.Duration) {
	order := rng.Perm(nodes)
	switch e.Kind {
	case RestartAll:
		e.Nodes = slices.Sorted(slices.Values(order))
		e.Duration = min(e.Duration, minFaultDuration+time.Duration(rng.Int64N(int64(2*time.Second))))
		return
	case NetworkPartition, OneWayPartition:
		e.choosePartition(rng, order)
		return
	case Disconnect:
	case SyncDelay:
		e.FsyncDelay = time.Duration(5+rng.IntN(200)) * time.Millisecond
	case DiskFull:
		e.FreeBytes = []int64{256 << 10, 8 << 20, 200 << 20}[rng.IntN(3)]
	}
	at := order[0]
	for _, n := range order {
		if busy[n] <= e.At {
			at = n
			break
		}
	}
	e.Nodes = []int{at}
	busy[at] = max(busy[at], e.At+e.Duration+recoveryTime)
}

// choosePartition picks the shape of a network partition: one link, one isolated node, or a split
// into two groups.
func (e *Event) choosePartition(rng *rand.Rand, order []int) {
	side := 1
	rest := order[1:]
	switch rng.IntN(3) {
	case 0:
		rest = order[1:2]
	case 1:
		if len(order) > 3 {
			side = 2
			rest = order[2:]
		}
	}
	e.Nodes = slices.Clone(order[:side])
	outward := rng.IntN(2) == 0
	for _, a := range e.Nodes {
		for _, b := range rest {
			if e.Kind == NetworkPartition || outward {
				e.Links = append(e.Links, Link{a, b})
			}
			if e.Kind == NetworkPartition || !outward {
				e.Links = append(e.Links, Link{b, a})
			}
		}
	}
}
