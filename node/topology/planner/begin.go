package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spaolacci/murmur3"

	"github.com/starling-db/starling/internal/transfer"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// PlanRebalance returns the epoch that starts a rebalance for all staged changes. It is a joint
// epoch: it holds both the current and the new layout. The rebalance also gives buckets the replicas
// for which the cluster had too few members. It returns an *Error or an error from package ring.
func (v *View) PlanRebalance() (*ring.Epoch, error) {
	if len(v.StagedChanges) == 0 && len(v.raiseReplicas(v.Epoch)) == 0 {
		return nil, refusef("no topology changes are staged; stage one first (starling cluster --help)")
	}
	changes := make([]ring.Change, 0, len(v.StagedChanges))
	var buckets []*pb.RingChange
	for _, c := range v.StagedChanges {
		if c.GetKind() == pb.RingChange_KIND_REPLICAS {
			buckets = append(buckets, c)
			continue
		}
		change, err := v.toRingChange(c)
		if err != nil {
			return nil, err
		}
		changes = append(changes, change)
	}
	next := v.Epoch.Base.Renumber(v.Epoch.Base.Version() + 1)
	if len(changes) > 0 {
		var err error
		if next, err = ring.PlanChanges(v.Epoch.Base, changes, next.Version()); err != nil {
			return nil, v.withNodeNames(err)
		}
	}
	resizes := make([]ring.Resize, len(buckets))
	for i, c := range buckets {
		var err error
		if resizes[i], err = v.toResize(c, next); err != nil {
			return nil, err
		}
	}
	joint, err := v.Epoch.Begin(next, append(resizes, v.renamePlacements(next, resizes)...)...)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(v.checkNames(joint), v.checkZones(joint, changes)); err != nil {
		return nil, err
	}
	if len(changes) > 0 && len(resizes) == 0 && len(next.Datacenters()) > 1 && v.needsDownMembers(joint) {
		return cmp.Or(v.planLocalJoins(changes), joint), nil
	}
	if raises := v.raiseReplicas(joint); len(raises) > 0 {
		return v.Epoch.Begin(next, append(v.Epoch.ResizesTo(joint), raises...)...)
	}
	return joint, nil
}

// needsDownMembers reports whether the live nodes are too few to commit a rebalance.
func (v *View) needsDownMembers(joint *ring.Epoch) bool {
	down := make(map[ring.NodeID]bool)
	for _, n := range v.Nodes {
		if !n.Alive && v.isMember(n.ID) {
			down[n.ID] = true
		}
	}
	if len(down) == 0 {
		return false
	}
	o := Outage{Epoch: joint, Down: down}
	for _, b := range v.Buckets {
		if q := (ring.Quorums{N: joint.Column(b.ID, b.Group), R: b.R, W: b.W}); !slices.Contains(o.Quorums, q) {
			o.Quorums = append(o.Quorums, q)
		}
	}
	return len(o.Remedies(transfer.NewCompletionTracker(joint, o.Quorums).CommitBlockers(down))) > 0
}

// planLocalJoins returns a rebalance that the live nodes can commit, or nil. The best layout for a join also moves
// a few partitions within the other datacenters, and so needs all of them.
func (v *View) planLocalJoins(changes []ring.Change) *ring.Epoch {
	next, ok := ring.PlanLocalJoins(v.Epoch.Base, changes, v.Epoch.Base.Version()+1)
	if !ok {
		return nil
	}
	joint, err := v.Epoch.Begin(next)
	if err != nil || v.needsDownMembers(joint) {
		return nil
	}
	return joint
}

// checkNames refuses a rebalance that adds a node under the name of a member that stays.
func (v *View) checkNames(joint *ring.Epoch) error {
	for _, id := range joint.Joining() {
		name := v.nodeName(id)
		if slices.ContainsFunc(v.Nodes, func(n Node) bool {
			_, stays := joint.Next.Member(n.ID)
			return stays && n.Name == name && n.ID != id
		}) {
			return refusef("two members would have the name %s; if that member has lost its data, run starling cluster replace %[1]s", name)
		}
	}
	return nil
}

