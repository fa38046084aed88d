package doctor

import (
	"fmt"
	"maps"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/survival"
	"github.com/starling-db/starling/ring"
)

// missingReplicas returns the members that cannot count toward a write quorum, and those that lack some of
// their data.
func missingReplicas(s *clusterState) (down, incomplete map[ring.NodeID]bool) {
	down, incomplete = map[ring.NodeID]bool{}, map[ring.NodeID]bool{}
	links := newLinkReports(s.status)
	for _, n := range s.status.Nodes {
		// During a rebalance, nodes stream ranges that they do not own yet.
		streaming := n.MissingRanges > 0 && !s.epoch.Joint()
		switch {
		case links.cutOff[n.Name]: // another member reaches it
		case n.Liveness != client.Alive || !n.Ready, links.reachedByNone(n.Name):
			down[n.ID] = true
		case n.Reason != "": // a node with a full or stalled disk can be ready
			down[n.ID] = true
		case streaming || n.Lag != nil && n.Lag.Rebuilding > 0:
			incomplete[n.ID] = true
		}
	}
	return down, incomplete
}

// degradedFinding reports the further losses that a placement survives while some of its owners are down
// or incomplete. It returns false if none is.
func (g *placedBuckets) degradedFinding(s *clusterState, down, incomplete map[ring.NodeID]bool) (Finding, bool) {
	if len(down)+len(incomplete) == 0 {
		return Finding{}, false
	}
	group := s.replicationGroup(g.buckets[0])
	missing := maps.Clone(down)
	maps.Copy(missing, incomplete)
	tolerance, affected := survival.Remaining(s.epoch, group, missing)
	if len(affected) == 0 {
		return Finding{}, false
	}
	f := Finding{
		State: StateWarn,
		Help:  fmt.Sprintf("do not stop another node; with all replicas, %v", g.tolerance),
	}
	var downNames, incompleteNames, causes []string
	for _, n := range s.status.Nodes {
		if !affected[n.ID] {
			continue
		}
		f.Nodes = append(f.Nodes, n.Name)
		if down[n.ID] {
			downNames = append(downNames, n.Name)
		} else {
			incompleteNames = append(incompleteNames, n.Name)
		}
	}
	if len(downNames) > 0 {
		causes = append(causes, joinNames(downNames)+" unavailable")
	}
	qualifier := ""
	if len(incompleteNames) > 0 {
		// Nodes do not report which partitions they lack, so the tolerance is a lower bound.
		causes, qualifier = append(causes, joinNames(incompleteNames)+" still receiving data"), "at worst "
		if live, _ := survival.Remaining(s.epoch, group, down); live.Nodes >= 0 {
			tolerance.Nodes = max(tolerance.Nodes, 0)
		}
	}
	if tolerance.Nodes < 0 {
		f.State = StateFail
	}
	f.Message = fmt.Sprintf("%v (%s): with %s, %s%v",
		g.placement, joinBucketNames(g.bucketNames()), strings.Join(causes, " and "), qualifier, tolerance)
	return f, true
}
