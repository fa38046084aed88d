// Package survival determines which losses of nodes and datacenters a placement of replicas survives.
// It considers the worst partition, and counts only owners, as strict quorums do.
package survival

import (
	"fmt"
	"slices"

	"github.com/starling-db/starling/ring"
)

// Placement is the replication of a bucket.
type Placement struct {
	// N is the replication factor.
	N int
	// Centers holds the replicas per datacenter. If it is empty, the replicas are spread evenly.
	Centers ring.Centers
}

// String formats the placement as in "N=3" or "eu=3,us=2".
func (p Placement) String() string {
	if len(p.Centers) == 0 {
		return fmt.Sprintf("N=%d", p.N)
	}
	return p.Centers.String()
}

// Tolerance describes the losses that a placement survives in one ring layout.
type Tolerance struct {
	// Nodes is the number of nodes whose loss always leaves a quorum. It is negative if the layout
	// has too few nodes for a quorum.
	Nodes int
	// Datacenters lists all datacenters of the layout, sorted by name.
	Datacenters []Datacenter
}

// Datacenter describes how a placement depends on one datacenter.
type Datacenter struct {
	// Name is the datacenter's name.
	Name string
	// MinReplicas and MaxReplicas bound the number of replicas of one partition in the datacenter.
	MinReplicas, MaxReplicas int
	// Required is true if some partition has no quorum without the datacenter.
	Required bool
	// OnlyCopy is true if some partition has no replica elsewhere.
	OnlyCopy bool
}

// LocalNodes returns the number of the datacenter's nodes whose loss always leaves a local quorum. It
// is negative if some partition has no replica there.
func (d Datacenter) LocalNodes() int {
	return d.MinReplicas - ring.RequiredResponses(ring.LocalQuorum, d.MinReplicas)
}

// Of returns the tolerance of a placement in a layout.
func Of(l *ring.Layout, p Placement) Tolerance {
	datacenters, owners := countPlaced(l, p.Centers)
	if owners == 0 { // the ring ignores a placement whose datacenters have no nodes
		datacenters, owners = countSpread(l, p.N)
	}
	spare := owners - ring.RequiredResponses(ring.Majority, p.N)
	for i := range datacenters {
		d := &datacenters[i]
		d.Required = d.MaxReplicas > spare
		d.OnlyCopy = d.MaxReplicas == owners
	}
	return Tolerance{Nodes: spare, Datacenters: datacenters}
}

func countPlaced(l *ring.Layout, centers ring.Centers) (datacenters []Datacenter, owners int) {
	for _, name := range l.Datacenters() {
		replicas := min(int(centers[name]), l.NodesIn(name))
		datacenters = append(datacenters, Datacenter{Name: name, MinReplicas: replicas, MaxReplicas: replicas})
		owners += replicas
	}
	return datacenters, owners
}

func countSpread(l *ring.Layout, n int) (datacenters []Datacenter, owners int) {
	names := l.Datacenters()
	for _, name := range names {
		datacenters = append(datacenters, Datacenter{Name: name, MinReplicas: n})
	}
	counts := make([]int, len(names))
	for p := range l.Partitions() {
		clear(counts)
		for _, id := range l.Owners(p, n) {
			name, _ := l.DatacenterOf(id)
			counts[slices.Index(names, name)]++
		}
		for i, count := range counts {
			d := &datacenters[i]
			d.MinReplicas = min(d.MinReplicas, count)
			d.MaxReplicas = max(d.MaxReplicas, count)
		}
	}
	return datacenters, len(l.Owners(0, n))
}

// Datacenter returns the named datacenter, or the zero value if the layout has no such datacenter.
func (t Tolerance) Datacenter(name string) Datacenter {
	for _, d := range t.Datacenters {
		if d.Name == name {
			return d
		}
	}
	return Datacenter{}
}

// MetadataRequires returns the datacenters that have at least half of the members. Without such a
// datacenter, the others can neither create buckets nor change the topology.
func MetadataRequires(l *ring.Layout) (names []string) {
	for _, name := range l.Datacenters() {
		if 2*l.NodesIn(name) >= len(l.Members()) {
			names = append(names, name)
		}
	}
	return names
}
