//go:build release_114fb7af

package writer

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

// A cluster of unfinished.tar.gz has three members, and at most one more node.
const unfinishedMembers = 3

// TestWriteUnfinished generates unfinished.tar.gz, whose clusters ended in the middle of their work.
func TestWriteUnfinished(t *testing.T) {
	if *writeFlag == "" {
		t.Fatal("the -write flag is required")
	}
	out := t.TempDir()
	for _, record := range []func(unfinishedWriter){
		unfinishedWriter.rebalance, unfinishedWriter.transaction, unfinishedWriter.restore, unfinishedWriter.indexBuild,
	} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(written))
			initArchive(t, dir)
			c := testcluster.New(t, testcluster.Options{
				Nodes: unfinishedMembers, SpareNodes: 1, RealDisk: true,
				Configure: func(i int, o *config.Config) {
					o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
					configureArchive(dir, o)
				},
			})
			record(unfinishedWriter{&writer{t: t, c: c, cl: c.Client(), dir: dir, keys: map[string][]client.Key{}}, out})
		})
	}
	if err := release.Pack(out, filepath.Join(*writeFlag, "unfinished.tar.gz")); err != nil {
		t.Fatal(err)
	}
}

// unfinishedWriter copies a cluster's files into subdirectories of out.
type unfinishedWriter struct {
	*writer
	out string
}

// fill writes items whose keys and values are the numbers from 0.
func (w unfinishedWriter) fill(bucket string, items int) {
	for i := range items {
		w.put(bucket, fmt.Sprint(i), "", fmt.Sprint(i), client.W(client.All))
	}
}

// slowDown spreads the steps of the nodes' work over time.
func (w unfinishedWriter) slowDown() {
	for a := range w.c.Size() {
		for b := range w.c.Size() {
			if a != b {
				w.c.SetLinkDelay(a, b, time.Duration(10+5*a)*time.Millisecond)
			}
		}
	}
}

// copyWhen copies the files at the first moment at which reached returns true. Fake time stands still meanwhile, so
// the copy is what a kill of all nodes would leave.
func (w unfinishedWriter) copyWhen(name string, reached func() bool) {
	w.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Millisecond) {
		if synctest.Wait(); reached() {
			break
		}
		if time.Now().After(deadline) {
			w.t.Fatalf("%s: the state was not reached", name)
		}
	}
	w.must(nil, os.CopyFS(filepath.Join(w.out, name), os.DirFS(w.dir)))
}

// hasMoreItems returns a function that reports whether a node has gained items since the call. If so, it makes them
// durable.
func (w unfinishedWriter) hasMoreItems(node int) func() bool {
	s := w.c.Node(node).Store()
	count := func() int64 {
		usage, err := s.RangeUsage(storage.LeafRange{WholeStore: true})
		w.must(nil, err)
		return usage.Items
	}
	before := count()
	return func() bool { return count() > before && s.SetMeta("test/sync", nil) == nil }
}

func (w unfinishedWriter) rebalance() {
	const joiner = unfinishedMembers
	w.fill("default", 40)
	w.c.Start(joiner)
	time.Sleep(5 * time.Second)
	w.slowDown()
	w.must(w.cl.StageChanges(w.t.Context(), client.Staging{
		Changes: []client.RingChange{{Kind: client.AddNode, Node: nodeName(joiner)}},
	}))
	streaming := w.hasMoreItems(joiner)
	w.inBackground(func(ctx context.Context) { _, _, _ = w.cl.ApplyChanges(ctx, "") })
	w.copyWhen("rebalance", streaming)
}

// transaction moves 10 from account a to b, which have 100 each.
func (w unfinishedWriter) transaction() {
	w.create(client.Bucket{Name: "accounts", Conflict: client.ConflictLinear})
	a := client.ItemRef{Bucket: "accounts", Key: client.NewKey("a", "")}
	b := client.ItemRef{Bucket: "accounts", Key: client.NewKey("b", "")}
	w.must(w.cl.Transactions().Write(w.t.Context(), []client.Action{a.Add(100), b.Add(100)}))
	time.Sleep(5 * time.Second)
	w.slowDown()
	w.inBackground(func(ctx context.Context) {
		_, _ = w.cl.Transactions().Write(ctx, []client.Action{a.Add(-10), b.Add(10)})
	})
	locks := func() (n int) {
		for i := range unfinishedMembers {
			w.must(nil, w.c.Node(i).Store().Acceptor().ForEachLockedItem(w.t.Context(), func(storage.Key, causal.State) { n++ }))
		}
		return n
	}
	w.copyWhen("pending-transaction", func() bool { return locks() >= 4 })
	most := 0
	w.copyWhen("committed-transaction", func() bool {
		n := locks()
		most = max(most, n)
		return n < most
	})
}

func (w unfinishedWriter) restore() {
	w.create(client.Bucket{Name: "last", Conflict: client.ConflictLWW}) // for awaitArchive
	// If all members owned every item, each would read the whole archive at once, and exchange no shares.
	w.create(client.Bucket{Name: "source", N: 2})
	w.fill("source", 40)
	w.must(nil, w.cl.SetArchiving(w.t.Context(), true))
	w.awaitArchive()
	time.Sleep(time.Second)
	w.slowDown()
	restoring := w.hasMoreItems(0)
	w.inBackground(func(ctx context.Context) {
		_, _ = w.cl.RestoreBucket(ctx, client.RestoreRequest{Bucket: "source", To: "copy", Apply: true})
	})
	w.copyWhen("restore", restoring)
}

// indexBuild repeats the first step of each node's build, because a whole build takes no fake time.
func (w unfinishedWriter) indexBuild() {
	ctx := w.t.Context()
	w.fill("default", 150)
	w.must(w.cl.Indexes("default").Create(ctx, "by-value", []client.IndexField{{Type: client.IndexNumber}}))
	w.must(nil, w.cl.Indexes("default").Wait(ctx, "by-value", nil))
	for i := range unfinishedMembers {
		w.c.Stop(i)
		s, err := storage.Open(storage.Options{Dir: filepath.Join(w.dir, nodeName(i))})
		w.must(nil, err)
		for id := range s.Indexes().Progress() {
			definition := s.Indexes().Definition(id)
			w.must(nil, s.Indexes().Drop(ctx, id))
			w.must(nil, s.Indexes().Add(ctx, id, definition))
			_, _, err := s.Indexes().BuildStep(ctx, id)
			w.must(nil, err)
		}
		w.must(nil, s.Close())
	}
	w.copyWhen("index-build", func() bool { return true })
}

// inBackground runs a call whose result comes after the copy, and so does not matter.
func (w unfinishedWriter) inBackground(call func(context.Context)) {
	done := make(chan struct{})
	w.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		call(w.t.Context())
	}()
}
