package client

import (
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/encoding/spelling"
	"github.com/starling-db/starling/ring"
)

// Datacenters maps datacenter names to the number of replicas that each stores. A datacenter that
// is not listed stores none. An empty map spreads the replicas evenly across all datacenters.
type Datacenters map[string]int

// String formats the map as in "eu=3,us=2", sorted by name.
func (d Datacenters) String() string { return ring.Centers(d.proto()).String() }

func (d Datacenters) proto() map[string]uint32 {
	out := make(map[string]uint32, len(d))
	for name, n := range d {
		out[name] = saturateUint32(n)
	}
	return out
}

func datacentersFromProto(m map[string]uint32) Datacenters {
	if len(m) == 0 {
		return nil
	}
	out := make(Datacenters, len(m))
	for name, n := range m {
		out[name] = int(n)
	}
	return out
}

// checkDatacenter returns a warning if the cluster has no datacenter of that name, and otherwise "".
func checkDatacenter(name string, t *topology) string {
	if name == "" || t.epoch == nil { // a node that has not joined a cluster does not know its datacenters
		return ""
	}
	known := slices.Clone(t.epoch.Base.Datacenters())
	for _, n := range t.nodes {
		known = append(known, n.datacenter)
	}
	if slices.Contains(known, name) {
		return ""
	}
	slices.Sort(known)
	known = slices.DeleteFunc(slices.Compact(known), func(k string) bool { return k == "" })
	problem := fmt.Sprintf("the cluster has no datacenter %q", name)
	if len(known) == 0 {
		return problem + ": none of its zones has the form DATACENTER/ZONE"
	}
	if nearest := spelling.Nearest(name, known); nearest != "" {
		return problem + ": did you mean " + nearest + "?"
	}
	return problem + ": its datacenters are " + strings.Join(known, ", ")
}
