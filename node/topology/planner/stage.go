package planner

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"strings"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// ValidateChange validates a requested change against the current state of the nodes, and returns
// it with its derived fields filled in. force allows removing a node that a member considers alive.
// All errors have type *Error.
func (v *View) ValidateChange(req *pb.RingChange, force bool) (*pb.RingChange, error) {
	switch req.GetKind() {
	case pb.RingChange_KIND_SPLIT:
		return v.validateSplit(req)
	case pb.RingChange_KIND_REPLICAS:
		return v.validateReplicasChange(req)
	}
	n, err := v.findNode(req.GetNodeId(), req.GetNode(), req.GetKind() != pb.RingChange_KIND_ADD)
	if err != nil {
		return nil, err
	}
	out := &pb.RingChange{Kind: req.GetKind(), NodeId: n.ID[:], Node: n.Name}
	switch req.GetKind() {
	case pb.RingChange_KIND_ADD:
		out.Zone, out.Weight = cmp.Or(req.GetZone(), n.Zone), max(req.GetWeight(), 1)
		return out, v.checkCanJoin(n)
	case pb.RingChange_KIND_LEAVE:
		if !n.Alive {
			return nil, refusef("node %s is unreachable and cannot hand off its data; start the node, or remove it if it is permanently lost (starling cluster remove)",
				n.Name)
		}
	case pb.RingChange_KIND_REMOVE:
		if observers := n.aliveReporterNames(); len(observers) > 0 && !force {
			return nil, refusef("node %s is alive (seen by %s); use starling cluster leave to decommission it without data loss. With --force, the node is removed anyway, "+
				"but the hints that it holds for other nodes may be lost", n.Name, strings.Join(observers, ", "))
		}
		out.Gone, out.Forced = true, force
	case pb.RingChange_KIND_REPLACE:
		return v.validateReplace(req, n, out)
	case pb.RingChange_KIND_WEIGHT:
		if out.Weight = req.GetWeight(); out.Weight == 0 {
			return nil, refusef("the weight must be at least 1; if node %s should own no data, decommission it (starling cluster leave)",
				n.Name)
		}
	case pb.RingChange_KIND_ZONE:
		out.Zone = cmp.Or(req.GetZone(), n.Zone)
	default:
		return nil, refusef("this node's software version does not support this type of topology change")
	}
	return out, nil
}

// aliveReporterNames returns the display names of the nodes that consider n alive.
func (n *Node) aliveReporterNames() []string {
	if n.Alive {
		return append([]string{"the node handling this request"}, n.SeenAliveBy...)
	}
	return n.SeenAliveBy
}

func (v *View) checkCanJoin(n Node) error {
	switch {
	case v.Departed[n.ID]:
		return refusef("node %s (%v) is a former member and cannot rejoin with its old data; start it with an empty data directory",
			n.Name, n.ID)
	case !n.Alive:
		return refusef("node %s is unreachable; start it first", n.Name)
	case n.JoinErr != nil:
		return &Error{errors.Join(ErrRefused, n.JoinErr), fmt.Sprintf("node %s cannot join: %v", n.Name, n.JoinErr)}
	}
	return nil
}

// validateReplace validates a request to replace a member (old). It fills in and returns the change
// to stage (out). If the member is dead, the request need not name a replacement. This covers a
// node that has lost its disk and restarts under its old name, possibly after the change is staged.
func (v *View) validateReplace(req *pb.RingChange, old Node, out *pb.RingChange) (*pb.RingChange, error) {
	observers := old.aliveReporterNames()
	out.Gone = len(observers) == 0
	if len(req.GetWithId()) == 0 && (req.GetWith() == "" || req.GetWith() == old.Name) {
		if !out.Gone {
			return nil, refusef("node %s is alive (seen by %s); specify a different node as its replacement, or first stop the node that you want to replace",
				old.Name, strings.Join(observers, ", "))
		}
		return out, nil
	}
	replacement, err := v.findNode(req.GetWithId(), req.GetWith(), false)
	if err != nil {
		return nil, err
	}
	out.WithId, out.With = replacement.ID[:], replacement.Name
	return out, v.checkCanJoin(replacement)
}

// validateSplit validates a request to increase the number of partitions.
func (v *View) validateSplit(req *pb.RingChange) (*pb.RingChange, error) {
	want, have := int(min(req.GetPartitions(), 2*ring.MaxPartitions)), v.Epoch.Partitions()
	if want <= have || want > ring.MaxPartitions || bits.OnesCount(uint(want)) != 1 {
		return nil, refusef("cannot change the number of partitions from %d to %d: the new number must be a power of two, larger than the current number, and at most %d",
			have, want, ring.MaxPartitions)
	}
	return &pb.RingChange{Kind: req.GetKind(), Partitions: uint32(want)}, nil
}
