package consensus

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

// newDurableCluster returns a test cluster on real stores. restart reopens a node's disk as a crash
// would leave it, without unsynced writes.
func newDurableCluster(t *testing.T, members int) (w *testCluster, restart func(i int)) {
	t.Helper()
	disks := make([]*vfs.MemFS, members)
	open := func(i int) metadata.Store {
		s, err := storage.Open(storage.Options{
			Dir: "/data", FS: disks[i], Name: fmt.Sprint("n", i), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, ItemCacheBytes: -1,
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	w = newTestCluster(t, members, 0, func(i int) metadata.Store {
		disks[i] = vfs.NewCrashableMem()
		return open(i)
	})
	return w, func(i int) {
		t.Helper()
		disks[i] = disks[i].CrashClone(vfs.CrashCloneCfg{})
		w.nodes[i].decider.Close()
		w.nodes[i].manager.Close()
		w.nodes[i].store = open(i)
		w.startNode(i)
	}
}

// TestAgreementAfterCrash crashes the proposer or an acceptor before and after each of its writes.
// Another node completes or overrides the proposal, and all nodes agree after the restart.
func TestAgreementAfterCrash(t *testing.T) {
	crashed := 0
	for _, c := range crashPoints() {
		t.Run(fmt.Sprintf(
			"node %d, %s %d, after %v", c.node, c.metaKey, c.writesLeft, c.crashAfterWrite,
		), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w, restart := newDurableCluster(t, 3)
				first := w.epoch(0)
				p := w.nodes[c.node].crashStore
				p.mu.Lock()
				p.metaKey, p.writesLeft, p.crashAfterWrite = c.metaKey, c.writesLeft, c.crashAfterWrite
				p.mu.Unlock()
				mine, theirs := w.beginRebalance(first, 0, 1), w.beginRebalance(first, 1, 2)
				w.withLock(func() { w.dead[nodeID(1)] = true }) // forces nodes 0 and 2 into the quorum
				got, err := w.propose(0, mine, 20*time.Second)
				w.withLock(func() { clear(w.dead) })
				if err == nil && !epochsEqual(got, mine) || err != nil && !errors.Is(err, ErrOutcomeUnknown) &&
					!errors.Is(err, ErrAcceptorStopped) {
					t.Fatalf("first proposal: %v", err)
				}
				rival := 2
				if c.node == 2 {
					rival = 1
				}
				_, rivalErr := w.propose(rival, theirs, time.Minute)
				if rivalErr != nil && !errors.Is(rivalErr, ErrProposalLost) {
					t.Fatalf("second proposal: %v", rivalErr)
				}
				if err == nil && rivalErr == nil {
					t.Fatal("both proposals won")
				}
				decided := w.epoch(rival)
				time.Sleep(5 * time.Second)
				if p.isCrashed() {
					crashed++
				}
				restart(c.node)
				if _, err := w.nodes[c.node].manager.SyncWith(t.Context(), nodeID(rival)); err != nil {
					t.Fatal(err)
				}
				if _, err := w.propose(c.node, must(decided.Abort()), time.Minute); err != nil {
					t.Fatalf("after the restart: %v", err)
				}
				time.Sleep(5 * time.Second)
				for i := range 3 {
					if w.epoch(i).Number != 2 {
						t.Errorf("node %d is at %d", i, w.epoch(i).Number)
					}
				}
			})
		})
	}
	if want := len(crashPoints()); crashed != want {
		t.Errorf("only %d of %d runs reached their crash point", crashed, want)
	}
}

type crashPoint struct {
	node            int
	metaKey         string
	writesLeft      int
	crashAfterWrite bool
}

// crashPoints returns the points before and after persisting the promise, the accepted value and
// the new epoch, on both the proposer and another acceptor.
func crashPoints() []crashPoint {
	var out []crashPoint
	for _, node := range []int{0, 2} {
		for _, after := range []bool{false, true} {
			out = append(out, crashPoint{node, acceptorRecordName, 0, after}, crashPoint{node, acceptorRecordName, 1, after},
				crashPoint{node, "cluster/document", 0, after})
		}
	}
	return out
}
