package data

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

// TestEarlierUnfinishedWorkResumes opens unfinished.tar.gz, whose clusters of release 0.6 ended in the middle of
// their work. All nodes start with the current version, which must finish that work.
func TestEarlierUnfinishedWorkResumes(t *testing.T) {
	if *rewrite {
		generateUnfinishedGolden(t, release.Sixth.Testdata(""))
	}
	resumeUnfinishedWork(t, release.Sixth.Testdata(""))
}

func generateUnfinishedGolden(t *testing.T, golden string) {
	t.Helper()
	release.Sixth.GenerateGolden(t, "../../..", "data/testdata/writer", "TestWriteUnfinished", golden)
}

func resumeUnfinishedWork(t *testing.T, golden string) {
	all := t.TempDir()
	must(t, release.UnpackFile(filepath.Join(golden, "unfinished.tar.gz"), all))
	for name, resume := range map[string]func(*testing.T, string){
		"rebalance":             resumeRebalance,
		"pending-transaction":   func(t *testing.T, dir string) { resumeTransaction(t, dir, "100", "100") },
		"committed-transaction": func(t *testing.T, dir string) { resumeTransaction(t, dir, "90", "110") },
		"restore":               resumeRestore,
		"index-build":           resumeIndexBuild,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				time.Sleep(time.Until(resumeTime))
				resume(t, filepath.Join(all, name))
			})
		})
	}
}

// inspectStore calls f with the store of a stopped node.
func inspectStore(t *testing.T, dir string, i int, f func(*storage.Store)) {
	t.Helper()
	// Open a copy, so that the node itself has to recover the files.
	copied := t.TempDir()
	must(t, os.CopyFS(copied, os.DirFS(filepath.Join(dir, nodeName(i)))))
	s, err := storage.Open(storage.Options{Dir: copied})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	f(s)
}

func startRecorded(t *testing.T, dir string, nodes int) *testcluster.Cluster {
	return testcluster.New(t, testcluster.Options{
		Nodes: nodes, RealDisk: true, IgnoreUnrelatedGoroutines: true,
		Configure: func(i int, o *config.Config) {
			o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
			configureArchive(dir, o)
		},
	})
}

func storedItems(t *testing.T, s *storage.Store, bucket string) int {
	t.Helper()
	raw, err := s.Meta(metadata.DocumentMetaKey)
	must(t, err)
	doc, err := metadata.DecodeArchivedDocument(raw)
	must(t, err)
	for _, b := range doc.Buckets() {
		if b.Name == bucket {
			usage, err := s.Usage(b.ID)
			must(t, err)
			return int(usage.Items)
		}
	}
	return 0
}

// checkNumberedItems checks that a bucket has n replicas of each item, before a read can repair any, and that
// its keys and values are the numbers from 0.
func checkNumberedItems(t *testing.T, c *testcluster.Cluster, bucket string, items, n int) {
	t.Helper()
	c.EventuallyWithin(5*time.Minute, "each item has its replicas", func() bool {
		time.Sleep(time.Second)
		replicas := 0
		for i := range c.Size() {
			replicas += storedItems(t, c.Node(i).Store(), bucket)
		}
		return replicas == n*items
	})
	cl := c.Client()
	for i := range items {
		checkValue(t, cl, bucket, fmt.Sprint(i), fmt.Sprint(i))
	}
}

func checkValue(t *testing.T, cl *client.Client, bucket, key, want string) {
	t.Helper()
	got, err := cl.Get(t.Context(), bucket, client.NewKey(key, ""))
	must(t, err)
	if value, err := got.Value(); string(value) != want {
		t.Errorf("%s/%s is %q (%v), want %q", bucket, key, value, err, want)
	}
}

func resumeRebalance(t *testing.T, dir string) {
	const joiner = 3
	var streamed int
	inspectStore(t, dir, joiner, func(s *storage.Store) {
		if streamed = storedItems(t, s, "default"); streamed == 0 {
			t.Fatal("the new node has no items in the recording")
		}
	})
	c := startRecorded(t, dir, 4)
	c.Eventually("the new node is a member", func() bool {
		e := c.Node(joiner).Epoch()
		return !e.Joint() && len(e.Base.Members()) == 4
	})
	checkNumberedItems(t, c, "default", 40, 3)
	if storedItems(t, c.Node(joiner).Store(), "default") <= streamed {
		t.Errorf("the new node had all of its %d items in the recording", streamed)
	}
}

func countLocks(t *testing.T, s *storage.Store) (locks int) {
	t.Helper()
	must(t, s.Acceptor().ForEachLockedItem(t.Context(), func(storage.Key, causal.State) { locks++ }))
	return locks
}

func resumeTransaction(t *testing.T, dir, wantA, wantB string) {
	recorded := 0
	for i := range 3 {
		inspectStore(t, dir, i, func(s *storage.Store) { recorded += countLocks(t, s) })
	}
	if recorded < 4 {
		t.Fatalf("the recording has only %d locks", recorded)
	}
	c := startRecorded(t, dir, 3)
	c.EventuallyWithin(5*time.Minute, "recovery resolves the locks, without a request", func() bool {
		time.Sleep(time.Second)
		return !slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool { return countLocks(t, c.Node(i).Store()) > 0 })
	})
	checkValue(t, c.Client(), "accounts", "a", wantA)
	checkValue(t, c.Client(), "accounts", "b", wantB)
}

func resumeRestore(t *testing.T, dir string) {
	const items = 40
	recorded := 0
	for i := range 3 {
		inspectStore(t, dir, i, func(s *storage.Store) { recorded += storedItems(t, s, "copy") })
	}
	if recorded == 0 || recorded >= items {
		t.Fatalf("the recording has %d replicas of the restored items, want only some of the items", recorded)
	}
	c := startRecorded(t, dir, 3)
	awaitRestored(t, c, "copy")
	checkNumberedItems(t, c, "copy", items, 2)
}

func resumeIndexBuild(t *testing.T, dir string) {
	const items = 150
	inspectStore(t, dir, 0, func(s *storage.Store) {
		if s.Indexes().NumBuilding() != 1 {
			t.Fatalf("the recording has no running build: %v", s.Indexes().Progress())
		}
	})
	c := startRecorded(t, dir, 3)
	indexes := c.Client().Indexes("default")
	must(t, indexes.Wait(t.Context(), "by-value", nil))
	next := 0
	for item, err := range client.Items(indexes.Query(t.Context(), "by-value", client.IndexRange{})) {
		must(t, err)
		if got := string(item.Key.Partition); got != fmt.Sprint(next) {
			t.Fatalf("the index has %s at position %d", got, next)
		}
		next++
	}
	if next != items {
		t.Errorf("the index has %d items, want %d", next, items)
	}
	checkNumberedItems(t, c, "default", items, 3)
}
