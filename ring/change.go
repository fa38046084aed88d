package ring

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// ChangeKind is the type of a [Change].
type ChangeKind uint8

const (
	// AddNode adds Node as a member with the given Zone and Weight.
	AddNode ChangeKind = iota
	// RemoveNode removes Node and reassigns its partitions to other members.
	RemoveNode
	// ReplaceNode replaces Node with the node With, which is in Zone and inherits Node's weight and
	// partitions. No other data moves if the zone is unchanged.
	ReplaceNode
	// SetWeight sets the weight of Node to Weight.
	SetWeight
	// SetZone moves Node to Zone.
	SetZone
	// SplitPartitions increases the partition count to Partitions; see [Split]. It cannot be
	// combined with other changes.
	SplitPartitions
)

// String returns the operator-facing verb for the kind, such as "add".
func (k ChangeKind) String() string {
	if names := [...]string{"add", "remove", "replace", "weight", "zone", "split"}; int(k) < len(names) {
		return names[k]
	}
	return "unknown"
}

// Change is one topology change requested by an operator. Fields that do not apply to its Kind are
// ignored.
type Change struct {
	Kind ChangeKind
	Node NodeID // the node to add, remove, replace or modify
	// With is the replacement for Node in a ReplaceNode change.
	With       NodeID
	Zone       string // new zone, for AddNode, ReplaceNode and SetZone
	Weight     uint32 // new relative share of the ring, for AddNode and SetWeight
	Partitions int    // new total number of partitions, for SplitPartitions
}

// String returns a short description, such as "add" followed by the node ID.
func (c Change) String() string {
	if c.Kind == SplitPartitions {
		return fmt.Sprintf("%v into %d partitions", c.Kind, c.Partitions)
	}
	return fmt.Sprintf("%v %v", c.Kind, c.Node)
}

// ErrInvalidChange indicates that a change passed to [PlanChanges] is invalid. The wrapping error
// identifies the change and the reason.
var ErrInvalidChange = errors.New("cannot change the ring")

// PlanChanges returns the layout, with the given version, that results from applying changes to l.
// The order of the changes does not matter. Like [Plan], it minimizes data movement. Each owner
// list has min(MaxReplicas, number of members) entries.
//
// The error wraps [ErrInvalidChange] if a change conflicts with the layout or another change, or if
// the changes have no effect. Other errors wrap [ErrInvalidPlanInput].
func PlanChanges(l *Layout, changes []Change, version uint64) (*Layout, error) {
	if len(changes) == 0 {
		return nil, fmt.Errorf("%w: no changes were requested", ErrInvalidChange)
	}
	s := changeSet{base: l, members: make(map[NodeID]Member), changedNodes: make(map[NodeID]bool),
		replacements: make(map[NodeID]Member)}
	for _, m := range l.members {
		s.members[m.ID] = m
	}
	for _, c := range changes {
		if c.Kind == SplitPartitions {
			if len(changes) > 1 {
				return nil, fmt.Errorf("%w: %v: a partition split cannot be combined with other changes; apply them separately",
					ErrInvalidChange, c)
			}
			return Split(l, c.Partitions, version)
		}
		if reason := s.apply(c); reason != "" {
			return nil, fmt.Errorf("%w: %v: %s", ErrInvalidChange, c, reason)
		}
	}
	if len(s.members) == 0 {
		return nil, fmt.Errorf("%w: the cluster would have no members", ErrInvalidChange)
	}
	next, err := Plan(PlanInput{
		Members: slices.Collect(maps.Values(s.members)), Partitions: l.Partitions(),
		Replicas: min(MaxReplicas, len(s.members)), Previous: l.withReplacements(s.replacements), Version: version,
	})
	if err == nil && slices.Equal(next.members, l.members) {
		return nil, fmt.Errorf("%w: the requested changes would have no effect", ErrInvalidChange)
	}
	return next, err
}

// changeSet accumulates changes to a layout's members. Each node may appear in only one change, so
// the order of the changes is irrelevant.
type changeSet struct {
	base         *Layout           // the layout before the changes
	members      map[NodeID]Member // the members after the changes so far
	changedNodes map[NodeID]bool   // nodes that a change has already referred to
	replacements map[NodeID]Member // maps the ID of a replaced node to its replacement
}

// apply adds c to the set. It returns the reason why c is invalid, or "" on success.
func (s *changeSet) apply(c Change) string {
	if reason := s.markNodeChanged(c.Node); reason != "" {
		return reason
	}
	m, member := s.base.Member(c.Node)
	if c.Kind == AddNode {
		if member {
			return "node is already a member"
		}
		m = Member{ID: c.Node, Zone: c.Zone, Weight: c.Weight}
	} else if !member {
		return "node is not a member"
	}
	switch c.Kind {
	case AddNode:
	case RemoveNode:
		delete(s.members, c.Node)
		return ""
	case ReplaceNode:
		if reason := s.markNodeChanged(c.With); reason != "" {
			return reason
		}
		if _, member := s.base.Member(c.With); member {
			return fmt.Sprintf("replacement node %v is already a member", c.With)
		}
		delete(s.members, c.Node)
		m.ID, m.Zone = c.With, c.Zone
		s.replacements[c.Node] = m
	case SetWeight:
		m.Weight = c.Weight
	case SetZone:
		m.Zone = c.Zone
	default:
		return "this Starling version does not support this type of topology change"
	}
	s.members[m.ID] = m
	return ""
}

// markNodeChanged records that a change refers to node id, and returns "". If id is zero or was
// already recorded, it returns an error message instead.
func (s *changeSet) markNodeChanged(id NodeID) string {
	switch {
	case id.IsZero():
		return "no node was specified"
	case s.changedNodes[id]:
		return fmt.Sprintf("node %v appears in more than one change; keep only one of them", id)
	}
	s.changedNodes[id] = true
	return ""
}

// withReplacements returns l with each replaced node swapped for its replacement. The result may
// violate the zone constraints, so it is only suitable as PlanInput.Previous.
func (l *Layout) withReplacements(replacements map[NodeID]Member) *Layout {
	if len(replacements) == 0 {
		return l
	}
	members := make([]Member, len(l.members))
	for i, m := range l.members {
		members[i] = m
		if replacement, ok := replacements[m.ID]; ok {
			members[i] = replacement
		}
	}
	byID := slices.SortedFunc(slices.Values(members), func(a, b Member) int { return a.ID.Compare(b.ID) })
	newIndex := make([]uint16, len(members))
	for i, m := range members {
		j, _ := slices.BinarySearchFunc(byID, m.ID, func(m Member, id NodeID) int { return m.ID.Compare(id) })
		newIndex[i] = uint16(j)
	}
	owners := make([]uint16, len(l.owners))
	for i, o := range l.owners {
		owners[i] = newIndex[o]
	}
	return newLayout(l.version, byID, l.Partitions(), l.replicas, owners)
}
