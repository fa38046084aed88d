package doctor

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/survival"
	"github.com/starling-db/starling/ring"
)

// placedBuckets is a set of buckets with the same placement.
type placedBuckets struct {
	placement survival.Placement
	tolerance survival.Tolerance
	buckets   []client.Bucket
}

// checkPlacements reports the losses that each placement survives in the cluster's current state.
func checkPlacements(s *clusterState) (findings []Finding) {
	if s.layout == nil {
		return nil
	}
	groups := groupByPlacement(s.layout, s.buckets)
	var down, incomplete map[ring.NodeID]bool
	if s.epoch != nil {
		down, incomplete = missingReplicas(s)
	}
	for _, g := range groups {
		f, degraded := g.degradedFinding(s, down, incomplete)
		if !degraded {
			f = g.finding()
		}
		findings = append(findings, f)
	}
	if len(s.layout.Datacenters()) == 1 {
		return findings
	}
	if required := survival.MetadataRequires(s.layout); len(required) > 0 {
		findings = append(findings, Finding{
			State: StateWarn,
			Message: "losing " + survival.Alternatives(required) +
				" leaves no majority of the members, which bucket creation and topology changes require",
			Help: "use three datacenters that each have fewer than half of the nodes, " +
				"or be prepared to run starling cluster evacuate DC",
		})
	}
	return append(findings, txnRecordPlacementFindings(groups)...)
}

func groupByPlacement(l *ring.Layout, buckets []client.Bucket) (groups []*placedBuckets) {
	byName := map[string]*placedBuckets{}
	for _, b := range buckets {
		p := survival.Placement{N: b.N, Centers: ring.Centers{}}
		for name, replicas := range b.Datacenters {
			p.Centers[name] = uint32(replicas)
		}
		g := byName[p.String()]
		if g == nil {
			g = &placedBuckets{placement: p, tolerance: survival.Of(l, p)}
			byName[p.String()] = g
		}
		g.buckets = append(g.buckets, b)
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		groups = append(groups, byName[name])
	}
	return groups
}

func (g *placedBuckets) bucketNames() (names []string) {
	for _, b := range g.buckets {
		names = append(names, b.Name)
	}
	return names
}

func (g *placedBuckets) finding() Finding {
	names := g.bucketNames()
	f := Finding{State: StateOK, Message: fmt.Sprintf("%v (%s): %v", g.placement, joinBucketNames(names), g.tolerance)}
	if strict := bucketNames(g.buckets, needsEveryOwner); len(strict) > 0 && g.tolerance.Nodes > 0 {
		f.Message += "; however, the default R or W of " + joinBucketNames(strict) + " needs every replica"
	}
	if len(g.tolerance.Datacenters) > 1 && g.isFragile() {
		f.State = StateWarn
		f.Help = "choose the number of replicas in each datacenter; see starling cluster replicas --help"
	}
	return f
}

// isFragile reports whether the placement probably tolerates less than its user expects.
func (g *placedBuckets) isFragile() bool {
	usesLocalQuorums := slices.ContainsFunc(g.buckets, func(b client.Bucket) bool {
		return needsLocalQuorum(b.R) || needsLocalQuorum(b.W)
	})
	for _, d := range g.tolerance.Datacenters {
		if d.MaxReplicas == 0 || d.LocalNodes() > 0 {
			continue
		}
		// Spreading has cost the local redundancy without making the datacenter dispensable.
		thinned := len(g.placement.Centers) == 0 && d.Required
		if thinned || usesLocalQuorums {
			return true
		}
	}
	return g.tolerance.Nodes < 0
}

func needsLocalQuorum(l client.Level) bool { return l == client.LocalQuorum || l == client.EachQuorum }

// txnRecordPlacementFindings warns if transaction records depend on a datacenter that a linearizable
// bucket can do without.
func txnRecordPlacementFindings(groups []*placedBuckets) (findings []Finding) {
	at := slices.IndexFunc(groups, func(g *placedBuckets) bool {
		return slices.ContainsFunc(g.buckets, func(b client.Bucket) bool { return b.Internal })
	})
	if at < 0 {
		return nil
	}
	records := groups[at]
	for _, g := range groups {
		var linearizable, required []string
		for _, b := range g.buckets {
			if b.Conflict == client.ConflictLinearizable {
				linearizable = append(linearizable, b.Name)
			}
		}
		for _, d := range g.tolerance.Datacenters {
			if !d.Required && records.tolerance.Datacenter(d.Name).Required {
				required = append(required, d.Name)
			}
		}
		if len(linearizable) == 0 || len(required) == 0 {
			continue
		}
		counts := cmp.Or(g.placement.Centers.String(), strconv.Itoa(g.placement.N))
		findings = append(findings, Finding{
			State: StateWarn,
			Message: fmt.Sprintf("losing %s blocks transactions and locked items in %s, "+
				"because transaction records have the placement %v",
				survival.Alternatives(required), joinBucketNames(linearizable), records.placement),
			Help: "run starling cluster replicas " + quoteArgs("_transactions", counts) +
				", then run starling cluster plan",
		})
	}
	return findings
}
