package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// datacenterQuorum is the quorum required of an item's owners in one datacenter. During a
// rebalance, the current and the next ring layout each have a separate datacenterQuorum.
type datacenterQuorum struct {
	quorum.OwnerSet
	name        string // name of the datacenter
	layoutIndex int    // 0 for the current ring layout, 1 for the target layout of a rebalance
}

// initDatacenterQuorums sets up the quorums of a per-datacenter consistency level, and does nothing
// for other levels. Each datacenter that the level covers needs its own quorum, in both layouts
// during a rebalance. For LocalOne and LocalQuorum, it returns an error if this node's datacenter
// has no owner of the item.
func (pl *placement) initDatacenterQuorums(op string, level int, self ring.NodeID) error {
	if !ring.IsPerDatacenter(level) {
		return nil
	}
	selfDC, _ := pl.epoch.DatacenterOf(self)
	layouts := [][]ring.Group{pl.epoch.Groups(pl.partition, pl.group)}
	if pl.epoch.Joint() {
		layouts = append(layouts, pl.epoch.NextGroups(pl.partition, pl.group))
	}
	for layout, datacenters := range layouts {
		numBefore, localDC := len(pl.dcQuorums), selfDC
		// The rebalance may move this node to a datacenter with a new name, which the current
		// layout does not know. In that case, use the node's old datacenter for the current layout.
		if layout == 0 && pl.epoch.Base.NodesIn(selfDC) == 0 {
			if oldDC, member := pl.epoch.Base.DatacenterOf(self); member {
				localDC = oldDC
			}
		}
		for _, dc := range datacenters {
			if ring.IsLocal(level) && dc.Datacenter != localDC {
				continue
			}
			set := pl.ownerSet(dc.Owners)
			set.QuorumSize = ring.RequiredResponses(level, set.N)
			// By default, a read writes its result back to just enough owners to intersect every
			// quorum. Here it must write to a full quorum, because rebalancing relies on a full
			// quorum holding the result.
			set.WriteBackQuorum = set.QuorumSize
			pl.dcQuorums = append(pl.dcQuorums, datacenterQuorum{set, dc.Datacenter, layout})
		}
		if len(pl.dcQuorums) == numBefore {
			return &QuorumError{
				Op: op, Kind: ErrTooFewLiveReplicas, Count: quorum.Count{Required: 1}, Datacenter: selfDC,
				Err: noLocalOwnerError(selfDC, datacenters),
			}
		}
	}
	return nil
}

// noLocalOwnerError returns an error that names the datacenters that have owners.
func noLocalOwnerError(selfDC string, datacenters []ring.Group) error {
	var names []string
	for _, dc := range datacenters {
		names = append(names, fmt.Sprintf("%q", dc.Datacenter))
	}
	return fmt.Errorf(
		"the item has no owner in datacenter %q; use a non-local consistency level, or send the request to a node in %s",
		selfDC, strings.Join(names, " or "),
	)
}

// ownerSets returns the groups of owners that must each reach a quorum at the given consistency
// level, or nil if one quorum of all owners suffices. If a rebalance changes the bucket's N, the
// old and the new owners can have different quorum sizes.
func (pl *placement) ownerSets(level int) (sets []quorum.OwnerSet) {
	for _, c := range pl.dcQuorums {
		sets = append(sets, c.OwnerSet)
	}
	if pl.dcQuorums == nil {
		for layout, set := range pl.layoutOwnerSets {
			set.QuorumSize = pl.requiredResponses(level)
			if next := pl.epoch.NextReplicas(pl.group); layout == 1 && next != pl.epoch.Replicas(pl.group) {
				set.QuorumSize = ring.RequiredResponses(level, next)
			}
			sets = append(sets, set)
		}
	}
	return sets
}

// datacenter returns the name of the datacenter whose owners form pl.dcQuorums[set]. It returns ""
// unless the consistency level is per-datacenter.
func (pl *placement) datacenter(set int) string {
	if pl.dcQuorums == nil {
		return ""
	}
	return pl.dcQuorums[set].name
}

