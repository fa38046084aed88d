package sim

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// MoveKind is a kind of topology change.
type MoveKind string

// The kinds of topology changes.
const (
	Join              MoveKind = "join"       // a spare node becomes a member
	Leave             MoveKind = "leave"      // a member hands off its data and stops
	Replace           MoveKind = "supplant"   // a spare node replaces a member
	Reweigh           MoveKind = "reweigh"    // a member's weight changes
	Split             MoveKind = "cut"        // partitions are doubled
	ConcurrentChanges MoveKind = "rivals"     // two operators apply different changes at once
	Resize            MoveKind = "resize"     // a bucket's replication factor changes
	RemoveOffline     MoveKind = "removeAway" // a member is removed while down, then restarts and must depart
	// Changes in which a member loses its disk.
	RemoveDead           MoveKind = "removeDead"  // the member is removed
	ReplaceDead          MoveKind = "replaceDead" // it rejoins under the same name with an empty disk
	ReplaceDeadWithSpare MoveKind = "supplantOld" // a spare node replaces it
	LeaveAndDie          MoveKind = "leaveAndDie" // it dies while leaving or handing off its data
)

// Move is a planned topology change. By default, its target is chosen at run time among the current
// members.
type Move struct {
	Kind MoveKind
	At   time.Duration
	// Abort, if nonzero, is the delay after which the operator aborts the change.
	Abort time.Duration
	// Node and Weight, if set, are the member and the new weight of a Reweigh.
	Node   string
	Weight uint32
	// Bucket, N and Datacenters are the arguments of a Resize. Datacenters holds the replica count
	// per datacenter and may be nil.
	Bucket      string
	N           int
	Datacenters map[string]uint32
}

func (m Move) String() string {
	text := fmt.Sprintf("%s at %v", m.Kind, m.At.Round(time.Millisecond))
	if m.Kind == Reweigh && m.Node != "" {
		text += fmt.Sprintf(", %s to weight %d", m.Node, m.Weight)
	}
	if m.Kind == Resize {
		text += fmt.Sprintf(", %s to N=%d", m.Bucket, m.N)
		if m.Datacenters != nil {
			text += fmt.Sprintf(", %v", m.Datacenters)
		}
	}
	if m.Abort > 0 {
		text += fmt.Sprintf(", aborted after %v", m.Abort.Round(time.Millisecond))
	}
	return text
}

var (
	// lossless lists the topology changes that never lose a replica that counted toward a quorum.
	lossless = []MoveKind{Join, Join, Leave, Leave, Replace, Reweigh, Split, ConcurrentChanges}
	// lossy lists the topology changes that permanently lose a replica.
	lossy = []MoveKind{RemoveOffline, RemoveDead, ReplaceDead, ReplaceDeadWithSpare, LeaveAndDie}
)

// One plan in movesEvery has topology changes.
const movesEvery = 3

// moves adds random topology changes and the spare nodes they need.
func (p *Plan) moves(rng *rand.Rand) {
	p.Spare = 1 + rng.IntN(2)
	for range p.Spare {
		p.Clocks = append(p.Clocks, Clock{})
	}
	kinds := lossless
	if rng.IntN(3) == 0 {
		kinds = append(kinds[:len(kinds):len(kinds)], lossy...)
	}
	for at := time.Duration(1000+rng.IntN(4000)) * time.Millisecond; at < p.Length-3*time.Second; {
		m := Move{Kind: pick(rng, kinds...), At: at}
		if rng.IntN(5) == 0 {
			m.Abort = time.Duration(1+rng.IntN(3000)) * time.Millisecond
		}
		p.Moves = append(p.Moves, m)
		at += time.Duration(2000+rng.IntN(6000)) * time.Millisecond
	}
}

// maxNodes returns the number of nodes, including spares.
func (p *Plan) maxNodes() int { return p.Nodes + p.Spare }
