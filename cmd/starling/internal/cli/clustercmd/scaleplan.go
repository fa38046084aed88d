package clustercmd

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/ring"
)

// nodeSet is a group of nodes named NAME-0, NAME-1 and so on, like the pods of a Kubernetes
// StatefulSet. count is the desired number of nodes in the group.
type nodeSet struct {
	name  string
	count int
}

// scaleTarget is the desired membership of the cluster.
type scaleTarget struct {
	sets []nodeSet
	// joining names further nodes that must be members.
	joining []string
	// leaveOnly prevents nodes from being added.
	leaveOnly bool
	// datacenter, if set, must contain all members that belong to sets.
	datacenter string
}

// parseNodeSets parses NAME=COUNT arguments.
func parseNodeSets(args []string) (sets []nodeSet, err error) {
	for _, arg := range args {
		name, digits, _ := strings.Cut(arg, "=")
		count, err := strconv.Atoi(digits)
		switch {
		case name == "" || err != nil:
			return nil, cmdenv.Usagef(
				"invalid argument %q: must be NAME=COUNT, such as starling=5 for the nodes starling-0 to starling-4",
				arg)
		case count < 1:
			return nil, cmdenv.Usagef("invalid argument %s: the node count must be at least 1", arg)
		case slices.ContainsFunc(sets, func(s nodeSet) bool { return s.name == name }):
			return nil, cmdenv.Usagef("%s is listed twice", name)
		}
		sets = append(sets, nodeSet{name, count})
	}
	return sets, nil
}

// parseNodeName splits a node name such as "db-2" into its nodeSet (db) and its ordinal (2). ok is
// false if the name does not belong to any of s.sets.
func (s scaleTarget) parseNodeName(node string) (set nodeSet, ordinal int, ok bool) {
	at := strings.LastIndexByte(node, '-')
	if at < 0 {
		return nodeSet{}, 0, false
	}
	ordinal, err := strconv.Atoi(node[at+1:])
	i := slices.IndexFunc(s.sets, func(set nodeSet) bool { return set.name == node[:at] })
	if err != nil || i < 0 || node[at+1:] != strconv.Itoa(ordinal) || ordinal < 0 {
		return nodeSet{}, 0, false
	}
	return s.sets[i], ordinal, true
}

func (s scaleTarget) inAnyNodeSet(node string) bool {
	_, _, ok := s.parseNodeName(node)
	return ok || slices.Contains(s.joining, node)
}

// scaleState is the snapshot of the cluster from which the next scaling step is chosen.
type scaleState struct {
	ring  *client.RingDescription
	nodes []client.NodeStatus
	// maxReplicas is the largest replication factor, and maxReplicasBucket is a bucket that uses
	// it.
	maxReplicas       int
	maxReplicasBucket string
	// selfHealing is nil if the nodes do not support self-healing.
	selfHealing *client.SelfHealing
}

// scaleStep is the next action of the "cluster scale" command. The zero value means that the
// cluster has the desired membership.
type scaleStep struct {
	// waitReason, if not empty, tells the user why scaling must wait. nodesNotStarted is set if the
	// reason is that joining nodes have not started yet.
	waitReason      string
	nodesNotStarted bool
	// changes is the exact set of topology changes to apply, and toStage is the subset that is not
	// yet staged.
	changes, toStage []client.RingChange
	// nodesToUnstage lists the nodes whose staged changes must be discarded.
	nodesToUnstage []string
}

