package cli

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/node/config"
)

// lastNode is the index of the node that these tests stop.
const lastNode = 2

// readOneWriteAll makes every bucket that is not linearizable rely on R + W > N with R = 1.
func (l *lifecycle) readOneWriteAll() {
	buckets, err := l.client.ListBuckets(l.Context())
	l.must(buckets, err)
	for _, b := range buckets {
		if b.Conflict != client.ConflictLinearizable {
			l.command("bucket", "alter", b.Name, "-r", "one", "-w", "all")
		}
	}
}

// restartLastNode returns as soon as the node serves requests, before it has repaired anything.
func (l *lifecycle) restartLastNode() {
	l.cli.cluster.Restart(l, lastNode)
	<-l.cli.cluster.Nodes[lastNode].Real().Ready()
}

// restoreWithNodeDown checks the data through a node that has just returned. The client reaches no
// other, so that this node coordinates every request and prefers its own replica.
func (l *lifecycle) restoreWithNodeDown() {
	l.readOneWriteAll()
	times := slices.Repeat([]string{l.restorePoint()}, len(l.kinds))
	l.cli.cluster.Nodes[lastNode].Stop()
	l.restoreCopies(times)
	l.restartLastNode()
	l.throughLastNode(l.checkAll)
	time.Sleep(10 * time.Second)
}

func (l *lifecycle) throughLastNode(requests func()) {
	cluster, usual := l.cli.cluster, l.client
	c, err := client.Open(l.Context(), cluster.Addrs()[lastNode:], client.DialWith(l.dialLastNode))
	l.must(c, err)
	defer c.Close()
	l.client = c
	requests()
	l.client = usual
}

// An owner that is cut off cannot ask another, so marking its replies as incomplete is not enough.
func TestNodeThatMissedRestoreConfirmsNoAbsence(t *testing.T) {
	i := slices.IndexFunc(dataKinds, func(k dataKind) bool { return k.bucket == "index" })
	withLifecycle(t, []dataKind{dataKinds[i], tableKind}, func(l *lifecycle) {
		l.readOneWriteAll()
		at := l.restorePoint()
		cluster := l.cli.cluster
		cluster.Nodes[lastNode].Stop()
		l.restoreCopies([]string{at, at})
		l.restartLastNode()
		l.throughLastNode(func() {
			l.must(l.client.ListBuckets(l.Context(), client.OnlyBucket("index-copy")))
			cluster.Nodes[0].Stop()
			cluster.Nodes[1].Stop()
			time.Sleep(time.Minute)
			for name, err := range l.readIndexedCopy() {
				l.wantError(name+" on the isolated node", err, client.ErrQuorum)
			}
		})

		// One owner that has the items is enough to catch up, and the node remembers that it has.
		cluster.Restart(l, 0)
		time.Sleep(time.Minute)
		cluster.Nodes[0].Stop()
		l.restartLastNode()
		time.Sleep(time.Minute)
		l.throughLastNode(func() {
			for name, err := range l.readIndexedCopy() {
				l.wantError(name+" after catching up", err, nil)
			}
		})
	})
}

// A new owner that streams from one source trusts it to have every item. The repair rate keeps the
// returning node from catching up before the rebalance.
func TestNodeThatMissedRestoreIsNoStreamingSource(t *testing.T) {
	s := scenario{dir: t.TempDir()}
	useArchive := s.withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		l := &lifecycle{T: t, useArchive: func(c *config.Config) { useArchive(c); c.RepairRate = 1 << 10 }}
		l.startCluster("first", 3)
		l.command("backup", "enable")
		l.command("bucket", "create", "b", "--conflict", "lww", "-r", "one", "-w", "all")
		l.command("bucket", "alter", "default", "-r", "one", "-w", "all")
		const numItems = 100
		for i := range numItems {
			l.must(l.client.Put(l.Context(), "b", client.NewKey(strconv.Itoa(i), ""), make([]byte, 2<<10)))
		}
		at := l.restorePoint()
		time.Sleep(10 * time.Second)
		cluster := l.cli.cluster
		cluster.Nodes[lastNode].Stop()
		l.command("restore", "b", "--at", at, "--to", "copy", "--apply")
		cluster.StartNode(l, l.nodeOptions("first"))
		time.Sleep(10 * time.Second)
		l.restartLastNode()
		time.Sleep(5 * time.Second) // until every member sees it alive
		l.command("cluster", "join", "n4")
		l.command("cluster", "leave", "n3")
		l.command("cluster", "apply")
		conn, err := grpc.NewClient("passthrough:///"+cluster.Nodes[3].Addr,
			grpc.WithContextDialer(cluster.DialDirect), grpc.WithTransportCredentials(insecure.NewCredentials()))
		l.must(conn, err)
		defer conn.Close()
		newOwner := client.Through(conn)
		for i := range numItems {
			got, err := newOwner.Get(l.Context(), "copy", client.NewKey(strconv.Itoa(i), ""))
			if err != nil || !got.Found() {
				l.Fatalf("item %d through the new owner: %v, %v", i, got, err)
			}
		}
	})
}

