package sim

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// TopologyChangeKind is a kind of topology change.
type TopologyChangeKind string

// The kinds of topology changes.
const (
	Join              TopologyChangeKind = "join"       // a spare node becomes a member
	Leave             TopologyChangeKind = "leave"      // a member hands off its data and stops
	Replace           TopologyChangeKind = "supplant"   // a spare node replaces a member
	Reweigh           TopologyChangeKind = "reweigh"    // a member's weight changes
	Split             TopologyChangeKind = "cut"        // partitions are doubled
	ConcurrentChanges TopologyChangeKind = "rivals"     // two operators apply different changes at once
	Resize            TopologyChangeKind = "resize"     // a bucket's replication factor changes
	RemoveOffline     TopologyChangeKind = "removeAway" // a member is removed while down, then restarts and must depart
	// Changes in which a member loses its disk.
	RemoveDead           TopologyChangeKind = "removeDead"    // the member is removed
	ReplaceDead          TopologyChangeKind = "replaceDead"   // it rejoins under the same name with an empty disk
	ReplaceDeadWithSpare TopologyChangeKind = "supplantOld"   // a spare node replaces it
	LeaveAndDie          TopologyChangeKind = "leaveAndDie"   // it dies while leaving or handing off its data
	ReplaceRegion        TopologyChangeKind = "replaceRegion" // like ReplaceDead, for all nodes of a region
)

// TopologyChange is a planned topology change. By default, its target is chosen at run time among
// the current members.
type TopologyChange struct {
	Kind TopologyChangeKind
	At   time.Duration
	// AbortAfter, if nonzero, is the delay after which the operator aborts the change.
	AbortAfter time.Duration
	// Node, if set, is the target of a Leave or Reweigh. Weight is its new weight.
	Node   string
	Weight uint32
	// Bucket, N and Datacenters are the arguments of a Resize. Datacenters holds the replica count
	// per datacenter and may be nil.
	Bucket      string
	N           int
	Datacenters map[string]uint32
	// Region is the target of a ReplaceRegion.
	Region int
}

func (m TopologyChange) String() string {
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
	if m.AbortAfter > 0 {
		text += fmt.Sprintf(", aborted after %v", m.AbortAfter.Round(time.Millisecond))
	}
	return text
}

var (
	// losslessChanges lists the topology changes that never lose a replica that counted toward a quorum.
	losslessChanges = []TopologyChangeKind{Join, Join, Leave, Leave, Replace, Reweigh, Split, ConcurrentChanges}
	// lossyChanges lists the topology changes that permanently lose a replica.
	lossyChanges = []TopologyChangeKind{RemoveOffline, RemoveDead, ReplaceDead, ReplaceDeadWithSpare, LeaveAndDie}
)

// One plan in topologyPlanOneIn has topology changes.
const topologyPlanOneIn = 3

// addTopologyChanges adds random topology changes and the spare nodes they need.
func (p *Plan) addTopologyChanges(rng *rand.Rand) {
	p.SpareNodes = 1 + rng.IntN(2)
	for range p.SpareNodes {
		p.Clocks = append(p.Clocks, ClockSkew{})
	}
	kinds := losslessChanges
	if rng.IntN(3) == 0 {
		kinds = append(kinds[:len(kinds):len(kinds)], lossyChanges...)
	}
	for at := time.Duration(1000+rng.IntN(4000)) * time.Millisecond; at < p.Duration-3*time.Second; {
		m := TopologyChange{Kind: pick(rng, kinds...), At: at}
		if rng.IntN(5) == 0 {
			m.AbortAfter = time.Duration(1+rng.IntN(3000)) * time.Millisecond
		}
		p.TopologyChanges = append(p.TopologyChanges, m)
		at += time.Duration(2000+rng.IntN(6000)) * time.Millisecond
	}
}

// maxNodes returns the number of nodes, including spares.
func (p *Plan) maxNodes() int { return p.Nodes + p.SpareNodes }
