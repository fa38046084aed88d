package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// bootstrapFindings returns the findings for a cluster that has not been bootstrapped: the reason
// why each node is waiting.
func bootstrapFindings(s *clusterState) (findings []Finding) {
	for _, f := range duplicateFindings(s.status) {
		f.Check = "cluster"
		findings = append(findings, f)
	}
	for _, n := range s.status.Nodes {
		if n.Spare {
			findings = append(findings, Finding{
				Check: "cluster", State: StateFail, Nodes: []string{n.Name},
				Message: n.Name + " is a spare, which cannot examine the cluster; it reports: " + n.Reason,
				Help:    "pass the address of a member in --addr; if the node is meant to be one, run starling cluster join NAME",
			})
		} else if n.Reason != "" {
			help := adviceFor(n.Reason)
			if help == defaultAdvice && strings.Contains(n.Reason, " --") {
				help = "" // the reason already names the setting to change
			}
			findings = append(findings, Finding{
				Check: "cluster", State: StateFail,
				Message: "the cluster is not bootstrapped yet; " + n.Name + " reports: " + n.Reason,
				Help:    help,
				Nodes:   []string{n.Name},
			})
		}
	}
	if len(findings) == 0 {
		findings = []Finding{{
			Check: "cluster", State: StateFail, Message: "the cluster is not bootstrapped yet",
			Help: "run starling health --http-addr HOST:7403 for each node to see why that node is waiting",
		}}
	}
	return findings
}

func checkNodes(s *clusterState) (findings []Finding) {
	links := newLinkReports(s.status)
	findings = append(duplicateFindings(s.status), links.cutOffFindings()...)
	numDown := 0
	for _, n := range s.status.Nodes {
		if _, cutOff := links.cutOff[n.Name]; cutOff && n.Member {
			continue // checkNetwork reports the broken link
		}
		if n.Member && n.Liveness != client.Alive {
			numDown++
		}
		if n.Troubles != nil && n.Troubles.DataSetAside {
			findings = append(findings, setAsideFinding(n))
		}
		switch {
		case isTooOld(n):
			findings = append(findings, tooOldFinding(n))
		case !n.Member && s.healing != nil && slices.Contains(s.healing.UnusableSpares, n.Name):
			findings = append(findings, unusableSpareFinding(s, n))
		case !n.Member && n.Liveness == client.Alive:
			findings = append(findings, nonmemberFindings(s, n)...)
		case !n.Member:
		case n.Flapping || n.StorageFailed && n.Liveness != client.Alive:
			findings = append(findings, sickNodeFinding(s, n))
		case n.Liveness == client.Dead:
			state := " is dead"
			if n.Silent > 0 {
				state = " has been dead for " + humanize.Duration(n.Silent)
			}
			findings = append(findings, downNodeFinding(s, n, StateFail, n.Name+state))
		case n.Liveness == client.Left:
			findings = append(findings, downNodeFinding(s, n, StateWarn, n.Name+" has stopped"))
		case n.Liveness == client.Suspect && n.Reason != "":
			findings = append(findings, Finding{
				State: StateFail, Message: n.Name + " is suspect: " + n.Reason, Help: adviceFor(n.Reason),
				Nodes: []string{n.Name},
			})
		case n.Liveness != client.Alive:
			findings = append(findings, Finding{
				State: StateWarn, Message: n.Name + " is " + humanize.NodeState(n),
				Help:  "check that the node is running and that other nodes can reach its gossip and peer ports",
				Nodes: []string{n.Name},
			})
		case !n.Ready || n.Reason != "":
			findings = append(findings, Finding{
				State: StateFail, Message: n.Name + " is " + humanize.NodeState(n), Help: adviceFor(n.Reason),
				Nodes: []string{n.Name},
			})
		case n.Troubles == nil && n.Lag == nil:
			// The node did not respond. Missing health counters (Troubles) alone do not prove that,
			// because the oldest releases report only their repair lag.
			findings = append(findings, Finding{
				State:   StateWarn,
				Message: n.Name + " is alive but did not respond, so its data, load and settings were not checked",
				Help:    "check the node's log, and that other nodes can reach its peer port",
				Nodes:   []string{n.Name},
			})
		}
	}
	if h := s.status.PartitionHealth; numDown > 1 && (h == nil || h.Unavailable > 0) {
		findings = append(findings, Finding{
			State: StateFail,
			Message: fmt.Sprintf(
				"%d nodes are down, so a quorum may be unavailable for items that have two replicas on those nodes",
				numDown),
			Help: "restart the nodes that are down; to list the owners of an item, run starling ring KEY",
		})
	}
	return findings
}

// overloadWindow is how long a node counts as overloaded after it has rejected a request.
const overloadWindow = 10 * time.Second