var errItemMissing = errors.New("a restored item is missing")

// readIndexedCopy reads a restored item on every read path, and returns each path's error.
func (l *lifecycle) readIndexedCopy() map[string]error {
	const bucket = "index-copy"
	ctx, key := l.Context(), client.NewKey("0", "")
	results := map[string]error{}
	record := func(name string, found bool, err error) {
		if err == nil && !found {
			err = errItemMissing
		}
		results[name] = err
	}
	got, err := l.client.Get(ctx, bucket, key)
	record("get", err == nil && got.Found(), err)
	first := l.client.BatchGet(ctx, bucket, []client.Key{key, client.NewKey("1", "")})[0]
	record("batch", first.Err == nil && first.Result.Found(), first.Err)
	count, err := l.client.Count(ctx, bucket, key.Partition, client.Range{})
	record("count", count == 1, err)
	for name, pages := range map[string]func(func(client.Page, error) bool){
		"query": l.client.Query(ctx, bucket, key.Partition, client.Range{}),
		"scan":  l.client.Scan(ctx, bucket, client.ScanOptions{}),
		"index": l.client.Indexes(bucket).Query(ctx, "step", client.IndexRange{Equal: []string{"1"}}),
	} {
		record(name, false, nil)
		for _, err := range client.Items(pages) {
			record(name, true, err)
			break
		}
	}
	return results
}

// A node that is cut off keeps serving the empty bucket, so the restore must not report success.
func TestRestoreIntoExistingBucketWaitsForW(t *testing.T) {
	withLifecycle(t, []dataKind{dataKinds[1], tableKind}, func(l *lifecycle) {
		l.readOneWriteAll()
		at := l.restorePoint()
		l.command("bucket", "create", "lww-copy", "--conflict", "lww", "-r", "one", "-w", "all")
		l.cli.cluster.Nodes[lastNode].Stop()
		result := make(chan runResult, 1)
		go func() { result <- l.cli.run(l, "restore", "lww", "--at", at, "--to", "lww-copy", "--apply") }()
		time.Sleep(2 * time.Minute)
		if len(result) > 0 {
			l.Fatalf("the restore ended without one of three owners: %+v", <-result)
		}
		l.command("bucket", "alter", "lww-copy", "-w", "quorum")
		r := <-result
		l.want("exit code after lowering W", r.code, cmdenv.ExitOK)
		l.want("the command names the node: "+r.stderr, strings.Contains(r.stderr, "waiting for n3"), true)
	})
}

func TestUndoWritesAtBucketW(t *testing.T) {
	withLifecycle(t, []dataKind{dataKinds[1], tableKind}, func(l *lifecycle) {
		l.readOneWriteAll()
		from := separatingSecond()
		l.advanceAll()
		to := separatingSecond()
		time.Sleep(10 * time.Second)
		l.cli.cluster.Nodes[lastNode].Stop()
		time.Sleep(time.Minute)
		undo := []string{"undo", "lww", "--from", from, "--to", to, "--apply"}
		if r := l.cli.run(l, undo...); r.code == cmdenv.ExitOK {
			l.Fatalf("the undo succeeded without one of three owners: %+v", r)
		}
		l.command("bucket", "alter", "lww", "-w", "quorum")
		l.command(undo...)
		l.want("value", sortedValues(l.get("lww").Versions), []int{1})
	})
}