// nextStep returns the next action that moves the cluster from the state v toward the target, or an
// error that explains what blocks scaling and how to resolve it.
func (s scaleTarget) nextStep(v scaleState) (scaleStep, error) {
	if e, found := automaticRebalance(v.ring); found {
		return scaleStep{waitReason: "waiting for a rebalance of self-healing: " + humanize.RingEvent(e)}, nil
	}
	if v.ring.Moving {
		return s.stepDuringRebalance(v.ring)
	}
	for _, c := range v.ring.Staged {
		if !s.isScalingChange(c) {
			return scaleStep{}, fmt.Errorf("%w: another topology change is already staged (%s); "+
				"apply it (starling cluster apply) or discard it (starling cluster unstage), then try again",
				client.ErrRingChange, humanize.RingChange(c))
		}
	}
	join, leave, departing, err := s.membershipDiff(v)
	if err != nil {
		return scaleStep{}, err
	}
	rejoining := slices.ContainsFunc(join, func(name string) bool { return departing[name] })
	if step, err := s.joinLeaveStep(v, join, leave); !rejoining &&
		(err != nil || step.waitReason != "" || len(step.changes)+len(step.nodesToUnstage) > 0) {
		return step, err
	}
	if name, found := s.surplusReturner(v); found {
		return scaleStep{waitReason: fmt.Sprintf(
			"waiting for self-healing to add %s again, so that it can leave for good (or stop that node now)", name)}, nil
	}
	if len(departing) == 0 {
		return scaleStep{}, nil
	}
	names := strings.Join(slices.Sorted(maps.Keys(departing)), ", ")
	return scaleStep{
		waitReason: fmt.Sprintf(
			"waiting for %s to hand off all data (if a node has failed permanently, run starling cluster skip NAME)",
			names),
	}, nil
}

// surplusReturner returns a node beyond the target count that self-healing has removed and is about to add
// again. If scaling ended now, the node could become a member just before it is shut down.
func (s scaleTarget) surplusReturner(v scaleState) (name string, found bool) {
	h := v.selfHealing
	if h == nil || !h.SuspendedUntil.IsZero() || h.State != client.SelfHealingWaiting && h.State != client.SelfHealingActive {
		return "", false
	}
	for _, n := range v.nodes {
		set, ordinal, ok := s.parseNodeName(n.Name)
		removal, _ := v.ring.LastRemoval(n.Name)
		if ok && ordinal >= set.count && !n.Member && n.Liveness == client.Alive && removal.Automatic {
			return n.Name, true
		}
	}
	return "", false
}

// stepDuringRebalance chooses the scaler's action while a rebalance is in progress. If the
// rebalance only adds or removes nodes of s.sets, the action is to wait, even if it leads to the
// wrong node count; the scaler corrects the count afterward. It also waits for changes of N, which
// the cluster makes in or after a join. Any other rebalance is unrelated to scaling, and causes an error.
func (s scaleTarget) stepDuringRebalance(r *client.RingDescription) (scaleStep, error) {
	var last client.RingEvent
	if n := len(r.History); n > 0 {
		last = r.History[n-1]
	}
	foreign := func(node string) bool {
		return !s.inAnyNodeSet(node) || slices.Contains(last.Added, node) && slices.Contains(last.Removed, node)
	}
	if len(last.Added)+len(last.Removed)+len(last.Resized) == 0 || len(last.Changed)+last.Partitions > 0 ||
		slices.ContainsFunc(last.Added, foreign) || slices.ContainsFunc(last.Removed, foreign) {
		return scaleStep{}, fmt.Errorf("%w: another rebalance is in progress: %s; "+
			"wait for it to finish (starling cluster status) or abort it (starling cluster abort), "+
			"then run this command again", client.ErrRingChange, humanize.RingEvent(last))
	}
	return scaleStep{waitReason: "a rebalance is in progress: " + humanize.RingEvent(last)}, nil
}

// isScalingChange reports whether c is a change that scaling itself could have staged: the addition
// or graceful removal of a node that belongs to s.sets.
func (s scaleTarget) isScalingChange(c client.RingChange) bool {
	return (c.Kind == client.AddNode || c.Kind == client.LeaveNode) && s.inAnyNodeSet(c.Node)
}

