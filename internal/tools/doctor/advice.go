package doctor

import (
	"errors"
	"os"
	"slices"
	"strings"
)

// downNodeAdvice returns the advice for a member that is down.
func downNodeAdvice(name string) string {
	return "restart the node (if it fails to start, run starling doctor node on its machine); " +
		"if the node's data is lost, run starling cluster replace " + quoteArgs(name)
}

// adviceByReason holds advice for a node that is not ready or fails to start. An entry applies if
// the node's reported reason contains one of the entry's fragments, and the first such entry wins.
var adviceByReason = []struct {
	fragments []string
	help      string
}{
	{
		[]string{"beside nodes older than"},
		"if the old nodes still serve the clients, take this node back to its previous release; otherwise, " + tooOldAdvice,
	},
	{
		[]string{"in reserve"},
		"free up space on the node's disk, enlarge the disk, or drop a bucket that you no longer need",
	},
	{
		[]string{"disk is stalled"},
		"check the kernel log and the storage service of the node's machine; " +
			"the node recovers automatically when its disk responds",
	},
	{
		[]string{"remaining wait", "its clock to catch up"},
		"correct any wrong clock; if all are correct, wait, because a restart does not help, " +
			"or replace the node and lose the writes that it has not replicated",
	},
	{[]string{"its clock"}, "correct the clock on the node's machine; the node then recovers automatically"},
	{[]string{"stopping"}, "wait for the node to stop, then start it again"},
	{
		[]string{"waiting for more nodes"},
		"start the other nodes; if they are running, check --join and --cluster, " +
			"and make sure that their gossip ports are reachable over TCP and UDP",
	},
	{
		[]string{"waiting for the bootstrap node"}, "start the bootstrap node, " +
			"and check that its advertised address exactly matches the first address in --join",
	},
	{[]string{"two nodes have the name"}, "give each node a unique --name"},
	{[]string{"another --bootstrap-expect"}, "start all initial nodes with the same --bootstrap-expect value"},
	{
		[]string{"another node of the cluster has the name"},
		"use a different --name; if this node has lost its data, wait until the cluster marks it dead, " +
			"then run starling cluster replace NAME, unless self-healing is on",
	},
	{
		[]string{"not in the existing cluster yet"},
		"if self-healing is on, a spare or a member that has lost its data needs no command; otherwise, " +
			"run starling cluster join NAME, or starling cluster replace NAME if the node has lost its data",
	},
	{
		[]string{"found no node of this cluster"},
		"set --join to the address of a running node, and check that both nodes have the same --cluster name",
	},
	{[]string{"not in a cluster yet"}, "start the node with --join, or bootstrap a cluster first"},
	{
		[]string{"waiting to reach another member"},
		"start the other members, or add the address of a running member to --join",
	},
	{
		[]string{"in use by another process"},
		"run starling health to check whether the node is already running, " +
			"and make sure that no two nodes share a data directory",
	},
	{
		[]string{"no space left on device"},
		"free up space on the disk or enlarge it, but never delete files from the data directory",
	},
	{
		[]string{"disk quota exceeded", "disc quota exceeded"},
		"raise the disk quota of the node's user, but never delete files from the data directory",
	},
}

// defaultAdvice is the advice for a reason that matches no entry in adviceByReason.
const defaultAdvice = "see the node's log for details"

func adviceFor(reason string) string {
	for _, r := range adviceByReason {
		if slices.ContainsFunc(r.fragments, func(fragment string) bool { return strings.Contains(reason, fragment) }) {
			return r.help
		}
	}
	return defaultAdvice
}

// StartupFinding converts err, the result of a node's startup checks, into a Finding. dir is the
// node's data directory.
func StartupFinding(dir string, err error) Finding {
	if err == nil {
		return Finding{Check: "start", State: StateOK, Message: "all startup checks passed"}
	}
	if errors.Is(err, os.ErrPermission) {
		return Finding{
			Check: "start", State: StateFail, Message: err.Error(),
			Help: "change the owner of " + dir + " and of the certificates to the user that runs the node",
		}
	}
	help := adviceFor(err.Error())
	if help == defaultAdvice {
		help = "" // the error already includes advice
	}
	return Finding{Check: "start", State: StateFail, Message: err.Error(), Help: help}
}
