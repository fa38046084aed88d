package integration

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

var undoPolicies = []pb.ConflictPolicy{
	pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS, pb.ConflictPolicy_CONFLICT_POLICY_LWW, pb.ConflictPolicy_CONFLICT_POLICY_LINEAR,
}

// undoCluster is a cluster with backups and the bucket "b".
type undoCluster struct {
	*cluster
	db         *client.Client
	archiveDir string // the archive directory
}

func newUndoCluster(t *testing.T, policy pb.ConflictPolicy, more ...func(int, *config.Config)) *undoCluster {
	long.Test(t)
	c, configure := new(undoCluster), withLongRequestTimeout(newArchiveConfigurer(t))
	c.cluster = newParallelCluster(t, testcluster.Options{Nodes: 4, Configure: func(i int, cfg *config.Config) {
		configure(i, cfg)
		for _, f := range more {
			f(i, cfg)
		}
		c.archiveDir = cfg.Archive
	}})
	c.setArchiving(true)
	c.waitArchived(0)
	c.createBucket(&pb.Bucket{Name: "b", Conflict: policy})
	c.db = c.Client()
	return c
}

// secondAfterWrites sleeps until a whole second that follows every node's timestamps, which can lead the
// wall clock.
func (c *undoCluster) secondAfterWrites() time.Time {
	for i := range c.Size() {
		time.Sleep(time.Until(hooks(c.Node(i)).LatestHLC().Time()))
	}
	return sleepUntilNextSecond()
}

func (c *undoCluster) set(k, value string, opts ...client.CallOption) {
	c.t.Helper()
	_, err := c.db.Set(c.t.Context(), "b", client.NewKey(k, ""), []byte(value), opts...)
	must(c.t, err)
}

func (c *undoCluster) remove(k string, opts ...client.CallOption) {
	c.t.Helper()
	_, err := c.db.Delete(c.t.Context(), "b", client.NewKey(k, ""), opts...)
	must(c.t, err)
}

func (c *undoCluster) addSibling(k, value string) {
	c.t.Helper()
	c.put(0, &pb.PutRequest{Bucket: "b", Key: key(k, ""), Value: []byte(value)})
}

func (c *undoCluster) versions(k string) []*pb.Version {
	c.t.Helper()
	return c.get(1, &pb.GetRequest{Bucket: "b", Key: key(k, "")}).GetVersions()
}

// startUndo starts an undo on a node and returns its task ID.
func (c *undoCluster) startUndo(at int, r client.UndoRequest) (string, error) {
	resp, err := c.Admin(at).StartUndo(c.t.Context(), &pb.StartUndoRequest{
		Bucket: "b", FromMs: r.From.UnixMilli(), ToMs: r.To.UnixMilli(), Prefix: r.Prefix, Fence: r.Fence, Apply: r.Apply,
	})
	return resp.GetTask().GetId(), err
}

// waitForUndo waits for an undo to reach a state, and returns "CHANGE OUTCOME [REASON]" by key.
func (c *undoCluster) waitForUndo(id string, want client.TaskState) map[string]string {
	c.t.Helper()
	done, err := c.db.WaitTask(c.t.Context(), id, nil)
	if err != nil || done.State != want {
		c.t.Fatalf("the undo ended as %+v, %v; want %v", done, err, want)
	}
	items := make(map[string]string)
	for item, err := range c.db.UndoItems(c.t.Context(), id) {
		must(c.t, err)
		items[string(item.Key.Partition)] = strings.TrimSpace(fmt.Sprint(item.Change, " ", item.Outcome, " ", item.Reason))
	}
	if n := done.Counter("changed").Done; n != int64(len(items)) {
		c.t.Errorf("the task counts %d changed items, but lists %d", n, len(items))
	}
	return items
}

