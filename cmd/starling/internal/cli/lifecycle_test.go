package cli

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/servercmd"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// lifecycleOperations lists the operations that every kind of data must survive.
var lifecycleOperations = map[string]func(*lifecycle){
	"restore":                    (*lifecycle).restore,
	"restore into a new cluster": (*lifecycle).restoreIntoNewCluster,
	"restore into empty buckets": (*lifecycle).restoreIntoEmptyBuckets,
	"restore with a node down":   (*lifecycle).restoreWithNodeDown,
	"undo":                       (*lifecycle).undo,
	"drill":                      (*lifecycle).drill,
	"touch":                      (*lifecycle).touch,
	"join":                       (*lifecycle).join,
	"skip":                       (*lifecycle).skipLostNodes,
	"recover":                    (*lifecycle).recoverWithOneNode,
	"evacuate":                   (*lifecycle).evacuateAndRestore,
}

// TestLifecycle passes each of dataKinds through each of lifecycleOperations, and then reads and
// writes the data through its own API.
func TestLifecycle(t *testing.T) {
	long.Test(t)
	for name, operation := range lifecycleOperations {
		t.Run(name, func(t *testing.T) {
			withLifecycle(t, dataKinds, func(l *lifecycle) {
				operation(l)
				l.checkAll()
				l.advanceAll()
				l.checkAll()
				l.checkTableTTL()
			})
		})
	}
}

// An operator restores the most urgent table first, enables its TTL, and then restores the rest.
func TestRestoreAllAfterOneTable(t *testing.T) {
	withLifecycle(t, []dataKind{tableKind}, func(l *lifecycle) {
		at := l.restorePoint()
		l.replaceCluster()
		l.command("restore", "table", "--at", at, "--to", "table", "--apply")
		l.checkTableTTL()
		l.command("restore", "--all", "--at", at, "--apply")
		l.checkAll()
	})
}

// lifecycle is a cluster with backups, and the expected state of its data.
type lifecycle struct {
	*testing.T
	cli        cli
	client     *client.Client
	useArchive func(*config.Config)

	kinds       []dataKind
	steps       []int          // the current step of each of kinds
	leaseTokens map[int]uint64 // the fencing token of each step
	suffix      string         // follows each bucket's name after a restore under a new name
	restored    bool
}

// withLifecycle runs a test with each of the kinds at step 1.
func withLifecycle(t *testing.T, kinds []dataKind, test func(*lifecycle)) {
	s := scenario{dir: t.TempDir()}
	useArchive := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		l := &lifecycle{
			T: t, useArchive: useArchive, kinds: kinds, steps: make([]int, len(kinds)), leaseTokens: map[int]uint64{},
		}
		l.startCluster("first", 3)
		l.command("backup", "enable")
		l.command("backup", "now")
		l.createAll()
		l.enableTableTTL()
		l.advanceAll()
		l.checkAll()
		test(l)
	})
}

func (l *lifecycle) nodeOptions(cluster string) func(*node.Options) {
	return func(o *node.Options) {
		l.useArchive(&o.Config)
		o.Config.Cluster = cluster
		o.Config.Partitions = 16
		o.Config.APIAddr = o.Config.Name + ":7404"
		o.API = servercmd.NewAPI
	}
}

func (l *lifecycle) startCluster(name string, nodes int) {
	l.cli.cluster = memcluster.StartWithOptions(l, l.nodeOptions(name), slices.Repeat([]string{"default"}, nodes)...)
	c, err := client.Open(l.Context(), l.cli.cluster.Addrs(), client.DialWith(l.cli.cluster.Dial))
	l.must(c, err)
	l.Cleanup(func() { c.Close() })
	l.client = c
}

// replaceCluster destroys the cluster and starts an empty one, into which the caller restores.
func (l *lifecycle) replaceCluster() {
	for _, n := range l.cli.cluster.Nodes {
		n.Stop()
	}
	l.startCluster("second", 2)
	l.restored = true
}

func (l *lifecycle) command(args ...string) string {
	l.Helper()
	return l.cli.mustRun(l, args...)
}

func (l *lifecycle) must(_ any, err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

// want compares the printed forms of two values.
func (l *lifecycle) want(subject string, got, want any) {
	l.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		l.Errorf("%s: got %v, want %v", subject, got, want)
	}
}

func (l *lifecycle) createAll() {
	for _, k := range l.kinds {
		k.create(l, k.bucket)
	}
}