// toRingChange converts a staged change to a ring.Change, and checks that the state of the affected
// nodes still permits it.
func (v *View) toRingChange(c *pb.RingChange) (ring.Change, error) {
	out := ring.Change{Zone: c.GetZone(), Weight: c.GetWeight(), Partitions: int(c.GetPartitions())}
	copy(out.Node[:], c.GetNodeId())
	if err := v.checkStillDead(c); err != nil {
		return out, err
	}
	switch c.GetKind() {
	case pb.RingChange_KIND_ADD:
		out.Kind = ring.AddNode
		n, err := v.findNode(c.GetNodeId(), c.GetNode(), false)
		if err != nil {
			return out, err
		}
		return out, v.CheckReadyToJoin(n)
	case pb.RingChange_KIND_LEAVE, pb.RingChange_KIND_REMOVE:
		out.Kind = ring.RemoveNode
	case pb.RingChange_KIND_REPLACE:
		out.Kind = ring.ReplaceNode
		replacement, err := v.findReplacement(c)
		if out.With, out.Zone = replacement.ID, replacement.Zone; err != nil {
			return out, err
		}
		return out, v.CheckReadyToJoin(replacement)
	case pb.RingChange_KIND_WEIGHT:
		out.Kind = ring.SetWeight
	case pb.RingChange_KIND_ZONE:
		out.Kind = ring.SetZone
	case pb.RingChange_KIND_SPLIT:
		out.Kind = ring.SplitPartitions
	default:
		return out, refusef(
			"this node's software version does not support one of the staged changes; create the plan on a node with a newer version")
	}
	return out, nil
}

// CheckReadyToJoin returns an error unless node n may join, is ready, and is reachable from all
// members that responded. Once the rebalance starts, requests are routed to n. They would fail if n
// were not ready, or if some member could not reach it yet.
func (v *View) CheckReadyToJoin(n Node) error {
	if err := v.checkCanJoin(n); err != nil {
		return err
	}
	unaware := slices.DeleteFunc(slices.Clone(v.LivenessResponders),
		func(name string) bool { return slices.Contains(n.SeenAliveBy, name) })
	switch {
	case len(unaware) > 0:
		return &Error{ErrNotReady, fmt.Sprintf("node %s is not yet reachable from %s; try again in a moment, and if the problem persists, check starling cluster status and the logs of these nodes",
			n.Name, strings.Join(unaware, ", "))}
	case !n.Ready:
		return &Error{ErrNotReady, fmt.Sprintf("node %s is not ready yet; try again in a moment", n.Name)}
	}
	return nil
}

// checkStillDead returns an error if a change treats a node as dead but the node has come back
// since the change was staged. Changes staged with --force are not checked.
func (v *View) checkStillDead(c *pb.RingChange) error {
	if !c.GetGone() || c.GetForced() {
		return nil
	}
	for _, n := range v.Nodes {
		if observers := n.aliveReporterNames(); string(n.ID[:]) == string(c.GetNodeId()) && len(observers) > 0 {
			return refusef(
				"node %s was dead when its change was staged but is now alive (seen by %s); stage the change again",
				n.Name, strings.Join(observers, ", "))
		}
	}
	return nil
}

// findReplacement returns the replacement node that the change names. If it names none,
// findReplacement returns a live new node with the same name as the replaced member.
func (v *View) findReplacement(c *pb.RingChange) (Node, error) {
	if len(c.GetWithId()) > 0 {
		replacement, err := v.findNode(c.GetWithId(), c.GetWith(), false)
		if err != nil {
			return replacement, err
		}
		return replacement, v.checkCanJoin(replacement)
	}
	for _, n := range v.Nodes {
		if n.Name == c.GetNode() && n.Alive && !v.isMember(n.ID) && !v.Departed[n.ID] {
			return n, nil
		}
	}
	return Node{}, refusef(
		"there is no replacement for node %s yet; start a node with that name and an empty data directory", c.GetNode())
}

// withNodeNames replaces the node IDs in a ring.ErrInvalidChange message with node names, which
// package ring does not know.
func (v *View) withNodeNames(err error) error {
	if !errors.Is(err, ring.ErrInvalidChange) {
		return err
	}
	text := strings.TrimPrefix(err.Error(), ring.ErrInvalidChange.Error()+": ")
	for _, n := range v.Nodes {
		text = strings.ReplaceAll(text, n.ID.String(), n.Name)
	}
	return refusef("%s", text)
}

// PlanID returns a hash of the epoch that would start a rebalance. It identifies the plan.
//
// "starling cluster apply" passes the ID of the plan that the operator saw, and is refused if the plan has
// changed since.
func PlanID(joint *ring.Epoch) string {
	return fmt.Sprintf("%016x", murmur3.Sum64(ring.AppendEpoch(nil, joint)))
}