// runUndo runs an undo, which must fail if and only if it skips an item or overwrites a concurrent write.
func (c *undoCluster) runUndo(at int, r client.UndoRequest) map[string]string {
	c.t.Helper()
	id, err := c.startUndo(at, r)
	must(c.t, err)
	ended, err := c.db.WaitTask(c.t.Context(), id, nil)
	must(c.t, err)
	if r.Apply && ended.Counter("skipped").Done+ended.Counter("overwrote").Done > 0 {
		if ended.Counter("obstacles").Done == 0 {
			c.t.Errorf("the undo did not fail for its skipped or overwritten items: %+v", ended)
		}
		return c.waitForUndo(id, client.TaskFailed)
	}
	return c.waitForUndo(id, client.TaskDone)
}

func checkMapsEqual[V any](t testing.TB, what string, got, want map[string]V) {
	t.Helper()
	keys := maps.Clone(got)
	maps.Copy(keys, want)
	for k := range keys {
		if fmt.Sprint(got[k]) != fmt.Sprint(want[k]) {
			t.Errorf("%s: %s is %v, want %v", what, k, got[k], want[k])
		}
	}
}

// sortedContents returns the contents of the bucket, with siblings in lexical order.
func (c *undoCluster) sortedContents() map[string][]string {
	all := c.bucketContents(1, "b")
	for _, values := range all {
		slices.Sort(values)
	}
	return all
}

// TestUndoMatchesOracle applies random writes before, in and after a window, and runs an undo while
// clients write. A map of the values is the oracle.
func TestUndoMatchesOracle(t *testing.T) {
	for _, policy := range undoPolicies {
		t.Run(policy.String(), func(t *testing.T) { testUndoMatchesOracle(t, policy) })
	}
}

func testUndoMatchesOracle(t *testing.T, policy pb.ConflictPolicy) {
	const keys = 200
	c, random := newUndoCluster(t, policy), rand.New(rand.NewPCG(1, uint64(policy)))
	oracle := make(map[string][]string)
	write := func(phase string, writes int) (written map[string]bool, state map[string][]string) {
		written = make(map[string]bool)
		for i := range writes {
			k, value := numberedName("k", random.IntN(keys)), numberedName(phase, i)
			switch op := random.IntN(4); {
			case op == 0 && oracle[k] != nil:
				c.remove(k)
				delete(oracle, k)
			case op == 1 && oracle[k] != nil && policy == pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS:
				c.addSibling(k, value)
				oracle[k] = append(slices.Clip(oracle[k]), value)
			default:
				c.set(k, value)
				oracle[k] = []string{value}
			}
			written[k] = true
		}
		return written, maps.Clone(oracle)
	}
	_, before := write("a", 300)
	r := client.UndoRequest{From: c.secondAfterWrites()}
	bad, after := write("b", 250)
	r.To = c.secondAfterWrites()
	since, live := write("c", 40)

	plan := make(map[string]string)
	for k := range bad {
		change := "updated"
		switch {
		case slices.Equal(before[k], after[k]):
			continue
		case before[k] == nil:
			change = "created"
		case after[k] == nil:
			change = "deleted"
		}
		switch {
		case slices.Equal(before[k], live[k]):
			plan[k] = change + " already-reverted"
		case since[k]:
			plan[k] = change + " skipped written-since"
		default:
			plan[k], oracle[k] = change+" would-revert", before[k]
		}
	}
	checkMapsEqual(t, "dry run", c.runUndo(0, r), plan)
	checkMapsEqual(t, "contents after a dry run", c.sortedContents(), live)
	r.Prefix = []byte("k001")
	some := maps.Clone(plan)
	maps.DeleteFunc(some, func(k, _ string) bool { return !strings.HasPrefix(k, "k001") })
	checkMapsEqual(t, "dry run with a prefix", c.runUndo(1, r), some)

	// Each writer writes its keys once, at some point during the undo.
	var writers sync.WaitGroup
	racing, begin := slices.Sorted(maps.Keys(plan))[:len(plan)/2], make(chan struct{})
	for keys := range slices.Chunk(racing, 4) {
		writers.Go(func() {
			<-begin
			for _, k := range keys {
				if _, err := c.db.Set(t.Context(), "b", client.NewKey(k, ""), []byte("good")); err != nil {
					t.Error(err)
				}
			}
		})
	}
	release := sync.OnceFunc(func() { close(begin) })
	defer writers.Wait()
	defer release()
	hooks(c.Node(2)).SetUndoWriteHook(func(string, causal.Write) error { release(); return nil })
	r.Prefix, r.Apply = nil, true
	report := c.runUndo(2, r)
	writers.Wait()
	got := c.sortedContents()
	for _, k := range racing {
		others := slices.DeleteFunc(slices.Clone(got[k]), func(v string) bool { return v == "good" })
		lost := len(others) == len(got[k])
		if policy == pb.ConflictPolicy_CONFLICT_POLICY_LWW && slices.Equal(got[k], before[k]) && !strings.Contains(report[k], "skipped") {
			lost = false // allowed: under LWW, a revert may overwrite a concurrent write
		}
		if lost || slices.ContainsFunc(others, func(v string) bool { return v[0] == 'b' }) {
			t.Errorf("%s has %q after a concurrent write (%s)", k, got[k], report[k])
		}
		oracle[k], plan[k] = got[k], report[k]
	}
	for k := range plan {
		plan[k] = strings.Replace(plan[k], "would-revert", "reverted", 1)
	}
	checkMapsEqual(t, "report", report, plan)
	checkMapsEqual(t, "contents", got, oracle)

	sleepUntilNextSecond()
	c.waitArchived(3) // the reverts are in the log now
	again := c.runUndo(3, r)
	for k := range plan {
		if plan[k] = strings.Replace(plan[k], " reverted", " already-reverted", 1); slices.Contains(racing, k) {
			plan[k] = again[k]
		}
	}
	checkMapsEqual(t, "second run", again, plan)
	checkMapsEqual(t, "contents after the second run", c.sortedContents(), oracle)
}

