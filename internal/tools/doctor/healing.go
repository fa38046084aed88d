package doctor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func checkSelfHealing(s *clusterState) (findings []Finding) {
	h := s.status.SelfHealing
	if h == nil {
		return nil
	}
	if !h.On {
		return []Finding{{State: StateOK, Message: "self-healing is off, so an operator must replace or remove a dead member"}}
	}
	if h.State == client.SelfHealingBlocked {
		findings = append(findings, Finding{
			State: StateWarn, Message: humanize.SelfHealingActivity(h), Nodes: h.Dead,
			Help: cmp.Or(humanize.Printable([]byte(h.Remedy)),
				"remove the obstacle, or change the ring yourself; see starling cluster --help"),
		})
	}
	if len(h.BlockingBuckets) > 0 {
		findings = append(findings, Finding{
			State: StateWarn,
			Message: "self-healing cannot replace or remove a node that holds data of " +
				joinBucketNames(humanize.PrintableNames(h.BlockingBuckets)) + ", because one replica meets the default R or W",
			Help: "raise both to at least 2 replicas, for example with starling bucket alter -r quorum -w quorum " +
				quoteArgs(h.BlockingBuckets[0]) + "; if the bucket may lose writes, run starling cluster self-healing expendable " +
				quoteArgs(h.BlockingBuckets[0]),
		})
	}
	findings = append(findings, forecastWarnings(h, s.healing)...)
	if h.Disks == client.DisksUnspecified {
		findings = append(findings, Finding{
			State:   StateWarn,
			Message: "self-healing replaces one empty node after another, so a rollout with a wrong --dir or mount can lose all data",
			Help: "run starling cluster self-healing on --disks persistent; " +
				"if you routinely replace machines with local disks, run starling cluster self-healing on --disks ephemeral",
		})
	}
	if len(findings) == 0 {
		f := Finding{State: StateOK, Message: describeSelfHealing(h)}
		if gap := forecastGap(s.healing, s.healingErr); gap != "" && h.State != client.SelfHealingActive {
			f.Message += "; " + gap
		}
		findings = append(findings, f)
	}
	if s.healing != nil && len(s.healing.Spares) > 0 {
		findings = append(findings, Finding{
			State: StateOK, Nodes: s.healing.Spares,
			Message: "self-healing can add these nodes, which are not members: " + joinNames(s.healing.Spares) +
				"; their disk space is not checked until then",
		})
	}
	return findings
}

func describeSelfHealing(h *client.SelfHealing) string {
	if activity := humanize.SelfHealingActivity(h); activity != "" {
		return activity
	}
	if !h.SuspendedUntil.IsZero() {
		return "self-healing is suspended until " + humanize.Time(h.SuspendedUntil)
	}
	return fmt.Sprintf("self-healing replaces or removes a member that has been dead for %v", h.Delay)
}

func (s *clusterState) hasMemberNamed(name string) bool {
	return slices.ContainsFunc(s.status.Nodes, func(m client.NodeStatus) bool { return m.Member && m.Name == name })
}

// nonmemberFindings reports a running node that is not a member, unless it is a spare.
func nonmemberFindings(s *clusterState, n client.NodeStatus) []Finding {
	f := Finding{
		State: StateWarn, Message: n.Name + " is running but is not a member of the cluster", Nodes: []string{n.Name},
		Help: "to add the node, run starling cluster join " + quoteArgs(n.Name) + ", then run starling cluster plan",
	}
	switch h := s.status.SelfHealing; {
	case s.hasMemberNamed(n.Name):
		f.Message = "a second node named " + n.Name + " is running, with another data directory than the member"
		f.Help = "if the member's volume failed to mount, mount it and restart the node; if the member's data is lost, " +
			"the second node can replace the member"
	case h == nil:
	case !h.On:
		f.Help += "; if it is a spare, turn on self-healing instead"
	case s.healing == nil:
		f.State, f.Help = StateOK, ""
		f.Message += "; this check cannot tell whether self-healing could use it as a spare"
	case slices.Contains(s.healing.Spares, n.Name):
		return nil
	}
	return []Finding{f}
}

func unusableSpareFinding(s *clusterState, n client.NodeStatus) Finding {
	cause, help := "it does not answer or has failed to become ready", "check the node's log, and that the members can reach its peer port"
	encrypts := slices.ContainsFunc(s.status.Nodes, func(m client.NodeStatus) bool { return m.Member && humanize.HasDataKey(m) })
	switch {
	case !encrypts || humanize.HasDataKey(n):
	case n.Security != nil:
		cause, help = "the cluster encrypts its data and the node has no data key", "restart the node with --data-key"
	default:
		cause, help = "it has not reported a data key", "upgrade the node if it runs release 0.8; otherwise, "+help
	}
	return Finding{
		State: StateWarn, Nodes: []string{n.Name}, Help: help,
		Message: "self-healing could not use " + n.Name + " as a spare, because " + cause,
	}
}

// downNodeFinding reports a member that is down, and what self-healing does about it.
func downNodeFinding(s *clusterState, n client.NodeStatus, state, summary string) Finding {
	f := Finding{
		State: state, Message: summary + "; other nodes store hints for any writes that it misses",
		Help: downNodeAdvice(n.Name), Nodes: []string{n.Name},
	}
	h := s.status.SelfHealing
	if activity := humanize.SelfHealingActivity(h); activity != "" {
		f.Message += "; " + activity
	}
	switch {
	case h == nil:
	case !h.On:
		f.Help += "; to have the cluster replace or remove dead members by itself, see starling cluster self-healing --help"
	case h.State == client.SelfHealingActive:
		f.Help = "monitor the rebalance with starling cluster status"
	case h.State == client.SelfHealingWaiting && h.SuspendedUntil.IsZero():
		f.Help += "; if the node is down for maintenance, run starling cluster self-healing suspend DURATION"
	}
	return f
}
