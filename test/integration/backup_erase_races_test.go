package integration

import (
	"crypto/rand"
	"errors"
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
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/past"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// startErasureAround starts an erasure, and calls meanwhile between its cutoff and its first delete.
func (c *erasureCluster) startErasureAround(meanwhile func()) *client.Erasure {
	var once sync.Once
	c.archive.SetFailureHook(func(operation, name string) error {
		if operation == "create" && strings.Contains(name, archive.ErasurePrefix) {
			once.Do(func() {
				time.Sleep(2 * time.Second)
				meanwhile()
			})
		}
		return nil
	})
	return c.startErasure("people")
}

// check reports an error without ending the goroutine, which may be a node's.
func (c *erasureCluster) check(_ any, err error) {
	c.t.Helper()
	if err != nil {
		c.t.Error(err)
	}
}

func (c *erasureCluster) wantDerivedValueFailure(e *client.Erasure) {
	c.t.Helper()
	task, err := c.db.WaitErasure(c.t.Context(), e, nil)
	if err != nil || task.State != client.TaskFailed || !strings.Contains(task.Error, "erase again") {
		c.t.Errorf("an erasure that leaves a derived value: %+v, %v", task, err)
	}
}

// TestErasureCoversDerivedValues changes items after the cutoff, so that their new versions have the erased data.
func TestErasureCoversDerivedValues(t *testing.T) {
	first, second, third := client.NewKey(erasedUser, ""), client.NewKey(erasedUser, "a"), client.NewKey(erasedUser, "b")
	for name, test := range map[string]struct {
		policy client.Conflict
		run    func(*erasureCluster)
	}{
		"linearizable": {client.ConflictLinearizable, func(c *erasureCluster) {
			ctx := c.t.Context()
			c.set("people", erasedUser, "a", `{"pin":`+secretMark+`}`)
			c.set("people", erasedUser, "b", secretMark+"0")
			e := c.finish(c.startErasureAround(func() {
				c.check(c.db.Touch(ctx, "people", first, time.Hour))
				c.check(c.db.Patch(ctx, "people", second, []byte(`{"seen":1}`)))
				c.check(c.db.Add(ctx, "people", third, 1))
				c.times = append(c.times, c.nextSecond())
				c.check(c.db.Delete(ctx, "people", second)) // only the backups have this derived value
			}))
			c.wantDeletesInFeed(e.Cutoff, "", "a", "b")

			// A resumed erasure cannot tell what a later value was derived from.
			c.set("people", erasedUser, "c", "later")
			resumed, err := c.tryErase("people", client.ErasureRequest{Cutoff: e.Cutoff})
			must(c.t, err)
			c.wantDerivedValueFailure(resumed)
			c.wantContents(0, "people", map[string][]string{keptUser: {keptMark}, erasedUser: {"later"}})
		}},
		"lww": {client.ConflictLWW, func(c *erasureCluster) {
			c.finish(c.startErasureAround(func() { c.check(c.db.Touch(c.t.Context(), "people", first, time.Hour)) }))
		}},
		"counter": {client.ConflictCounter, func(c *erasureCluster) {
			increment := func() { c.check(c.db.Counter("people", first).Add(c.t.Context(), 10000)) }
			c.wantDerivedValueFailure(c.startErasureAround(increment))
			c.finish(c.startErasureAround(func() {
				increment()
				c.times = append(c.times, c.nextSecond())
				c.check(c.db.Delete(c.t.Context(), "people", first))
			}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newErasureCluster(t, 1, test.policy)
				c.setBoth("people")
				c.mark()
				test.run(c)
				c.mark()
				c.search("people", false)
			})
		})
	}
}

// TestErasureOutrunsPatches erases an item that never stays unchanged between a read and a delete.
func TestErasureOutrunsPatches(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 3, client.ConflictLinearizable)
		c.set("people", keptUser, "", keptMark)
		c.set("people", erasedUser, "", `{"pin":`+secretMark+`}`)
		c.SetDistance([]int{0}, []int{1, 2}, 100*time.Millisecond)
		e := c.startErasure("people")
		for err, end := error(nil), time.Now().Add(20*time.Second); err == nil; time.Sleep(40 * time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the item is still live")
			}
			_, err = client.Through(c.Conn(1)).Patch(t.Context(), "people", client.NewKey(erasedUser, ""), []byte(`{"seen":1}`))
		}
		c.finish(e)
		c.mark()
		c.search("people", false, past.Scan, past.History, past.Feed)
	})
}