// TestUndoRacesWithAWrite writes each item exactly between the undo's read and its write.
func TestUndoRacesWithAWrite(t *testing.T) {
	for i, want := range []struct {
		outcome          string
		updated, created []string
	}{
		{"reverted", []string{"good", "old"}, []string{"good"}},
		{"overwrote", []string{"old"}, nil},
		{"skipped written-since", []string{"good"}, []string{"good"}},
	} {
		t.Run(undoPolicies[i].String(), func(t *testing.T) {
			c := newUndoCluster(t, undoPolicies[i])
			c.set("updated", "old")
			c.set("deleted", "old")
			r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
			c.set("updated", "bad")
			c.set("created", "bad")
			c.remove("deleted")
			r.To = sleepUntilNextSecond()
			hooks(c.Node(0)).SetUndoWriteHook(func(k string, _ causal.Write) error {
				var everywhere []client.CallOption
				if undoPolicies[i] != pb.ConflictPolicy_CONFLICT_POLICY_LINEAR {
					everywhere = append(everywhere, client.W(client.All))
				}
				_, err := c.db.Set(t.Context(), "b", client.NewKey(k, ""), []byte("good"), everywhere...)
				return err
			})
			checkMapsEqual(t, "report", c.runUndo(0, r), map[string]string{
				"updated": "updated " + want.outcome, "created": "created " + want.outcome, "deleted": "deleted " + want.outcome,
			})
			got := make(map[string][]string)
			for _, k := range []string{"updated", "created", "deleted"} {
				for _, v := range c.versions(k) {
					if !v.GetTombstone() {
						got[k] = append(got[k], string(v.GetValue()))
					}
				}
			}
			checkMapsEqual(t, "contents", got, map[string][]string{
				"updated": want.updated, "deleted": want.updated, "created": want.created,
			})
		})
	}
}

