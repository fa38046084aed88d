package healing

import (
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// readyTimeout is how long an invited node has to become ready before it is passed over.
	readyTimeout = time.Minute
	// maxSpareAttempts limits how many spares are tried for one dead member in one decision.
	maxSpareAttempts = 4
)

// Option is one way to heal the cluster.
type Option struct {
	Changes []*pb.RingChange
	// dead lists the dead members. If removes is true, the changes remove some or all of them.
	dead    []ring.NodeID
	removes bool
}

// namesake returns the node that has a dead member's name and zone, as it has after losing its disk.
func (in *Input) namesake(id ring.NodeID) (Outsider, bool) {
	m, _ := in.View.Epoch.Base.Member(id)
	name := in.node(id).Name
	i := slices.IndexFunc(in.Outsiders, func(o Outsider) bool { return o.Name == name && o.Zone == m.Zone })
	if i < 0 {
		return Outsider{}, false
	}
	return in.Outsiders[i], true
}

// replacements returns the nodes that may replace a dead member, best first.
func (in *Input) replacements(id ring.NodeID) (out []Outsider) {
	if o, ok := in.namesake(id); ok {
		out = append(out, o)
	}
	if in.deadFor(id) < in.Settings.Delay {
		return out
	}
	return append(out, in.spares(id)...)
}

// spares returns the nodes with other names that may replace a member after the delay.
func (in *Input) spares(id ring.NodeID) (out []Outsider) {
	m, _ := in.View.Epoch.Base.Member(id)
	for _, o := range in.Outsiders {
		if o.Zone == m.Zone && o.isSpare() && !in.View.IsMemberName(o.Name) {
			out = append(out, o)
		}
	}
	return out
}

// returners returns the nodes that may join in place of members that self-healing removed.
func (in *Input) returners() (out []Outsider) {
	var empty []string
	for _, o := range in.waitingReturners() {
		if !o.Predecessor.Returned {
			if in.otherEmptyNode(o.Name, o.PredecessorLeft, empty) != "" {
				continue // see checkEmptyReturners
			}
			empty = append(empty, o.Name)
		}
		out = append(out, o)
	}
	return out
}

// waitingReturners returns the nodes that have the names and zones of members that self-healing removed.
func (in *Input) waitingReturners() (out []Outsider) {
	for _, o := range in.Outsiders {
		if o.Returns() && !in.View.IsMemberName(o.Name) {
			out = append(out, o)
		}
	}
	return slices.CompactFunc(out, func(a, b Outsider) bool { return a.Name == b.Name })
}

// wanted returns the nodes that some option may add.
func (in *Input) wanted(dead []ring.NodeID) []Outsider {
	out := in.returners()
	for _, id := range dead {
		for _, o := range in.replacements(id) {
			if !slices.ContainsFunc(out, func(other Outsider) bool { return other.ID == o.ID }) {
				out = append(out, o)
			}
		}
	}
	return out
}

func (in *Input) isReady(o Outsider) bool {
	return !o.LacksDataKey && in.View.CheckReadyToJoin(o.Node) == nil
}

// checkDataKeys explains why there is no safe option, if some node could be added but for its missing data key.
func (in *Input) checkDataKeys(dead []ring.NodeID) *Decision {
	var ids []ring.NodeID
	for _, o := range in.wanted(dead) {
		if o.LacksDataKey {
			ids = append(ids, o.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return blockf("the cluster encrypts its data, but %s has not reported a data key", in.list(ids)).
		withRemedy(ReasonNodeNotReady, in.restart(ids...)+" with --data-key and the release of the members")
}

// options returns all ways to heal the cluster, best first.
func (in *Input) options(dead []ring.NodeID) []Option {
	repairs := in.repairOptions(dead)
	return slices.Concat(repairs, partialRepairs(repairs), in.rejoinOptions(dead))
}

// partialRepairs returns the options that make only the replacements of a repair, and leave the other dead members
// in the ring. A datacenter that has no spare, and cannot lose a node, thus does not hold back the others.
func partialRepairs(repairs []Option) (options []Option) {
	for _, o := range repairs {
		o.Changes = slices.DeleteFunc(slices.Clone(o.Changes), func(c *pb.RingChange) bool { return c.GetKind() != pb.RingChange_KIND_REPLACE })
		if n := len(o.Changes); n > 0 && n < len(o.dead) {
			options = append(options, o)
		}
	}
	return options
}

// repairOptions returns the ways to get rid of all dead members. Each passes over one more replacement
// than the one before, because a replacement's disk may be too small. The last one uses none.
func (in *Input) repairOptions(dead []ring.NodeID) (options []Option) {
	for attempt := 0; len(dead) > 0; attempt++ {
		option := Option{dead: dead, removes: true}
		used := make(map[string]bool)
		for _, id := range dead {
			change := &pb.RingChange{
				Kind: pb.RingChange_KIND_REMOVE, NodeId: id[:], Node: in.node(id).Name, Gone: true, Forced: id == in.sick,
			}
			spares := slices.DeleteFunc(in.replacements(id), func(o Outsider) bool { return used[o.Name] || !in.isReady(o) })
			if attempt < min(len(spares), maxSpareAttempts) {
				spare := spares[attempt]
				change.Kind, change.WithId, change.With = pb.RingChange_KIND_REPLACE, spare.ID[:], spare.Name
				used[spare.Name] = true
			} else if in.deadFor(id) < in.Settings.Delay {
				return options
			}
			option.Changes = append(option.Changes, change)
		}
		if options = append(options, option); len(used) == 0 {
			break
		}
	}
	return options
}

// rejoinOptions returns the option that adds the returners, if any are ready. While members are dead,
// it is the last resort: the additional nodes may make their removal possible.
func (in *Input) rejoinOptions(dead []ring.NodeID) []Option {
	option := Option{dead: dead}
	for _, o := range in.returners() {
		if in.isReady(o) {
			option.Changes = append(option.Changes, &pb.RingChange{
				Kind: pb.RingChange_KIND_ADD, NodeId: o.ID[:], Node: o.Name, Zone: o.Zone, Weight: max(o.Predecessor.Weight, 1),
			})
		}
	}
	if len(option.Changes) == 0 {
		return nil
	}
	return []Option{option}
}