// quorumCountToReport returns the numbers of required, received and live replicas to report to the
// client. worst is the count of the owner set that is farthest from its quorum, and countOn returns
// the count of any one set.
//
// The result is worst unless the consistency level is per-datacenter. In that case it is the sum
// over the datacenters. During a rebalance, each ring layout has its own sum, and the result is the
// sum with fewer answers.
func (pl *placement) quorumCountToReport(worst quorum.Count, countOn func(set int) quorum.Count) quorum.Count {
	if pl.dcQuorums == nil {
		return worst
	}
	var sums [2]quorum.Count
	for set, c := range pl.dcQuorums {
		count, sum := countOn(set), &sums[c.layoutIndex]
		sum.Required += count.Required
		sum.Received += count.Received
		sum.Live += count.Live
	}
	if pl.epoch.Joint() && sums[1].Received < sums[0].Received {
		return sums[1]
	}
	return sums[0]
}

// quorumError returns the error for a request that did not reach its quorum.
func (pl *placement) quorumError(op string, kind error, tally interface {
	WorstSetProgress() quorum.Count
	WorstSet() int
}, causes []NodeFailure, err error) error {
	return &QuorumError{
		Op: op, Kind: kind, Count: tally.WorstSetProgress(), Datacenter: pl.datacenter(tally.WorstSet()),
		Causes: causes, Err: err,
	}
}

// isMultiDatacenter reports whether a ring has more than one datacenter.
func isMultiDatacenter(epoch *ring.Epoch) bool {
	return len(epoch.Base.Datacenters()) > 1 || epoch.Joint() && len(epoch.Next.Datacenters()) > 1
}

// datacenterIDs returns a numeric datacenter ID for each of pl.nodes, or nil if the ring has only
// one datacenter.
func (pl *placement) datacenterIDs() []int {
	if !isMultiDatacenter(pl.epoch) {
		return nil
	}
	var names []string
	out := make([]int, len(pl.nodes))
	for i, id := range pl.nodes {
		name, _ := pl.epoch.DatacenterOf(id)
		if out[i] = slices.Index(names, name); out[i] < 0 {
			out[i] = len(names)
			names = append(names, name)
		}
	}
	return out
}

// datacenterDistanceFunc returns a function that maps nodes in the local datacenter to 0 and all
// others to 1.
func (c *Coordinator) datacenterDistanceFunc(epoch *ring.Epoch) func(ring.NodeID) int {
	if !isMultiDatacenter(epoch) {
		return func(ring.NodeID) int { return 0 }
	}
	selfDC, _ := epoch.DatacenterOf(c.self)
	return func(id ring.NodeID) int {
		if name, _ := epoch.DatacenterOf(id); name == selfDC {
			return 0
		}
		return 1
	}
}

// maxCrossDCAllowance caps the extra time granted to nodes in other datacenters.
const maxCrossDCAllowance = time.Second

// crossDCAllowance returns the extra time that a node in another datacenter gets before it is
// considered slow: its recent round-trip time. Without the allowance, every write would use
// fallbacks for healthy remote owners.
func (c *Coordinator) crossDCAllowance(epoch *ring.Epoch, id ring.NodeID) time.Duration {
	if c.datacenterDistanceFunc(epoch)(id) == 0 {
		return 0
	}
	return min(c.cluster.Latency(id), maxCrossDCAllowance)
}

// RouteByDatacenter is like Route, but for a write at a per-datacenter consistency level. Only
// owners may coordinate such a write. For LocalOne and LocalQuorum, they must also be in this
// node's datacenter. It returns an error if too few owners are live.
func (c *Coordinator) RouteByDatacenter(req PutRequest) (Route, error) {
	pl := c.itemPlacement(req.Item, req.Group, nil)
	_, plan, err := c.planRead(req.Op(), pl, req.W, true, quorum.OwnersRequired)
	if err != nil {
		return Route{}, err
	}
	allowed := ^quorum.ReplicaSet(0)
	if ring.IsLocal(req.W) {
		allowed = 0
		for _, dc := range pl.dcQuorums {
			allowed |= dc.Replicas
		}
	}
	r := c.buildRoute(pl, allowed, true)
	count, _ := plan.ShouldReject()
	r.Required, r.NumLive, r.Datacenter = count.Required, count.Live, pl.datacenter(plan.WorstSet())
	return r, nil
}
