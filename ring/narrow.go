package ring

import (
	"maps"
	"slices"
)

// Wide reports whether the group has more than [MaxReplicas] replicas before or after the current
// rebalance. Releases up to 0.5 cannot decode such a group.
func (r Resized) Wide() bool { return max(r.N, r.Next) > MaxReplicas }

// ForNarrowClients is like [Epoch.ForClients] for clients that cannot decode wide groups. Such a group
// keeps its number and MaxReplicas of its owners, which is enough to route a request to an owner, but
// not to count a quorum. All other groups are exact.
func (e *Epoch) ForNarrowClients() *Epoch {
	out := e.ForClients()
	for i := range out.dedicatedGroups {
		c := &out.dedicatedGroups[i]
		if !c.Wide() {
			continue
		}
		c.N, c.Centers = min(c.N, MaxReplicas), c.Centers.narrowed()
		c.Next, c.NextCenters = min(c.Next, MaxReplicas), c.NextCenters.narrowed()
		c.base = newPlacement(e.Base, c.N, c.Centers)
		if e.Joint() {
			c.next = newPlacement(e.Next, c.Next, c.NextCenters)
		}
	}
	return out
}

// narrowed returns c with at most MaxReplicas replicas. Every datacenter keeps one, so that its clients
// find a local owner. A datacenter with a majority keeps that if possible, so that their tools do not
// take its loss for harmless.
func (c Centers) narrowed() Centers {
	out, names := maps.Clone(c), slices.Sorted(maps.Keys(c))
	spare := func(name string) int {
		if 2*int(c[name]) > c.Replicas() {
			return int(out[name]) - (MaxReplicas/2 + 1)
		}
		return int(out[name]) - 1
	}
	for out.Replicas() > MaxReplicas {
		names = slices.DeleteFunc(names, func(name string) bool { return out[name] == 1 })
		out[slices.MaxFunc(names, func(a, b string) int { return spare(a) - spare(b) })]--
	}
	return out
}