// TestUndoResumes checks that rerunning an undo completes it after a cancellation or a crash, even
// if only one of an item's two siblings had been restored.
func TestUndoResumes(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
	for i := range 100 {
		c.set(numberedName("k", i), "first", client.TTL(time.Hour))
		c.addSibling(numberedName("k", i), "second")
	}
	want, r := c.sortedContents(), client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	for k := range want {
		c.remove(k)
	}
	r.To = sleepUntilNextSecond()
	stall := func(at int) string {
		var secondSiblingWrites atomic.Int64
		hooks(c.Node(at)).SetUndoWriteHook(func(_ string, w causal.Write) error {
			if string(w.Value) == "second" && secondSiblingWrites.Add(1) > 10 {
				return rpcerr.NotReady("stalled")
			}
			return nil
		})
		id, err := c.startUndo(at, r)
		must(t, err)
		c.Eventually("the undo stalls", func() bool { return secondSiblingWrites.Load() > 20 })
		return id
	}

	id := stall(0)
	if same, err := c.startUndo(1, r); err != nil || same != id {
		t.Errorf("the same undo on another node is task %q, %v; want %q", same, err, id)
	}
	_, err := c.startUndo(1, client.UndoRequest{From: r.From, To: r.To, Prefix: []byte("k"), Apply: true})
	wantReason(t, "a different undo of the bucket", err, pb.Reason_REASON_ARCHIVE)
	_, err = c.db.CancelTask(t.Context(), id)
	must(t, err)
	c.waitForUndo(id, client.TaskCancelled)

	stall(3)
	c.Crash(3)
	c.Start(3)
	c.WaitReady()
	c.waitArchived(2)
	counts := make(map[string]int)
	for _, outcome := range c.runUndo(2, r) {
		counts[outcome]++
	}
	if done := counts["deleted already-reverted"]; done < 10 || done+counts["deleted reverted"] != 100 {
		t.Errorf("the last run reports %v", counts)
	}
	checkMapsEqual(t, "contents", c.sortedContents(), want)
}

// TestUndoReportsFailures checks that an item that cannot be written does not stop the others.
func TestUndoReportsFailures(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_LWW)
	r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	c.set("fine", "bad")
	c.set("stuck", "bad")
	r.To = sleepUntilNextSecond()
	hooks(c.Node(0)).SetUndoWriteHook(func(k string, _ causal.Write) error {
		if k == "stuck" {
			return rpcerr.Invalid(pb.Reason_REASON_VALUE_TOO_LARGE, "too large")
		}
		return nil
	})
	id, err := c.startUndo(0, r)
	must(t, err)
	if got := c.waitForUndo(id, client.TaskFailed); got["fine"] != "created reverted" ||
		!strings.HasPrefix(got["stuck"], "created failed") {
		t.Errorf("the report is %q", got)
	}
	c.Stop(3) // a majority is enough
	checkMapsEqual(t, "second run", c.runUndo(1, r),
		map[string]string{"fine": "created already-reverted", "stuck": "created reverted"})
}

// TestUndoKeepsRenewedItems checks an undo that runs after the items' original TTLs have ended.
func TestUndoKeepsRenewedItems(t *testing.T) {
	for _, policy := range undoPolicies {
		t.Run(policy.String(), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testUndoKeepsRenewedItems(t, policy) })
		})
	}
}

