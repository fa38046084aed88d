package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/survival"
	"github.com/starling-db/starling/ring"
)

// plannedSurvival describes the losses that each placement survives after a planned rebalance, and
// warns of those that it survives only before.
func plannedSurvival(snap *metadata.Snapshot, joint *ring.Epoch) (lines, warnings []string) {
	renames := metadata.FindRenames(joint.Base, joint.Next)
	buckets := map[int][]string{}
	for _, b := range snap.Buckets() {
		group := joint.Column(b.ID, b.ReplicationGroup)
		buckets[group] = append(buckets[group], b.Name)
	}
	for _, group := range slices.Sorted(maps.Keys(buckets)) {
		resized, _ := joint.Resized(group)
		current := survival.Placement{N: joint.Replicas(group), Centers: resized.Centers}
		next := survival.Placement{N: joint.NextReplicas(group), Centers: resized.NextCenters}
		after := survival.Of(joint.Next, next)
		line := fmt.Sprintf("%v: %v", next, after)
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
		before := survival.Of(joint.Base, current)
		for i, d := range before.Datacenters {
			before.Datacenters[i].Name = renames.Name(d.Name)
		}
		regressions := survival.Regressions(before, after)
		if len(regressions) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s will tolerate fewer failures: %s; "+
				"to choose another placement, run starling cluster replicas",
				summarizeBuckets(buckets[group]), strings.Join(regressions, "; ")))
		}
	}
	return lines, append(warnings, metadataMajorityWarnings(joint, renames)...)
}

// metadataMajorityWarnings warns if a rebalance makes the members' majority depend on a datacenter.
func metadataMajorityWarnings(joint *ring.Epoch, renames metadata.Renames) []string {
	before := survival.MetadataRequires(joint.Base)
	for i, name := range before {
		before[i] = renames.Name(name)
	}
	added := slices.DeleteFunc(survival.MetadataRequires(joint.Next),
		func(name string) bool { return slices.Contains(before, name) })
	if len(added) == 0 || len(joint.Next.Datacenters()) == 1 {
		return nil
	}
	return []string{"losing " + survival.Alternatives(added) +
		" will leave no majority of the members, which bucket creation and topology changes require"}
}

func summarizeBuckets(names []string) string {
	if len(names) == 1 {
		return fmt.Sprintf("bucket %q", names[0])
	}
	return fmt.Sprintf("bucket %q and %d more", slices.Max(names), len(names)-1)
}