// TestFeedDeletesItemsThatExpireDuringAnErasure covers a consumer that has a copy from before the item got its TTL.
func TestFeedDeletesItemsThatExpireDuringAnErasure(t *testing.T) {
	for _, policy := range []client.Conflict{client.ConflictSiblings, client.ConflictLinearizable} {
		t.Run(policy.String(), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newErasureCluster(t, 1, policy)
				c.setBoth("people")
				c.mark()
				c.check(c.db.Touch(t.Context(), "people", client.NewKey(erasedUser, ""), 4*time.Second))
				e := c.finish(c.startErasureAround(func() { time.Sleep(4 * time.Second) }))
				c.mark()
				c.wantDeletesInFeed(e.Cutoff, "")
			})
		})
	}
}

// TestErasureSurvivesADiskRollback reads a feed from a node that has the erased value again, but not the record.
func TestErasureSurvivesADiskRollback(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 3, client.ConflictSiblings)
		c.db = client.Through(c.Conn(1))
		c.setBoth("people")
		c.mark()
		c.Stop(1)
		rollBackDisk := c.SnapshotDisk(1)
		c.startAndWaitReady(1)
		c.db = c.ClientAt(0)
		e := c.finish(c.startErasure("people"))
		c.Stop(1)
		rollBackDisk()
		c.startAndWaitReady(1)
		c.mark()
		c.db = client.Through(c.Conn(1))
		c.search("people", false, past.Scan, past.Feed, past.History)
		c.wantDeletesInFeed(e.Cutoff, "")
	})
}

// TestErasureSurvivesAWriteDuringARebuild lets a node with a rolled-back disk coordinate a put beside the erased value.
// The node lacks the record, and cannot rebuild its replica while the only other owner is down.
func TestErasureSurvivesAWriteDuringARebuild(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startOnArchive(t, newErasureArchive(t), testcluster.Options{Nodes: 3})
		c.enableBackups()
		c.createBucket(&pb.Bucket{Name: "people", N: 2})
		c.from = c.nextSecond()
		owners, _ := c.Owners("people", []byte(erasedUser))
		rolledBack, other := owners[0], owners[1]
		c.db = client.Through(c.Conn(rolledBack))
		c.setBoth("people")
		c.mark()
		c.Stop(rolledBack)
		rollBackDisk := c.SnapshotDisk(rolledBack)
		c.startAndWaitReady(rolledBack)
		c.finish(c.startErasure("people"))
		c.Stop(rolledBack)
		c.Stop(other)
		rollBackDisk()
		c.startAndWaitReady(rolledBack)
		time.Sleep(15 * time.Second)

		beforePut := c.nextSecond()
		c.put(rolledBack, &pb.PutRequest{
			Bucket: "people", Key: key(erasedUser, ""), Value: []byte("later"),
			Options: &pb.WriteOptions{W: consistencyReplicas(1)},
		})
		c.times = append(c.times, c.nextSecond())
		c.waitArchived(rolledBack)
		c.archive.SetFailureHook(func(string, string) error { return errors.New("out of order") })
		feed := past.Search{Client: c.db, Bucket: "people", From: beforePut, Times: c.times}.Run(t.Context(), past.Feed)[0]
		if len(feed.Values) > 0 || feed.Err == nil {
			t.Errorf("without the records, the feed returns %q and the error %v, want only an error", feed.Values, feed.Err)
		}
		c.archive.SetFailureHook(nil)
		c.search("people", false, past.Feed)

		c.startAndWaitReady(other)
		c.Settle()
		c.mark()
		c.search("people", false)
		c.checkValues(rolledBack, "people", key(erasedUser, ""), "later", "†")

		// A sibling from before the rollback needs no second listing of the records, and a new item needs none at all.
		c.create("others", client.ConflictSiblings)
		c.from = c.nextSecond()
		c.put(rolledBack, &pb.PutRequest{Bucket: "people", Key: key(keptUser, ""), Value: []byte("later")})
		c.set("others", keptUser, "", keptMark)
		c.mark()
		c.archive.SetFailureHook(func(string, string) error { return errors.New("out of order") })
		c.search("people", false, past.Feed)
		c.search("others", false, past.Feed)
		c.archive.SetFailureHook(nil)
	})
}