func checkLoad(s *clusterState) (findings []Finding) {
	for _, n := range s.status.Nodes {
		t := cmp.Or(n.Troubles, &client.NodeTroubles{})
		if t.Shed > 0 && t.ShedAgo < overloadWindow {
			findings = append(findings, Finding{
				State: StateFail, Message: n.Name + " is overloaded and is rejecting requests (load shedding)",
				Help: "if the node's CPU or disk is saturated, add nodes; otherwise, " +
					"increase the node's --max-in-flight",
				Nodes: []string{n.Name},
			})
		}
		if t.Stalls > 0 {
			findings = append(findings, Finding{
				State: StateWarn, Message: fmt.Sprintf("%s has had %s of several seconds since it started",
					n.Name, humanize.Plural(int(t.Stalls), "process stall", "process stalls")),
				Help: "check whether the node's machine is being paused (for example, " +
					"for VM snapshots) or is swapping because it is low on memory",
				Nodes: []string{n.Name},
			})
		}
	}
	return findings
}

// gossipWindow is how long rejected gossip is reported. A rejected node tries again within that time.
const gossipWindow = time.Minute

func checkGossip(s *clusterState) (findings []Finding) {
	for _, n := range s.status.Nodes {
		t := cmp.Or(n.Troubles, &client.NodeTroubles{})
		if t.ForeignGossip > 0 && t.ForeignGossipAgo < gossipWindow {
			findings = append(findings, Finding{
				State: StateWarn, Message: "nodes of another cluster are trying to gossip with " + n.Name,
				Help: "give all nodes of a cluster the same --cluster name, " +
					"and list only nodes of that cluster in --join",
				Nodes: []string{n.Name},
			})
		}
		if t.RejectedNodes > 0 && t.RejectedNodesAgo < gossipWindow {
			findings = append(findings, Finding{
				State: StateWarn, Message: n.Name + " has rejected a node that it discovered through gossip",
				Help:  "see the log of " + n.Name + " to find out which node was rejected and why",
				Nodes: []string{n.Name},
			})
		}
	}
	return findings
}

func checkVersions(s *clusterState) (findings []Finding) {
	nodesByVersion := map[string][]string{}
	for _, n := range s.status.Nodes {
		if n.Version != "" && (n.Member || n.Liveness == client.Alive) {
			nodesByVersion[n.Version] = append(nodesByVersion[n.Version], n.Name)
		}
	}
	if len(nodesByVersion) < 2 {
		return nil
	}
	var parts, nodes []string
	for version, names := range nodesByVersion {
		slices.Sort(names)
		nodes = append(nodes, names...)
		parts = append(parts, version+": "+strings.Join(names, ", "))
	}
	slices.Sort(parts)
	slices.Sort(nodes)
	help := "finish the rolling upgrade by restarting the remaining nodes with the new version, one at a time"
	if slices.ContainsFunc(s.status.Nodes, isTooOld) {
		help = tooOldAdvice
	}
	return append(findings, Finding{
		State: StateWarn, Message: "nodes run different Starling versions (" + strings.Join(parts, "; ") + ")",
		Help: help, Nodes: nodes,
	})
}

// streamingSpaceFindings reports the nodes that lack the disk space to finish streaming.
func streamingSpaceFindings(r *client.RingDescription) (findings []Finding) {
	help := "free up space on the node, enlarge its disk or add nodes; streaming resumes automatically"
	if r.Moving {
		help = "free up space on the node or enlarge its disk, and the rebalance resumes automatically; " +
			"or abort it with starling cluster abort"
	}
	for _, m := range r.Members {
		if m.Progress != nil && m.Progress.MissingSpaceBytes > 0 {
			findings = append(findings, Finding{
				State: StateWarn, Help: help, Nodes: []string{m.Name},
				Message: fmt.Sprintf("%s needs %s more disk space to finish streaming",
					m.Name, humanize.Bytes(m.Progress.MissingSpaceBytes)),
			})
		}
	}
	return findings
}

func checkRing(s *clusterState) (findings []Finding) {
	if b := s.status.BlockedRebalance; b != nil {
		note := humanize.BlockedRebalance(b)
		findings = append(findings, Finding{State: StateWarn, Message: note.Text, Help: note.Remedy})
	}
	findings = append(findings, streamingSpaceFindings(s.ring)...)
	if s.ring.Moving {
		summary := "a rebalance is in progress"
		if n := len(s.ring.History); n > 0 && s.ring.History[n-1].Automatic {
			summary = "an automatic rebalance is in progress"
		}
		if len(s.ring.Waiting) > 0 {
			summary += " and is waiting: " + s.ring.Waiting[0]
		}
		findings = append(findings, Finding{
			State: StateWarn, Message: summary,
			Help: "monitor the rebalance with starling cluster status, or abort it with starling cluster abort",
		})
	}
	for _, m := range s.ring.Members {
		if m.Departing && m.Progress == nil {
			findings = append(findings, Finding{
				State:   StateWarn,
				Message: m.Name + " has left the cluster but has not confirmed that it handed off all of its data",
				Help: "restart the node or, if it has failed permanently, run starling cluster skip " +
					quoteArgs(m.Name),
				Nodes: []string{m.Name},
			})
		}
	}
	// Topology changes remain in Staged while their rebalance runs, so that they are still staged
	// after an abort. Warn about unapplied changes only if no rebalance is running.
	if len(s.ring.Staged) > 0 && !s.ring.Moving {
		findings = append(findings, Finding{
			State: StateWarn,
			Message: humanize.Plural(len(s.ring.Staged), "topology change is", "topology changes are") +
				" staged but not applied",
			Help: "review the plan with starling cluster plan, then run starling cluster apply",
		})
	}
	return findings
}