func (l *lifecycle) advanceAll() {
	for i, k := range l.kinds {
		l.steps[i]++
		k.advance(l, k.bucket+l.suffix, l.steps[i])
	}
}

func (l *lifecycle) checkAll() {
	for i, k := range l.kinds {
		k.check(l, k.bucket+l.suffix, l.steps[i])
	}
}

// separatingSecond returns a whole second that separates earlier from later writes.
func separatingSecond() string {
	time.Sleep(5 * time.Second)
	return time.Now().Add(-time.Second).UTC().Format(time.RFC3339)
}

// restorePoint returns a time at which the data had its expected state. It then changes the data, so
// that only a restore brings that state back.
func (l *lifecycle) restorePoint() string {
	at := separatingSecond()
	steps := slices.Clone(l.steps)
	l.advanceAll()
	l.steps = steps
	time.Sleep(10 * time.Second)
	return at
}

// restoreCopies restores each of the kinds to its own time, and continues with the copies.
func (l *lifecycle) restoreCopies(times []string) {
	l.suffix = "-copy"
	l.restored = true
	for i, k := range l.kinds {
		l.command("restore", k.bucket, "--at", times[i], "--to", k.bucket+l.suffix, "--apply")
	}
}

func (l *lifecycle) restore() {
	l.restoreCopies(slices.Repeat([]string{l.restorePoint()}, len(l.kinds)))
}

func (l *lifecycle) restoreIntoNewCluster() {
	at := l.restorePoint()
	l.replaceCluster()
	l.command("restore", "--all", "--at", at, "--apply")
}

// restoreIntoEmptyBuckets restores into a new cluster in which a deployment has created the buckets.
func (l *lifecycle) restoreIntoEmptyBuckets() {
	at := l.restorePoint()
	l.replaceCluster()
	l.createAll()
	l.command("restore", "--all", "--at", at, "--apply")
}

func (l *lifecycle) undo() {
	from := separatingSecond()
	l.advanceAll()
	to := separatingSecond()
	for i, k := range l.kinds {
		r := l.cli.run(l, "undo", k.bucket, "--from", from, "--to", to, "--apply")
		l.want("exit code of undo "+k.bucket+" "+r.stderr, r.code, k.undoExitCode)
		if k.undoExitCode == cmdenv.ExitOK {
			l.steps[i]--
		}
	}
}

// drill checks each kind while its drill runs, and then restores it to a time during that drill.
func (l *lifecycle) drill() {
	var times []string
	for i, k := range l.kinds {
		result := make(chan runResult, 1)
		go func() { result <- l.cli.run(l, "drill", "restore", k.bucket, "-o", "json") }()
		for len(result) == 0 {
			time.Sleep(time.Second)
			k.check(l, k.bucket, l.steps[i])
		}
		report := parseDrillReport(l.T, <-result)
		l.want("problems in the drill of "+k.bucket, report.Problems, "[]")
		times = append(times, report.Restore.At.Format(time.RFC3339))
	}
	l.restoreCopies(times)
}

// touch gives every item a short TTL, extends it, and waits until the short one has passed.
func (l *lifecycle) touch() {
	allSiblings := client.WithResolver(client.MergeValues(func(a, _ []byte) ([]byte, error) { return a, nil }))
	for _, k := range l.kinds {
		for item, err := range client.Items(l.client.Scan(l.Context(), k.bucket, client.ScanOptions{})) {
			l.must(item, err)
			for _, ttl := range []time.Duration{5 * time.Second, time.Hour} {
				_, err := l.client.Touch(l.Context(), k.bucket, item.Key, ttl, allSiblings)
				l.wantError("touch in "+k.bucket, err, k.touchError)
			}
		}
	}
	time.Sleep(10 * time.Second)
}

// join doubles the cluster, so that half of the replicas move.
func (l *lifecycle) join() {
	for range 3 {
		l.cli.cluster.StartNode(l, l.nodeOptions("first"))
	}
	time.Sleep(5 * time.Second)
	l.command("cluster", "join", "n4", "n5", "n6")
	l.command("cluster", "apply")
	for _, n := range l.cli.cluster.Nodes {
		l.want(n.Name+" is not ready", n.Real().NotReady(), "")
	}
}

func (l *lifecycle) wantError(subject string, got, want error) {
	l.Helper()
	if !errors.Is(got, want) {
		l.Errorf("%s: got the error %v, want %v", subject, got, want)
	}
}
