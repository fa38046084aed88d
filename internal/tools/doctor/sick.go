package doctor

import (
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// sickNodeFinding reports a member that is flapping, or that has stopped after a storage failure.
func sickNodeFinding(s *clusterState, n client.NodeStatus) Finding {
	f := Finding{
		State: StateFail, Message: n.Name + " is " + humanize.NodeState(n), Nodes: []string{n.Name},
		Help: "look for the cause in the node's log, in crash.previous.txt in its data directory, and in the kernel log, " +
			"which shows OOM kills",
	}
	if n.StorageFailed {
		f.Help = "check the node's log and its disk; if the data is damaged, stop the node, run starling cluster replace " +
			quoteArgs(n.Name) + ", and start it with an empty data directory"
	}
	if activity := humanize.SelfHealingActivity(s.status.SelfHealing); activity != "" {
		f.Message += "; " + activity
	}
	return f
}

func setAsideFinding(n client.NodeStatus) Finding {
	return Finding{
		State: StateWarn, Message: n.Name + " has started over after repeated storage failures, and keeps its damaged data",
		Help:  "check the disk; once the node is a member and has streamed its data, delete set-aside in its data directory",
		Nodes: []string{n.Name},
	}
}