// maxHintAge is the age at which a hint for a live node indicates that hinted handoff is stuck.
const maxHintAge = 10 * time.Minute

// missingDataFindings reports the nodes that are still streaming in ranges that they own. A
// rebalance commits as soon as a write quorum has the data, so the remaining new owners can lack
// data long after the rebalance has ended.
func missingDataFindings(s *client.Status) (findings []Finding) {
	for _, n := range s.Nodes {
		if n.MissingRanges > 0 {
			findings = append(findings, Finding{
				State: StateWarn,
				Message: n.Name + " does not have all of its data yet: it is still streaming " +
					humanize.Plural(n.MissingRanges, "token range", "token ranges"),
				Help: "do not stop another node until streaming finishes; " +
					"for its progress, run starling cluster status",
				Nodes: []string{n.Name},
			})
		}
	}
	return findings
}

// repairFindings reports corrupt items, and the nodes that run no periodic repair and thus report no lag.
func repairFindings(s *client.Status) (findings []Finding) {
	var corrupt, off []string
	for _, n := range s.Nodes {
		t := cmp.Or(n.Troubles, &client.NodeTroubles{})
		if t.CorruptItems {
			corrupt = append(corrupt, n.Name)
		}
		if t.RepairOff {
			off = append(off, n.Name)
		}
	}
	if len(corrupt) > 0 {
		findings = append(findings, Finding{
			State: StateWarn, Message: "corrupt items on " + joinNames(corrupt) + " are not repaired yet", Nodes: corrupt,
			Help: "start any node that is down, because the repair needs all other owners; the node's log names the items; " +
				"see docs/operate/repair.md#scrub-and-quarantine",
		})
	}
	if len(off) > 0 {
		findings = append(findings, Finding{
			State: StateOK, Nodes: off,
			Message: "periodic repair is off on " + joinNames(off) + " (--repair-interval), so this check cannot tell " +
				"whether the replicas agree; to compare them, run starling verify",
		})
	}
	return findings
}

// checkReplicaSync reports unfinished range streaming and index builds, stuck transactions, corrupt
// items, old hints and repair lag.
func checkReplicaSync(s *clusterState) (findings []Finding) {
	findings = append(missingDataFindings(s.status), stuckTransactionFindings(s.status)...)
	findings = append(findings, streamLagFindings(s.status)...)
	findings = append(findings, replicationLagFindings(s.status)...)
	findings = append(findings, indexBuildFindings(s.status)...)
	findings = append(findings, repairFindings(s.status)...)
	for _, n := range humanize.LeastHealthyFirst(s.status.Nodes) {
		if n.Liveness == client.Alive && n.OldestHint > maxHintAge {
			findings = append(findings, Finding{
				State: StateWarn,
				Message: fmt.Sprintf("hints for %s have been pending for %s, although the node is alive",
					n.Name, humanize.Duration(n.OldestHint)),
				Help: "run starling hints to find the nodes that store the hints, " +
					"and check the logs of those nodes for hinted handoff errors",
				Nodes: []string{n.Name},
			})
		}
		if n.Lag == nil {
			continue
		}
		for _, f := range n.Lag.Findings {
			state := StateWarn
			if f.Severity == client.Red {
				state = StateFail
			}
			findings = append(findings, Finding{
				State: state, Message: n.Name + ": " + f.String(),
				Help: "for details on each partition, run starling status --partitions --addr " +
					quoteArgs(n.ClientAddr),
				Nodes: []string{n.Name},
			})
		}
	}
	return findings
}

// joinBucketNames is like joinNames, but prefixes the list with "bucket" or "buckets".
func joinBucketNames(names []string) string {
	if len(names) == 1 {
		return "bucket " + names[0]
	}
	return "buckets " + joinNames(names)
}

// joinNames joins up to three names with commas and summarizes any others as "and N more".
func joinNames(names []string) string {
	const maxNames = 3
	if len(names) <= maxNames {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
}
