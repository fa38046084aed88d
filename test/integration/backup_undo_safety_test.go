package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// TestUndoSeesRecentWritesInTheLog checks that an undo in a last-write-wins bucket keeps a write
// that was acknowledged just before the undo started. The test makes the undo's read stale, so only
// the archived log reveals the write.
func TestUndoSeesRecentWritesInTheLog(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_LWW)
	r := client.UndoRequest{From: sleepUntilNextSecond()}
	c.set("k", "bad")
	r.To = sleepUntilNextSecond()
	hooks(c.Node(0)).MakeUndoReadsStale()
	checkMapsEqual(t, "dry run", c.runUndo(0, r), map[string]string{"k": "created would-revert"})
	c.set("k", "good")
	r.Apply = true
	checkMapsEqual(t, "report", c.runUndo(0, r), map[string]string{"k": "created skipped written-since"})
	checkMapsEqual(t, "contents", c.sortedContents(), map[string][]string{"k": {"good"}})
}

// TestInterruptedUndoKeepsALiveSibling checks that a sibling that was not overwritten in the undo
// window is not lost if the revert fails after its first write.
func TestInterruptedUndoKeepsALiveSibling(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
	c.set("k", "lost")
	seen := c.get(0, &pb.GetRequest{Bucket: "b", Key: key("k", ""), Options: &pb.ReadOptions{R: levelAll}}).GetContext()
	c.addSibling("k", "kept")
	r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	c.put(0, &pb.PutRequest{Bucket: "b", Key: key("k", ""), Value: []byte("bad"), Context: seen})
	r.To = sleepUntilNextSecond()
	writes := 0
	hooks(c.Node(0)).SetUndoWriteHook(func(string, causal.Write) error {
		if writes++; writes > 1 {
			return rpcerr.Invalid(pb.Reason_REASON_VALUE_TOO_LARGE, "too large")
		}
		return nil
	})
	id, err := c.startUndo(0, r)
	must(t, err)
	c.waitForUndo(id, client.TaskFailed)
	checkMapsEqual(t, "contents", c.sortedContents(), map[string][]string{"k": {"kept"}})
	c.runUndo(1, r)
	checkMapsEqual(t, "contents after the second run", c.sortedContents(), map[string][]string{"k": {"kept", "lost"}})
}

// TestUndoRefusesInexactTimes checks that an undo rejects windows that overlap a spool overflow.
// The overflow leaves one log segment that spans many seconds and lacks intermediate values.
func TestUndoRefusesInexactTimes(t *testing.T) {
	configure, dir := newArchiveConfigurer(t), ""
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.StartWith(t, func(cfg *config.Config) {
			configure(0, cfg)
			cfg.ArchiveSpool, dir = 1<<20, cfg.Archive
		}, "default")
		db, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
		must(t, err)
		defer func() { must(t, db.Close()) }()
		// set writes a value and returns a time well after the write.
		set := func(k string, value []byte) time.Time {
			_, err := db.Set(t.Context(), "default", client.NewKey(k, ""), value)
			must(t, err)
			time.Sleep(3 * time.Second)
			return time.Now()
		}
		must(t, db.SetArchiving(t.Context(), true))
		time.Sleep(5 * time.Minute)
		before := set("k", []byte("first"))

		must(t, os.Rename(dir, dir+".away"))
		random, filler := rand.NewChaCha8([32]byte{}), make([]byte, 500_000)
		for range 4 {
			_, _ = random.Read(filler) // it never fails
			set("filler", filler)
		}
		during := set("k", []byte("second"))
		set("k", []byte("third"))
		must(t, os.Rename(dir+".away", dir))
		time.Sleep(time.Minute)
		after := time.Now()

		for _, w := range [][2]time.Time{{during, after}, {before, during}} {
			_, err := db.StartUndo(t.Context(), client.UndoRequest{Bucket: "default", From: w[0], To: w[1], Apply: true})
			if !errors.Is(err, client.ErrArchive) || !strings.Contains(err.Error(), "no exact state") {
				t.Errorf("an undo from %v to %v returned %v", w[0], w[1], err)
			}
		}
		// A window that contains the whole segment has exact ends, but its log is incomplete.
		_, err = db.StartUndo(t.Context(), client.UndoRequest{Bucket: "default", From: before, To: after, Apply: true})
		if !errors.Is(err, client.ErrArchive) || !strings.Contains(err.Error(), "spool overflowed") {
			t.Errorf("the undo of the whole period returned %v", err)
		}

		// The automatic full backup makes later windows usable.
		time.Sleep(time.Minute)
		from := set("k", []byte("fourth"))
		request := client.UndoRequest{Bucket: "default", From: from, To: set("k", []byte("fifth")), Apply: true}
		task, err := db.StartUndo(t.Context(), request, client.Timeout(time.Minute))
		must(t, err)
		task, err = db.WaitTask(t.Context(), task.ID, nil)
		must(t, err)
		if task.State != client.TaskDone || task.Counter("reverted").Done != 1 {
			t.Errorf("the undo of a later period ended as %+v", task)
		}
	})
}

// TestConcurrentUndos starts the same undo many times at once. If two of them wrote, they would
// restore the value as duplicate siblings.
func TestConcurrentUndos(t *testing.T) {
	for _, nodes := range []int{1, 4} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) { testConcurrentUndos(t, nodes) })
	}
}

func testConcurrentUndos(t *testing.T, nodes int) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
	c.set("k", "good")
	r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	c.set("k", "bad")
	r.To = sleepUntilNextSecond()
	c.runUndo(0, client.UndoRequest{From: r.From, To: r.To}) // waits until the window is archived
	var writes atomic.Int32
	stalled, resume := context.WithCancel(t.Context())
	defer resume()
	for i := range nodes {
		hooks(c.Node(i)).SetUndoWriteHook(func(string, causal.Write) error {
			writes.Add(1)
			<-stalled.Done()
			return nil
		})
	}
	ids := make([]string, 16)
	var starting sync.WaitGroup
	for i := range ids {
		starting.Go(func() {
			var err error
			if ids[i], err = c.startUndo(i%nodes, r); err != nil {
				t.Error(err)
			}
		})
	}
	starting.Wait()
	ids = slices.Compact(slices.Sorted(slices.Values(ids))) // by node, then by start time
	if nodes == 1 && len(ids) > 1 {
		t.Errorf("one node started the tasks %v", ids)
	}
	c.Eventually("an undo writes", func() bool { return writes.Load() > 0 })
	sleepUntilNextSecond() // give the other tasks time to reach their writes
	resume()
	lastEndByNode := make(map[string]time.Time)
	for _, id := range ids {
		done, err := c.db.WaitTask(t.Context(), id, nil)
		must(t, err)
		// A node may start a second task, but only after its first has lost to another node's undo.
		node, _, _ := strings.Cut(id, ":")
		if done.Started.Before(lastEndByNode[node]) {
			t.Errorf("task %s overlaps an earlier task on its node; all tasks: %v", id, ids)
		}
		lastEndByNode[node] = done.Ended
		if done.State != client.TaskDone && !strings.Contains(done.Error, "another undo") {
			t.Errorf("task %s ended as %+v", id, done)
		}
	}
	if n := writes.Load(); n != 1 {
		t.Errorf("%d tasks wrote the item %d times, want once", len(ids), n)
	}
	checkMapsEqual(t, "contents", c.sortedContents(), map[string][]string{"k": {"good"}})
}
