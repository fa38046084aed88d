package cli

import (
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node"
)

// addNodes starts one node in each zone, and stages their joins.
func (l *lifecycle) addNodes(zones ...string) {
	join := []string{"cluster", "join"}
	for _, zone := range zones {
		l.cli.cluster.StartNode(l, func(o *node.Options) {
			l.nodeOptions("first")(o)
			o.Config.Zone = zone
			join = append(join, o.Config.Name)
		})
	}
	time.Sleep(5 * time.Second)
	l.command(join...)
}

// loseNodes stops nodes once all writes are replicated and archived, and waits until they count as dead.
func (l *lifecycle) loseNodes(numbers ...int) {
	time.Sleep(10 * time.Second)
	l.cli.stopNodes(numbers...)
	time.Sleep(time.Minute)
}

// checkLossIsKnown checks that the cluster has one record, which affects every kind of data, and
// that a restore of each kind mentions it.
func (l *lifecycle) checkLossIsKnown(kind, extent, warning string) {
	losses := l.cli.recordedLosses(l.T)
	if len(losses) != 1 || losses[0].Kind != kind {
		l.Fatalf("want one record of the kind %s, got %+v", kind, losses)
	}
	extents := make(map[string]string)
	for _, b := range losses[0].Buckets {
		extents[b.Name] = b.Loss
	}
	at := separatingSecond()
	time.Sleep(time.Minute)
	for _, k := range l.kinds {
		l.want("loss of "+k.bucket, extents[k.bucket], extent)
		l.cli.wantLine(l.T, "restore "+k.bucket+" --to preview --at "+at, cmdenv.ExitOK, warning)
	}
}

// skipLostNodes replaces two of the three owners of all items, in a cluster that keeps its majority.
func (l *lifecycle) skipLostNodes() {
	l.addNodes("default", "default")
	l.command("cluster", "apply")
	l.loseNodes(2, 3)
	l.command("cluster", "remove", "n2", "n3")
	l.command("cluster", "apply", "--detach")
	time.Sleep(time.Minute)
	l.command("cluster", "skip", "n2", "n3", "--accept-loss")
	time.Sleep(time.Minute)
	l.checkLossIsKnown("skip", "recent_writes", "skipping lost nodes")
}

// recoverWithOneNode rebuilds the cluster from a single survivor.
func (l *lifecycle) recoverWithOneNode() {
	l.loseNodes(2, 3)
	l.cli.wantLine(l.T, "cluster recover --unsafe n1", cmdenv.ExitOK, "The loss is recorded")
	l.addNodes("default", "default")
	l.command("cluster", "apply")
	again := l.cli.run(l, "cluster", "recover", "--unsafe", "n1", "n4", "n5")
	l.want("a repeated recovery warns: "+again.stderr, again.code != cmdenv.ExitOK || strings.Contains(again.stderr, "Warning"), false)
	l.checkLossIsKnown("recover", "recent_writes", "the recovery from a lost majority")
}

// evacuateAndRestore loses all replicas of all data, and runs the printed commands after the next
// full backup.
func (l *lifecycle) evacuateAndRestore() {
	l.addNodes("us/a", "us/b", "us/c", "eu/a", "eu/b")
	for _, k := range l.kinds {
		l.command("cluster", "replicas", k.bucket, "us=3")
	}
	l.command("cluster", "replicas", "_transactions", "us=3")
	l.command("cluster", "apply")
	l.advanceAll() // only the lost nodes have ever stored these writes
	l.loseNodes(4, 5, 6)
	commands := l.cli.evacuationReport(l.T, evacuateUS).Restore
	l.command("backup", "now")
	l.checkLossIsKnown("evacuate", "all_items", "this restore lacks them")
	l.callDynamoDB("RestoreTableToPointInTime",
		`{"SourceTableName":"table","TargetTableName":"empty","UseLatestRestorableTime":true}`, "lost all items")
	for _, k := range l.kinds {
		restores := func(line string) bool { return strings.HasPrefix(line, "starling restore "+k.bucket+" ") }
		l.want("a command restores "+k.bucket, slices.ContainsFunc(commands, restores), true)
	}
	l.want("number of commands", len(commands), len(l.kinds))
	l.cli.mustRunLines(l.T, commands...)
	l.restored = true
}