func testUndoKeepsRenewedItems(t *testing.T, policy pb.ConflictPolicy) {
	const ttl = 5 * time.Second
	configure := withLongRequestTimeout(newArchiveConfigurer(t))
	c := &undoCluster{cluster: newCluster(t, testcluster.Options{Nodes: 3, Configure: configure})}
	c.setArchiving(true)
	c.waitArchived(0)
	c.createBucket(&pb.Bucket{Name: "b", Conflict: policy})
	c.db = c.Client()
	for _, k := range []string{"touched", "persisted", "rewritten", "overwritten"} {
		c.set(k, "old", client.TTL(ttl))
	}
	r := client.UndoRequest{From: c.secondAfterWrites()}
	_, err := c.db.Touch(t.Context(), "b", client.NewKey("touched", ""), time.Hour)
	must(t, err)
	_, err = c.db.Persist(t.Context(), "b", client.NewKey("persisted", ""))
	must(t, err)
	c.set("rewritten", "old", client.TTL(time.Hour))
	c.set("overwritten", "bad", client.TTL(time.Hour))
	r.To = c.secondAfterWrites()
	time.Sleep(ttl)

	const kept = "updated skipped renewed"
	want := map[string]string{
		"touched": kept, "persisted": kept, "rewritten": kept, "overwritten": "updated would-revert expired",
	}
	id, err := c.startUndo(0, r)
	must(t, err)
	checkMapsEqual(t, "preview", c.waitForUndo(id, client.TaskDone), want)
	preview, err := c.db.WaitTask(t.Context(), id, nil)
	must(t, err)
	if n := preview.Counter("expired").Done; n != 1 {
		t.Errorf("the preview counts %d expired items, want 1", n)
	}
	r.Apply, want["overwritten"] = true, "updated reverted expired"
	checkMapsEqual(t, "report", c.runUndo(0, r), want)
	checkMapsEqual(t, "contents", c.sortedContents(),
		map[string][]string{"touched": {"old"}, "persisted": {"old"}, "rewritten": {"old"}})
}

// TestUndoKeepsExpiration checks that reverted values keep their original expiration times.
func TestUndoKeepsExpiration(t *testing.T) {
	for _, policy := range undoPolicies {
		t.Run(policy.String(), func(t *testing.T) {
			c := newUndoCluster(t, policy)
			for _, k := range []string{"deleted", "touched"} {
				c.set(k, "old", client.TTL(time.Hour))
			}
			c.set("forever", "old")
			c.set("expires", "old", client.TTL(3*time.Second))
			c.set("expired", "old", client.TTL(3*time.Second))
			gone := time.Now().Add(3 * time.Second)
			expires := c.versions("deleted")[0].GetExpiresAtMs()
			c.alterBucket(&pb.AlterBucketRequest{Name: "b", Ttl: &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: 600_000}}})
			r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
			c.remove("deleted")
			c.remove("forever")
			c.set("expired", "bad")
			_, err := c.db.Touch(t.Context(), "b", client.NewKey("touched", ""), 9*time.Hour)
			must(t, err)
			time.Sleep(time.Until(gone))
			r.To = sleepUntilNextSecond()
			if got := c.runUndo(0, r); len(got) != 4 {
				t.Errorf("the report is %q", got)
			}
			checkMapsEqual(t, "contents", c.sortedContents(),
				map[string][]string{"deleted": {"old"}, "touched": {"old"}, "forever": {"old"}})
			if off := c.versions("deleted")[0].GetExpiresAtMs() - expires; off < -2 || off > 2500 {
				t.Errorf("the deleted value expires %d ms later than before", off)
			}
			if left := time.Until(time.UnixMilli(c.versions("touched")[0].GetExpiresAtMs())); left > time.Hour {
				t.Errorf("the touched value expires in %v", left)
			}
			if at := c.versions("forever")[0].GetExpiresAtMs(); at != 0 {
				t.Errorf("the value without a TTL expires at %d", at)
			}
			for k, outcome := range c.runUndo(1, r) {
				if !strings.HasSuffix(outcome, " already-reverted") {
					t.Errorf("the second run reports %s as %s", k, outcome)
				}
			}
		})
	}
}

