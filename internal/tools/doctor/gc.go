package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// gcAdviceByCause suggests how to remove each obstacle to garbage collection.
var gcAdviceByCause = map[string]string{
	"node_down": "restart, replace or remove the node that is down",
	"hints":     "to find the nodes that store the hints, run starling hints",
	"handover":  "check that all owners are up, and read the log of the former owner",
	"rebuild":   "keep all owners up until the rebuild has finished",
	"repair":    "for details on each partition, run starling status --partitions",
	"rebalance": "finish or abort the rebalance",
	"restore":   "wait for the restore to finish",
	"schedule":  "check the settings repair-interval and repair-window",
	"backup":    "check that all nodes can reach the backup archive",
	"migration": "wait for the migration, which reads the node's data once",
}

func checkGC(s *clusterState) []Finding { return GCFindings(s.status) }

// GCFindings summarizes the cluster's garbage collection backlog, and what it waits for, in one
// finding. The finding is a warning if garbage is overdue. Without a backlog, the result is empty.
func GCFindings(s *client.Status) []Finding {
	total, overdueNodes := sumGCStatus(s.Nodes)
	migrating := hasGCCause(total.Waits, "migration") // the backlog is then incomplete
	if total.Oldest == 0 && !migrating {
		return nil
	}
	var details []string
	var advice string
	for _, w := range total.Waits {
		details = append(details, w.Detail)
		advice = cmp.Or(advice, gcAdviceByCause[w.Cause])
	}
	f := Finding{State: StateOK}
	reasons := cmp.Or(strings.Join(details, "; "), "no obstacle is known, so it only needs time")
	f.Message = fmt.Sprintf("garbage collection has about %s queued and is %s behind: %s",
		humanize.Plural(int(total.QueuedItems), "item replica", "item replicas"), humanize.Duration(total.Oldest), reasons)
	if total.Oldest == 0 { // the migration has not found any garbage yet
		f.Message = "garbage collection has not counted its backlog yet: " + reasons
	}
	if len(overdueNodes) > 0 {
		f.State = StateWarn
		f.Nodes = overdueNodes
		f.Help = cmp.Or(advice, "if the backlog does not shrink, check the logs and disk load of "+joinNames(overdueNodes))
	}
	return []Finding{f}
}

// sumGCStatus combines the nodes' reports. The result lists each obstacle once, and omits "time",
// because a node does not know the obstacles of the rounds that other nodes lead.
func sumGCStatus(nodes []client.NodeStatus) (total client.GCStatus, overdueNodes []string) {
	for _, n := range nodes {
		if n.Lag == nil || n.Lag.GC == nil {
			continue
		}
		gc := n.Lag.GC
		total.QueuedItems += gc.QueuedItems
		total.Oldest = max(total.Oldest, gc.Oldest)
		if gc.Overdue {
			overdueNodes = append(overdueNodes, n.Name)
		}
		for _, w := range gc.Waits {
			if w.Cause != "time" && !hasGCCause(total.Waits, w.Cause) {
				total.Waits = append(total.Waits, w)
			}
		}
	}
	return total, overdueNodes
}

func hasGCCause(waits []client.GCWait, cause string) bool {
	return slices.ContainsFunc(waits, func(w client.GCWait) bool { return w.Cause == cause })
}