// membershipDiff returns the nodes that must join, the nodes that must leave, and the departed
// nodes that are still handing off data.
func (s scaleTarget) membershipDiff(v scaleState) (join, leave []string, departing map[string]bool, err error) {
	members, setHasNodes := make(map[string]bool), make(map[string]bool)
	departing = make(map[string]bool)
	for _, m := range v.ring.Members {
		set, ordinal, ok := s.parseNodeName(m.Name)
		if setHasNodes[set.name] = true; !ok {
			continue
		}
		switch {
		case s.datacenter != "" && ring.Datacenter(m.Zone) != s.datacenter:
			return nil, nil, nil, fmt.Errorf("%w: member %s is in zone %s, outside datacenter %s; "+
				"give each region's nodes their own names, or correct the zone (starling cluster zone)",
				client.ErrRingChange, m.Name, m.Zone, s.datacenter)
		case m.Departing:
			departing[m.Name] = true
		case ordinal >= set.count:
			leave = append(leave, m.Name)
		default:
			members[m.Name] = true
		}
	}
	for _, n := range v.nodes {
		set, _, _ := s.parseNodeName(n.Name)
		setHasNodes[set.name] = true
	}
	// One NAME=COUNT argument may match no nodes, because that group of nodes is new. If none of
	// the arguments matches a node, the user has probably misspelled the names, unless a whole
	// region is new.
	if s.datacenter == "" && len(s.sets) > 0 && !slices.ContainsFunc(s.sets, func(set nodeSet) bool { return setHasNodes[set.name] }) {
		return nil, nil, nil, fmt.Errorf("%w: no node is named %s-0 or %[2]s-1; run starling status to list the nodes",
			client.ErrUnknownNode, s.sets[0].name)
	}
	for _, set := range s.sets {
		for i := range set.count {
			if name := fmt.Sprintf("%s-%d", set.name, i); !members[name] && !s.leaveOnly {
				join = append(join, name)
			}
		}
	}
	for _, name := range s.joining {
		if !slices.ContainsFunc(v.ring.Members, func(m client.RingMember) bool { return m.Name == name && !m.Departing }) {
			join = append(join, name)
		}
	}
	return join, leave, departing, nil
}

// joinLeaveStep returns the scaling step that adds the nodes in join and removes those in leave. It
// fails if too few nodes would remain or a leaving node is down. If a joining node is not running
// yet, the returned step only waits.
func (s scaleTarget) joinLeaveStep(v scaleState, join, leave []string) (step scaleStep, err error) {
	remaining := len(join) - len(leave)
	for _, m := range v.ring.Members {
		if !m.Departing {
			remaining++
		}
	}
	if len(leave) > 0 && remaining < v.maxReplicas {
		return step, fmt.Errorf("%w: only %s would remain, but bucket %s needs %d nodes; keep more nodes, "+
			"or reduce the bucket's replication factor first (starling cluster replicas)",
			client.ErrRingChange, humanize.Plural(remaining, "node", "nodes"),
			humanize.Printable([]byte(v.maxReplicasBucket)), v.maxReplicas)
	}
	state := func(name string, member bool) (found client.NodeStatus) {
		for _, n := range v.nodes {
			if n.Name == name && n.Member == member && (found.Name == "" || n.Liveness == client.Alive) {
				found = n
			}
		}
		return found
	}
	for _, name := range leave {
		if n := state(name, true); n.Liveness == client.Dead || n.Liveness == client.Left {
			return step, fmt.Errorf("%w: node %s is down and cannot hand off its data; start it or, "+
				"if it has failed permanently, remove it (starling cluster remove %[2]s)",
				client.ErrRingChange, name)
		}
		step.changes = append(step.changes, client.RingChange{Kind: client.LeaveNode, Node: name})
	}
	var absent []string
	for _, name := range join {
		if state(name, false).Liveness != client.Alive {
			absent = append(absent, name)
		}
		step.changes = append(step.changes, client.RingChange{Kind: client.AddNode, Node: name})
	}
	if len(absent) > 0 {
		return scaleStep{
			waitReason: "joining nodes have not started yet: " + strings.Join(absent, ", "), nodesNotStarted: true,
		}, nil
	}
	same := func(a client.RingChange) func(client.RingChange) bool {
		return func(b client.RingChange) bool { return a.Kind == b.Kind && a.Node == b.Node }
	}
	for _, c := range step.changes {
		if !slices.ContainsFunc(v.ring.Staged, same(c)) {
			step.toStage = append(step.toStage, c)
		}
	}
	for _, c := range v.ring.Staged {
		if !slices.ContainsFunc(step.changes, same(c)) {
			step.nodesToUnstage = append(step.nodesToUnstage, c.Node)
		}
	}
	return step, nil
}
