package survival

import (
	"math"
	"slices"

	"github.com/starling-db/starling/ring"
)

// Remaining returns the further losses that a replication group survives while the missing nodes do not
// count. The result does not describe local quorums. affected lists the missing nodes that own a
// partition of the group.
func Remaining(e *ring.Epoch, group int, missing map[ring.NodeID]bool) (t Tolerance, affected map[ring.NodeID]bool) {
	names := e.Base.Datacenters()
	t.Nodes, affected = math.MaxInt, map[ring.NodeID]bool{}
	for _, name := range names {
		t.Datacenters = append(t.Datacenters, Datacenter{Name: name})
	}
	quorum := ring.RequiredResponses(ring.Majority, e.Replicas(group))
	counts := make([]int, len(names))
	for p := range e.Partitions() {
		clear(counts)
		present := 0
		for _, id := range e.Owners(p, group) {
			if missing[id] {
				affected[id] = true
				continue
			}
			name, _ := e.Base.DatacenterOf(id)
			counts[slices.Index(names, name)]++
			present++
		}
		t.Nodes = min(t.Nodes, present-quorum)
		for i, count := range counts {
			d := &t.Datacenters[i]
			d.Required = d.Required || present-count < quorum
			d.OnlyCopy = d.OnlyCopy || count > 0 && count == present
		}
	}
	// A datacenter that is missing altogether cannot be lost again. With two datacenters, the description of
	// the other one needs both.
	if remaining := withPresentNodes(t.Datacenters, e.Base, missing); len(remaining) > 1 {
		t.Datacenters = remaining
	}
	return t, affected
}

func withPresentNodes(datacenters []Datacenter, l *ring.Layout, missing map[ring.NodeID]bool) []Datacenter {
	return slices.DeleteFunc(slices.Clone(datacenters), func(d Datacenter) bool {
		return !slices.ContainsFunc(l.Members(), func(m ring.Member) bool {
			return !missing[m.ID] && ring.Datacenter(m.Zone) == d.Name
		})
	})
}

// Health counts the partitions that lack replicas for at least one of several quorum settings.
type Health struct {
	// UnderReplicated counts the partitions with an owner that is down or incomplete.
	UnderReplicated int
	// Unavailable counts the partitions whose live owners form no read quorum or no write quorum. A local
	// level needs a quorum in any one datacenter.
	Unavailable int
	// Failing holds the settings that have an unavailable partition.
	Failing map[ring.Quorums]bool
}

// PartitionHealth examines the current owners of all partitions. It does no work if no node is down or
// incomplete.
func PartitionHealth(e *ring.Epoch, settings []ring.Quorums, down, incomplete map[ring.NodeID]bool) Health {
	if len(down)+len(incomplete) == 0 {
		return Health{}
	}
	h := Health{Failing: map[ring.Quorums]bool{}}
	isDown := func(id ring.NodeID) bool { return down[id] }
	isUp := func(id ring.NodeID) bool { return !down[id] }
	isIncomplete := func(id ring.NodeID) bool { return incomplete[id] }
	for p := range e.Partitions() {
		underReplicated, unavailable := false, false
		for _, q := range settings {
			owners := e.Owners(p, q.N)
			if !slices.ContainsFunc(owners, isDown) {
				underReplicated = underReplicated || slices.ContainsFunc(owners, isIncomplete)
				continue
			}
			underReplicated = true
			read := ring.Quorums{N: q.N, W: q.R} // a level needs the same owners for reads as for writes
			if !e.HoldsWriteQuorum(p, q, isUp) || !e.HoldsWriteQuorum(p, read, isUp) {
				unavailable, h.Failing[q] = true, true
			}
		}
		if underReplicated {
			h.UnderReplicated++
		}
		if unavailable {
			h.Unavailable++
		}
	}
	return h
}