// TestErasureOutwaitsAnUnknownDelete stalls the disks of a majority during the first delete of a linearizable item. That
// delete has no condition, so it would remove a write that follows the erasure if it took effect after the erasure's end.
func TestErasureOutwaitsAnUnknownDelete(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 3, client.ConflictLinearizable)
		c.SetDistance([]int{0}, []int{1, 2}, 100*time.Millisecond) // the stall begins during the first read
		c.setBoth("people")
		began := time.Now()
		c.finish(c.startErasure("people"))
		if took := time.Since(began); took >= causal.RetryWindow*3/4 {
			t.Fatalf("an erasure without a failure takes %v, which would hide the wait", took)
		}

		c.setBoth("people")
		e := c.startErasure("people")
		resumeFirst, resumeSecond := c.StallDisk(1), c.StallDisk(2)
		c.Eventually("a delete fails", func() bool {
			task, err := c.db.Task(t.Context(), e.Task.ID)
			return err == nil && len(task.Awaiting) > 0
		})
		failedAt := time.Now()
		resumeFirst()
		resumeSecond()
		c.finish(e)
		// The task shows the failure only after it has polled the members.
		if waited, want := time.Since(failedAt), causal.RetryWindow-5*time.Second; waited < want {
			t.Errorf("the erasure has ended %v after the failure, want at least %v", waited, want)
		}
		c.wantContents(0, "people", map[string][]string{keptUser: {keptMark}})
	})
}

// rolledBackHint is a cluster in which a disk rollback has brought back the hint of an erased value.
type rolledBackHint struct {
	*erasureCluster
	owners        []int // the first one is the hint's target
	holder, other int   // the fallbacks
}

// newRolledBackHint returns when the holder has rebuilt its replicas. Its handoff takes some more minutes.
func newRolledBackHint(t *testing.T) *rolledBackHint {
	c := startOnArchive(t, newErasureArchive(t), testcluster.Options{Nodes: 5, Configure: withSlowHints})
	c.enableBackups()
	c.create("people", client.ConflictSiblings)
	owners, fallbacks := c.Owners("people", []byte(erasedUser))
	target, holder := owners[0], fallbacks[0]
	c.db = client.Through(c.Conn(holder))
	c.crashAndDetect(target)
	for i := range 3 { // the handoff of each takes a minute
		c.set("people", erasedUser, numberedName("backlog", i), strings.Repeat("7", 1000<<10))
	}
	c.from = c.nextSecond()
	c.setBoth("people")
	time.Sleep(time.Minute)
	c.Stop(holder)
	rollBackDisk := c.SnapshotDisk(holder)
	c.startAndWaitReady(holder)
	c.startAndWaitReady(target)
	c.finish(c.startErasure("people"))

	c.Stop(holder)
	rollBackDisk()
	c.startAndWaitReady(holder)
	time.Sleep(30 * time.Second) // for the rebuild
	store := c.Node(holder).Store()
	isRebuilding := slices.ContainsFunc(store.WatermarkStore().All(), func(w storage.Watermarks) bool { return w.Rebuilding })
	if isRebuilding || !store.HintStore().HasHints(storage.NodeID(c.ID(target))) {
		t.Fatal("the hints must outlast the rebuild")
	}
	return &rolledBackHint{erasureCluster: c, owners: owners, holder: holder, other: fallbacks[1]}
}

// TestErasureSurvivesARolledBackHint lets a node with a rolled-back disk deliver the hint of an erased value a second
// time, after its rebuild. A member is silent, so the write looks like one that a feed's scan may have missed.
func TestErasureSurvivesARolledBackHint(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRolledBackHint(t)
		c.crashAndDetect(c.other)
		time.Sleep(5 * time.Minute)
		c.startAndWaitReady(c.other)
		c.awaitHandoff()
		c.mark()
		c.search("people", false, past.Feed)
	})
}

