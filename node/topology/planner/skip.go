package planner

import (
	"bytes"
	"slices"
	"strings"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// ValidateSkip validates a request to stop waiting for the named failed node (starling cluster
// skip), and returns the node's ID. The node must be a member that the current rebalance removes,
// have a pending handoff, or be a former member that is named by its ID. Unless force is true, no member
// may consider it alive. All errors have type *Error.
func (v *View) ValidateSkip(name string, force bool) (ring.NodeID, error) {
	n, err := v.findSkippableNode(name)
	if err != nil {
		return n.ID, err
	}
	return n.ID, checkDead(n, force)
}

// ValidateEvacuation is like ValidateSkip, but also accepts a dead member whose removal is staged.
func (v *View) ValidateEvacuation(name string, force bool) (ring.NodeID, error) {
	n, err := v.findNode(nil, name, true)
	removes := func(c *pb.RingChange) bool { return c.GetGone() && bytes.Equal(c.GetNodeId(), n.ID[:]) }
	if err != nil || v.Epoch.Joint() || !slices.ContainsFunc(v.StagedChanges, removes) {
		return v.ValidateSkip(name, force)
	}
	return n.ID, checkDead(n, force)
}

// checkDead returns an error if a member considers n alive, unless force is true.
func checkDead(n Node, force bool) error {
	if observers := n.aliveReporterNames(); len(observers) > 0 && !force {
		return refusef("node %s is alive (seen by %s); skip is meant for permanently failed nodes (use --force to skip this node anyway)",
			n.Name, strings.Join(observers, ", "))
	}
	return nil
}

// findSkippableNode returns the named node if the cluster may stop waiting for it; see ValidateSkip.
func (v *View) findSkippableNode(name string) (Node, error) {
	for _, n := range v.Nodes {
		if n.matches(nil, name) && v.HandoffPending[n.ID] {
			return n, nil
		}
	}
	for id := range v.Departed {
		if _, member := v.Epoch.Base.Member(id); !member && id.String() == name {
			return Node{ID: id, Name: name}, nil
		}
	}
	n, err := v.findNode(nil, name, true)
	switch {
	case err != nil:
		return n, err
	case !v.Epoch.Joint():
		return n, refusef("no rebalance is in progress; remove the node instead (starling cluster remove)")
	}
	if _, stays := v.Epoch.Next.Member(n.ID); stays {
		return n, refusef(
			"the current rebalance does not remove node %s; abort the rebalance and start one that removes the node",
			n.Name)
	}
	return n, nil
}

// FindSurvivor returns the ID of the named member, which an operator has listed as still running
// when forcing recovery from a lost majority. All errors have type *Error.
func (v *View) FindSurvivor(name string) (ring.NodeID, error) {
	n, err := v.findNode(nil, name, true)
	return n.ID, err
}