func TestUndoRespectsFences(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_LINEAR)
	c.set("same", "old", client.WithFence(5))
	c.set("raised", "old", client.WithFence(5))
	c.set("plain", "old")
	r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	c.set("same", "bad", client.WithFence(5))
	c.set("raised", "bad", client.WithFence(9))
	c.set("plain", "bad")
	r.To = sleepUntilNextSecond()

	r.Prefix = []byte("same")
	checkMapsEqual(t, "the same token", c.runUndo(0, r), map[string]string{"same": "updated reverted"})
	r.Prefix = []byte("raised")
	for _, r.Fence = range []uint64{0, 8} {
		checkMapsEqual(t, "a stale token", c.runUndo(0, r), map[string]string{"raised": "updated skipped fenced"})
	}
	r.Prefix, r.Fence = nil, 10
	checkMapsEqual(t, "a newer token", c.runUndo(0, r), map[string]string{
		"same": "updated already-reverted", "raised": "updated reverted", "plain": "updated reverted",
	})
	for k, stale := range map[string]uint64{"same": 4, "raised": 9} {
		if got := valuesOf(c.versions(k)); !slices.Equal(got, []string{"old"}) {
			t.Errorf("%s has %q", k, got)
		}
		if _, err := c.db.Set(t.Context(), "b", client.NewKey(k, ""), nil, client.WithFence(stale)); !errors.Is(err, client.ErrStaleToken) {
			t.Errorf("a write of %s with a stale token returned %v", k, err)
		}
	}
	c.set("plain", "new", client.WithFence(1)) // succeeds: the undo set no fencing token here
	if !strings.Contains(c.Log(0), `event=StartUndo target="b from `) {
		t.Error("the audit log does not mention the undo")
	}
}

// TestUndoSeesPurgedDeletes checks that an item deleted after the undo window stays deleted, even
// if its tombstone has been purged from all replicas.
func TestUndoSeesPurgedDeletes(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS, withFrequentWatermarkRounds)
	c.set("closed", "old")
	c.set("lost", "old")
	r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	c.remove("closed")
	c.remove("lost")
	r.To = sleepUntilNextSecond()
	c.set("closed", "good")
	c.remove("closed")
	c.EventuallyWithin(3*time.Minute, "the tombstones are purged", func() bool {
		resp := c.get(0, &pb.GetRequest{Bucket: "b", Key: key("closed", ""), Options: &pb.ReadOptions{R: levelAll}})
		return len(resp.GetContext()) == 0
	})
	checkMapsEqual(t, "report", c.runUndo(0, r),
		map[string]string{"closed": "deleted skipped written-since", "lost": "deleted reverted"})
	checkMapsEqual(t, "contents", c.sortedContents(), map[string][]string{"lost": {"old"}})
}

// TestUndoWindowEndIsExact checks that the end of the window is exact to the millisecond.
func TestUndoWindowEndIsExact(t *testing.T) {
	for _, policy := range undoPolicies {
		t.Run(policy.String(), func(t *testing.T) {
			c := newUndoCluster(t, policy)
			for _, k := range []string{"lost", "updated", "repaired"} {
				c.set(k, "old")
			}
			r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
			c.set("repaired", "bad")
			sleepUntilNextSecond()
			c.remove("lost")
			for i := range 4 { // the delete's timestamp can be ahead of the wall clock
				now, err := hooks(c.Node(i)).NextHLC()
				must(t, err)
				if end := now.Time().Add(2 * time.Millisecond); end.After(r.To) {
					r.To = end
				}
			}
			time.Sleep(time.Until(r.To))
			c.set("updated", "good")
			c.set("repaired", "good")
			checkMapsEqual(t, "report", c.runUndo(0, r),
				map[string]string{"lost": "deleted reverted", "repaired": "updated skipped written-since"})
			checkMapsEqual(t, "contents", c.sortedContents(),
				map[string][]string{"lost": {"old"}, "updated": {"good"}, "repaired": {"good"}})
		})
	}
}

