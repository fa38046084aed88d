package ring

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Centers maps datacenter names to the number of replicas that each holds, which is at least one. A
// datacenter that is not listed holds none. A nil map spreads the replicas evenly across
// datacenters. The map is shared and must not be modified once an epoch refers to it.
type Centers map[string]uint32

// Replicas returns the total number of replicas.
func (c Centers) Replicas() (n int) {
	for _, replicas := range c {
		n += int(replicas)
	}
	return n
}

// String formats the map as in "eu=3,us=2", sorted by name.
func (c Centers) String() string {
	parts := make([]string, 0, len(c))
	for _, name := range slices.Sorted(maps.Keys(c)) {
		parts = append(parts, fmt.Sprintf("%s=%d", name, c[name]))
	}
	return strings.Join(parts, ",")
}

// Fault explains why c is not a valid placement of n replicas. It returns "" if c is valid.
func (c Centers) Fault(n int) string {
	if len(c) == 0 && n > MaxReplicas {
		return fmt.Sprintf("the replication factor must be 1 to %d, got %d; "+
			"for up to %d, give the replicas per datacenter, such as eu=3,us=3,ap=3", MaxReplicas, n, MaxPlacedReplicas)
	}
	if len(c) > MaxPlacedDatacenters {
		return fmt.Sprintf("too many datacenters: %d (maximum %d)", len(c), MaxPlacedDatacenters)
	}
	sum := 0
	for name, replicas := range c {
		switch {
		case len(name) > MaxZoneBytes:
			return fmt.Sprintf("datacenter name is too long: %d bytes (maximum %d)", len(name), MaxZoneBytes)
		case replicas < 1 || replicas > MaxReplicas:
			return fmt.Sprintf("invalid replica count for datacenter %q: got %d, must be 1 to %d",
				name, replicas, MaxReplicas)
		}
		if sum += int(replicas); sum > MaxPlacedReplicas {
			return fmt.Sprintf("per-datacenter replica counts %v add up to more than the maximum of %d", c, MaxPlacedReplicas)
		}
	}
	if c != nil && sum != n {
		return fmt.Sprintf("replica counts %v add up to %d, but must add up to the replication factor %d", c, sum, n)
	}
	return ""
}

// MostPartitions returns the highest number of partitions that one node owns for a bucket with n
// replicas, placed as in centers.
func (l *Layout) MostPartitions(n int, centers Centers) int {
	placed := newPlacement(l, n, centers)
	counts := make([]int, len(l.Members()))
	for p := range l.Partitions() {
		for _, member := range placed.ownerIndexes(p) {
			counts[member]++
		}
	}
	return slices.Max(counts)
}