// TestErasureSurvivesAWriteBesideARolledBackHint lets that node store a new write of the item as a fallback. No owner
// can supply the tombstone, so the erased value becomes the write's sibling.
func TestErasureSurvivesAWriteBesideARolledBackHint(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newRolledBackHint(t)
		for _, owner := range c.owners {
			c.crashAndDetect(owner)
		}
		c.put(c.holder, &pb.PutRequest{Bucket: "people", Key: key(erasedUser, ""), Value: []byte("later")})
		for _, owner := range c.owners {
			c.startAndWaitReady(owner)
		}
		time.Sleep(5 * time.Minute)
		c.awaitHandoff()
		c.mark()
		c.search("people", false)
	})
}

// secondArchive is the location of the archive that rotateKey creates.
const secondArchive = "/second"

// rotateKey creates an archive with another key. It returns a function that restarts a node with that archive.
func (c *erasureCluster) rotateKey() (switchNode func(int)) {
	c.archive, c.key = memarchive.New(), archive.Key{10}
	_, err := backup.Init(c.t.Context(), c.archive.Store(), c.key, rand.Reader)
	must(c.t, err)
	file := filepath.Join(c.t.TempDir(), "key")
	must(c.t, os.WriteFile(file, []byte(c.key.Text()), 0o600))
	return func(i int) {
		c.Configure(i, func(cfg *config.Config) { cfg.Archive, cfg.ArchiveKey = secondArchive, file })
		c.Stop(i)
		c.startAndWaitReady(i)
	}
}

// searchSecondArchive waits for the full backup that follows a switch, and checks that no reader has the secret.
func (c *erasureCluster) searchSecondArchive() {
	c.t.Helper()
	time.Sleep(time.Minute)
	c.times = nil
	c.mark()
	c.search("people", false, past.Scan, past.Export, past.GetAt, past.Restored)
}

// TestErasureSurvivesAKeyRotation erases before and after a switch to an archive with another key.
func TestErasureSurvivesAKeyRotation(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictSiblings)
		_, folder := openMaintenance(t, c.archive)
		c.set("people", erasedUser, "", "the secret "+secretMark)
		c.set("people", keptUser, "", keptMark)
		c.finish(c.startErasure("people"))
		c.rotateKey()(0)
		c.searchSecondArchive()
		if objects := c.objectsWith(folder, "the secret"); len(objects) > 0 {
			t.Errorf("the new archive, which has no record, has the secret in %q", objects)
		}

		c.set("people", erasedUser, "", secretMark)
		c.mark()
		c.search("people", true, past.Export)
		wantLine(t, c.finish(c.startErasure("people")).Unreached, "earlier archives")
		c.search("people", false, past.Export, past.GetAt)
	})
}

// TestErasureDuringAnArchiveSwitch erases through the last node that uses the old archive. The others have uploaded the
// secret to the new one.
func TestErasureDuringAnArchiveSwitch(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 2, client.ConflictSiblings)
		switchNode := c.rotateKey()
		switchNode(1)
		c.db = client.Through(c.Conn(1))
		c.setBoth("people")
		c.db = client.Through(c.Conn(0))
		e := c.startErasure("people")
		time.Sleep(time.Minute)
		if task, err := c.db.Task(t.Context(), e.Task.ID); err != nil || task.State != client.TaskRunning {
			t.Errorf("an erasure whose record is not in the new archive: %+v, %v", task, err)
		}
		switchNode(0)
		c.db = c.ClientAt(0)
		resumed, err := c.tryErase("people", client.ErasureRequest{Cutoff: e.Cutoff})
		must(t, err)
		if c.finish(resumed); len(c.records()) != 1 {
			t.Errorf("the new archive has the records %q", c.records())
		}
		c.searchSecondArchive()
	})
}

// The backups hide the increment before the second cutoff, so a restore would return only a part of the total.
func TestErasureFailsIfItDividesACounter(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictCounter)
		c.setBoth("people")
		var records sync.Map
		var numRecords atomic.Int32
		c.archive.SetFailureHook(func(operation, name string) error {
			if operation != "create" || !strings.Contains(name, archive.ErasurePrefix) {
				return nil
			}
			if _, isKnown := records.LoadOrStore(name, true); !isKnown && numRecords.Add(1) == 2 {
				for range 2 {
					c.check(c.db.Counter("people", client.NewKey(erasedUser, "")).Add(t.Context(), 1))
					time.Sleep(2 * time.Second)
				}
			}
			return nil
		})
		c.wantDerivedValueFailure(c.startErasure("people"))
	})
}