// TestUndoSurvivesDamagedFullBackups checks that an undo falls back to the log.
func TestUndoSurvivesDamagedFullBackups(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS,
		withFrequentWatermarkRounds, func(_ int, cfg *config.Config) {
			cfg.BaseInterval = 2 * time.Second
		})
	random := rand.NewChaCha8([32]byte{})
	for i := range 40 {
		value := make([]byte, 10_000)
		_, _ = random.Read(value) // it never fails
		c.set(numberedName("k", i), fmt.Sprintf("%x", value))
	}
	want := c.sortedContents()
	large := func() (paths []string) {
		must(t, filepath.WalkDir(c.archiveDir, func(path string, e fs.DirEntry, err error) error {
			if err == nil && strings.Contains(filepath.ToSlash(path), "/base/") && !strings.HasPrefix(e.Name(), ".") {
				if info, err := e.Info(); err == nil && info.Mode().IsRegular() && info.Size() > 20_000 {
					paths = append(paths, path)
				}
			}
			return nil
		}))
		return paths
	}
	c.eventuallyWithWrites("a full backup has the items", func() bool { return len(large()) > 0 })
	sleepUntilNextSecond()
	r := client.UndoRequest{From: sleepUntilNextSecond(), Apply: true}
	for k := range want {
		c.remove(k)
	}
	r.To = sleepUntilNextSecond()
	for _, path := range large() {
		object, err := os.ReadFile(path)
		must(t, err)
		object[len(object)/2]++
		must(t, errors.Join(os.Remove(path), os.WriteFile(path, object, 0o600)))
	}
	c.runUndo(0, r)
	if got := c.sortedContents(); !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("%d of %d items are back, or some have other values", len(got), len(want))
	}
}

func TestUndoRejectsInvalidRequests(t *testing.T) {
	c := newUndoCluster(t, pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS)
	checkRejected := func(r client.UndoRequest, reason pb.Reason, text string) {
		t.Helper()
		if _, err := c.startUndo(0, r); reasonOf(err) != rpcerr.ReasonName(reason) ||
			!strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %v with %q", err, reason, text)
		}
	}
	const invalid, archiveReason = pb.Reason_REASON_INVALID_ARGUMENT, pb.Reason_REASON_ARCHIVE
	from := sleepUntilNextSecond()
	c.set("k", "bad")
	to := sleepUntilNextSecond()
	checkRejected(client.UndoRequest{To: to}, invalid, "must be set")
	checkRejected(client.UndoRequest{From: to, To: from}, invalid, "before its end")
	checkRejected(client.UndoRequest{From: from, To: from}, invalid, "before its end")
	checkRejected(client.UndoRequest{From: from, To: to.Add(time.Hour)}, invalid, "in the future")
	checkRejected(client.UndoRequest{From: from, To: to, Fence: 1}, invalid, "not linearizable")
	checkRejected(client.UndoRequest{From: from.Add(-time.Hour), To: to}, archiveReason, "when backups were enabled")

	_, err := c.Admin(0).DropBucket(t.Context(), &pb.DropBucketRequest{Name: "b"})
	must(t, err)
	checkRejected(client.UndoRequest{From: from, To: to}, pb.Reason_REASON_UNKNOWN_BUCKET, "does not exist")
	c.createBucket(&pb.Bucket{Name: "b"})
	checkRejected(client.UndoRequest{From: from, To: to}, archiveReason, "created after")

	empty := sleepUntilNextSecond()
	c.waitArchived(0)
	c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "b", To: "b", AtMs: to.UnixMilli()})
	from = sleepUntilNextSecond()
	checkRejected(client.UndoRequest{From: empty, To: from}, archiveReason, "a restore into")
	c.remove("k")
	r := client.UndoRequest{From: from, To: sleepUntilNextSecond()}
	checkMapsEqual(t, "a window after the restore", c.runUndo(0, r), map[string]string{"k": "deleted would-revert"})

	sleepUntilNextSecond()
	c.waitArchived(0)
	removeLogsAround(t, c.archiveDir, r.To)
	checkRejected(r, archiveReason, "missing")
	c.setArchiving(false)
	checkRejected(r, archiveReason, "not enabled")
}

// removeLogsAround deletes the log objects that cover the second before at.
func removeLogsAround(t *testing.T, dir string, at time.Time) {
	paths, err := filepath.Glob(filepath.Join(dir, "*", "log", "*", "*", "*"))
	must(t, err)
	for _, path := range paths {
		n, ok := archive.ParseName(filepath.ToSlash(path[strings.LastIndex(path, "log"+string(filepath.Separator)):]))
		if end := archive.BoundaryBefore(at); ok && n.From < end && n.End >= end {
			must(t, os.Remove(path))
		}
	}
}
