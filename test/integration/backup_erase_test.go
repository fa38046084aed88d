package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/past"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// The tests in this file erase the partition key erasedUser, whose values contain secretMark. The values of
// keptUser, which has erasedUser as a prefix, contain keptMark.
const (
	erasedUser, keptUser = "ann@example.com", "ann@example.com.au"
	secretMark, keptMark = "7777", "4242"
)

var erasureKey = archive.Key{9}

type erasureCluster struct {
	*cluster
	db      *client.Client
	archive *memarchive.Backend // the archive that search reads
	key     archive.Key         // its key
	from    time.Time           // the first second that can be read
	times   []time.Time         // the seconds that search reads
}

// newErasureArchive returns an empty archive.
func newErasureArchive(t testing.TB) *memarchive.Backend {
	backend := memarchive.New()
	_, err := backup.Init(t.Context(), backend.Store(), erasureKey, rand.Reader)
	must(t, err)
	return backend
}

// startOnArchive starts a cluster that can use an archive, but does not enable backups.
func startOnArchive(t *testing.T, backend *memarchive.Backend, o testcluster.Options) *erasureCluster {
	file := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(file, []byte(erasureKey.Text()), 0o600))
	c := &erasureCluster{archive: backend, key: erasureKey}
	o.OpenArchive = func(location string, _ store.Options) (*store.Store, error) {
		if location == secondArchive {
			return c.archive.Store(), nil
		}
		return backend.Store(), nil
	}
	configure := o.Configure
	o.Configure = func(i int, c *config.Config) {
		c.Archive, c.ArchiveKey, c.ArchiveInterval = "/archive", file, 200*time.Millisecond
		c.RequestTimeout, c.Partitions = 2*time.Second, 8
		if configure != nil {
			configure(i, c)
		}
	}
	c.cluster = newCluster(t, o)
	c.db = c.ClientAt(0)
	return c
}

// newErasureCluster starts a cluster with backups and the bucket "people".
func newErasureCluster(t *testing.T, numNodes int, policy client.Conflict) *erasureCluster {
	c := startOnArchive(t, newErasureArchive(t), testcluster.Options{Nodes: numNodes, SpareNodes: 1})
	c.enableBackups()
	c.create("people", policy)
	c.from = c.nextSecond()
	return c
}

func (c *erasureCluster) enableBackups() {
	c.setArchiving(true)
	c.waitArchived(0)
}

func (c *erasureCluster) create(bucket string, policy client.Conflict) {
	c.t.Helper()
	_, _, err := c.db.CreateBucket(c.t.Context(), client.Bucket{Name: bucket, Conflict: policy})
	must(c.t, err)
}

// nextSecond waits for a whole second that follows all writes, and returns it.
func (c *erasureCluster) nextSecond() time.Time {
	at := time.Now().Add(1500 * time.Millisecond).Truncate(time.Second)
	time.Sleep(time.Until(at) + 100*time.Millisecond)
	return at
}

// mark adds the present state to those that search reads.
func (c *erasureCluster) mark() {
	c.times = append(c.times, c.nextSecond())
	c.waitArchived(0)
}

func (c *erasureCluster) set(bucket, partition, sort, value string, opts ...client.CallOption) {
	c.t.Helper()
	_, err := c.db.Set(c.t.Context(), bucket, client.NewKey(partition, sort), []byte(value), opts...)
	must(c.t, err)
}

// setBoth writes one value for each of the two users.
func (c *erasureCluster) setBoth(bucket string) {
	c.t.Helper()
	c.set(bucket, erasedUser, "", secretMark)
	c.set(bucket, keptUser, "", keptMark)
}

func (c *erasureCluster) tryErase(bucket string, r client.ErasureRequest) (*client.Erasure, error) {
	if r.Bucket, r.Apply = bucket, true; r.Prefix == nil {
		r.Partition = []byte(erasedUser)
	}
	return c.db.StartErasure(c.t.Context(), r, client.Timeout(callTimeout))
}

func (c *erasureCluster) startErasure(bucket string) *client.Erasure {
	c.t.Helper()
	e, err := c.tryErase(bucket, client.ErasureRequest{})
	must(c.t, err)
	return e
}

// finish waits for the success of an erasure.
func (c *erasureCluster) finish(e *client.Erasure) *client.Erasure {
	c.t.Helper()
	timeout := 5 * time.Minute
	if c.lookUpBucket(0, e.Bucket).GetConflict() == pb.ConflictPolicy_CONFLICT_POLICY_COUNTER {
		timeout += causal.CounterWriterLifetime + 2*causal.RetryWindow // until the purge
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	_, err := c.db.WaitErasure(ctx, e, func(t *client.Task) { e.Task = t })
	if err != nil || e.Task.State != client.TaskDone {
		c.t.Fatalf("the erasure has not succeeded: %+v: %v", e.Task, err)
	}
	return e
}

func (c *erasureCluster) awaitAwaiting(e *client.Erasure, want string) {
	c.t.Helper()
	c.Eventually("the erasure awaits "+want, func() bool {
		task, err := c.db.Task(c.t.Context(), e.Task.ID)
		return err == nil && slices.Equal(task.Awaiting, []string{want})
	})
}

// search checks that the readers (by default, all) return keptUser's value, and whether they return erasedUser's.
func (c *erasureCluster) search(bucket string, wantSecret bool, readers ...string) {
	c.t.Helper()
	s := past.Search{
		Client: c.db, Archive: c.archive.Store(), Key: c.key, Bucket: bucket, From: c.from, Times: c.times,
		Keys: []client.Key{client.NewKey(erasedUser, ""), client.NewKey(erasedUser, "a"), client.NewKey(keptUser, "")},
	}
	for _, f := range s.Run(c.t.Context(), readers...) {
		all := strings.Join(f.Values, " ")
		if f.Err != nil || strings.Contains(all, secretMark) != wantSecret || !strings.Contains(all, keptMark) {
			c.t.Errorf("%s of %s returns %q, want the secret: %v; error: %v", f.Reader, bucket, all, wantSecret, f.Err)
		}
	}
}

func wantLine(t testing.TB, lines []string, text string) {
	t.Helper()
	if !strings.Contains(strings.Join(lines, "\n"), text) {
		t.Errorf("%q lacks %q", lines, text)
	}
}

func (c *erasureCluster) records() []string {
	return slices.DeleteFunc(c.archive.Names(), func(name string) bool { return !strings.Contains(name, archive.ErasurePrefix) })
}

// undo reverts the bucket "people" to a time, and returns the keys that the undo lists.
func (c *erasureCluster) undo(from time.Time) (keys []string) {
	c.t.Helper()
	ctx := c.t.Context()
	task, err := c.db.StartUndo(ctx, client.UndoRequest{Bucket: "people", From: from, To: c.nextSecond(), Apply: true},
		client.Timeout(callTimeout))
	must(c.t, err)
	if task, err = c.db.WaitTask(ctx, task.ID, nil); err != nil || task.State != client.TaskDone {
		c.t.Fatalf("undo: %+v: %v", task, err)
	}
	for item, err := range c.db.UndoItems(ctx, task.ID) {
		must(c.t, err)
		keys = append(keys, string(item.Key.Partition))
	}
	return keys
}

// TestErasureHidesThePast searches every reader before and after an erasure, under each conflict policy.
func TestErasureHidesThePast(t *testing.T) {
	for _, policy := range []client.Conflict{
		client.ConflictSiblings, client.ConflictLWW, client.ConflictLinearizable, client.ConflictMerge, client.ConflictCounter,
	} {
		t.Run(policy.String(), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { testErasureHidesThePast(t, policy) })
		})
	}
}

func testErasureHidesThePast(t *testing.T, policy client.Conflict) {
	c, ctx := newErasureCluster(t, 1, policy), t.Context()
	c.setBoth("people")
	c.set("people", erasedUser, "a", "1"+secretMark)
	c.mark()
	switch key := client.NewKey(erasedUser, ""); policy {
	case client.ConflictLinearizable:
		_, err := c.db.Transactions().Write(ctx, []client.Action{
			client.ItemRef{Bucket: "people", Key: key}.Put([]byte("2" + secretMark)),
			client.ItemRef{Bucket: "people", Key: client.NewKey(erasedUser, "b")}.Put([]byte("3" + secretMark)),
		})
		must(t, err)
	case client.ConflictCounter:
		_, err := c.db.Counter("people", key).Add(ctx, 10000)
		must(t, err)
	default:
		_, err := c.db.Touch(ctx, "people", key, time.Hour)
		must(t, err)
		_, err = c.db.Put(ctx, "people", key, []byte("2"+secretMark))
		must(t, err)
	}
	_, err := c.db.Delete(ctx, "people", client.NewKey(erasedUser, "a"))
	must(t, err)
	c.mark()
	c.search("people", true)

	e := c.finish(c.startErasure("people"))
	c.mark()
	c.search("people", false)
	c.wantDeletesInFeed(e.Cutoff, "", "a")
	if policy != client.ConflictCounter {
		if keys := c.undo(c.times[0]); len(keys) > 0 {
			t.Errorf("an undo lists %q", keys)
		}
		c.search("people", false, past.Scan)
	}
	numRecords := 1
	if policy == client.ConflictLinearizable || policy == client.ConflictCounter {
		numRecords = 2 // the second one covers derived values
	}
	c.wantNoTraceOfKey(e, numRecords)

	// Feeds need no archive, and a restart keeps the node's copy of the record.
	c.archive.SetFailureHook(func(string, string) error { return errors.New("out of order") })
	c.search("people", false, past.Feed)
	c.archive.SetFailureHook(nil)
	c.Stop(0)
	c.Start(0)
	c.WaitReady()
	c.search("people", false, past.Feed)

	// A later write to the same key is ordinary data.
	c.set("people", erasedUser, "", "9"+secretMark)
	c.mark()
	c.mark()
	c.search("people", true)
}

// wantDeletesInFeed checks that a consumer that lags behind learns that erasedUser's items are gone, and gets no
// version up to the cutoff.
func (c *erasureCluster) wantDeletesInFeed(cutoff time.Time, sortKeys ...string) {
	c.t.Helper()
	for changes, err := range c.db.Watch(c.t.Context(), "people", client.WatchOptions{From: c.from}) {
		must(c.t, err)
		for _, e := range changes.Events {
			if string(e.Key.Partition) != erasedUser {
				continue
			}
			sortKeys = slices.DeleteFunc(sortKeys, func(s string) bool { return s == string(e.Key.Sort) })
			for _, v := range e.Versions {
				if !v.Tombstone || v.Dot.HLC.Time().Before(cutoff) {
					c.t.Errorf("the feed has %+v, and the cutoff is %v", v, cutoff)
				}
			}
		}
		if changes.Until.After(cutoff.Add(5 * time.Second)) {
			break
		}
	}
	if len(sortKeys) > 0 {
		c.t.Errorf("the feed has no delete for the sort keys %q", sortKeys)
	}
}

// wantNoTraceOfKey checks that the erasure is audited, and that its record, task and logs do not name the key.
func (c *erasureCluster) wantNoTraceOfKey(e *client.Erasure, numRecords int) {
	c.t.Helper()
	text := fmt.Sprint(c.records(), *e.Task, c.Log(0))
	if strings.Contains(text, erasedUser) || strings.Contains(text, fmt.Sprintf("%x", erasedUser)) {
		c.t.Errorf("the key is in %s", text)
	}
	if len(c.records()) != numRecords || !strings.Contains(c.Log(0), "people by key") {
		c.t.Errorf("want %d records and an audit entry, got %s", numRecords, text)
	}
}

// TestErasureAwaitsADeadNode erases while a node is down that alone has one of the values.
func TestErasureAwaitsADeadNode(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 3, client.ConflictMerge)
		c.setBoth("people")
		c.mark()
		c.Isolate(2)
		for _, sort := range []string{"a", "hidden"} {
			c.put(2, &pb.PutRequest{
				Bucket: "people", Key: key(erasedUser, sort), Value: []byte("hinted" + secretMark),
				Options: &pb.WriteOptions{W: consistencyReplicas(1)},
			})
		}
		c.Crash(2)
		c.Heal()
		time.Sleep(15 * time.Second)

		e := c.startErasure("people")
		c.awaitAwaiting(e, "n3")
		c.set("people", erasedUser, "hidden", "later", client.TTL(4*time.Minute))
		c.undo(c.nextSecond()) // an erasure that waits blocks no recovery
		// The task's node restarts too, so the erasure must be resumed.
		c.Stop(0)
		c.Start(0)
		c.Start(2)
		c.WaitReady()
		resumed, err := c.tryErase("people", client.ErasureRequest{Cutoff: e.Cutoff})
		must(t, err)
		if c.finish(resumed); !resumed.Cutoff.Equal(e.Cutoff) || resumed.Task.Counter("spared").Done != 1 {
			t.Errorf("the resumed erasure is %+v with %+v", resumed, resumed.Task)
		}
		c.mark()
		c.db = c.ClientAt(2)
		c.search("people", false)
		c.checkValues(2, "people", key(erasedUser, "hidden"), "later")
		_, err = c.db.Touch(t.Context(), "people", client.NewKey(erasedUser, "hidden"), time.Second)
		must(t, err)
		time.Sleep(3 * time.Second) // this would uncover a hidden sibling
		c.search("people", false, past.Scan)
	})
}

// TestErasureCatchesLateHints lets an older write arrive after the first deletes.
func TestErasureCatchesLateHints(t *testing.T) {
	for _, policy := range []client.Conflict{client.ConflictLWW, client.ConflictCounter} {
		t.Run(policy.String(), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newErasureCluster(t, 3, policy)
				c.setBoth("people")
				c.Isolate(2)
				for _, sort := range []string{"", "a"} {
					key, db, w := client.NewKey(erasedUser, sort), client.Through(c.Conn(2)), client.W(client.One)
					var err error
					if policy == client.ConflictCounter {
						_, err = db.Counter("people", key).Add(t.Context(), 7777, w)
					} else {
						_, err = db.Put(t.Context(), "people", key, []byte(secretMark), w)
					}
					must(t, err)
				}
				time.Sleep(15 * time.Second)
				e := c.startErasure("people")
				c.awaitAwaiting(e, "n3")
				c.Heal()
				c.finish(e)
				c.wantContents(2, "people", map[string][]string{keptUser: {keptMark}})
			})
		})
	}
}

func openMaintenance(t testing.TB, backend *memarchive.Backend) (_ *maintenance.Archive, cluster string) {
	a, err := maintenance.Open(t.Context(), maintenance.Options{
		Store: backend.Store(), Key: erasureKey, Now: time.Now, Rand: rand.Reader, ParseMetadata: backup.SummarizeMetadata,
	})
	must(t, err)
	clusters, err := a.Clusters(t.Context())
	must(t, err)
	return a, clusters[0]
}

// TestErasureSurvivesDisasterAndCopy recovers a lost cluster from a copy of its archive, and then erases in the
// recovered cluster.
func TestErasureSurvivesDisasterAndCopy(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newErasureCluster(t, 1, client.ConflictSiblings), t.Context()
		c.setBoth("people")
		c.set("people", "bob", "", "bob's")
		_, err := c.db.StartFullBackup(ctx)
		must(t, err)
		time.Sleep(30 * time.Second)
		c.mark()
		source, folder := openMaintenance(t, c.archive)
		copied := memarchive.New()
		destination, err := source.OpenCopyDestination(ctx, copied.Store())
		must(t, err)
		_, err = source.Copy(ctx, destination, folder)
		must(t, err)
		c.finish(c.startErasure("people"))
		_, err = source.Copy(ctx, destination, folder)
		must(t, err)
		c.Crash(0)
		if report, err := destination.Verify(ctx, folder, 1); err != nil || len(report.Problems) > 0 {
			t.Errorf("verify: %+v, %v", report, err)
		}

		next := startOnArchive(t, copied, testcluster.Options{Nodes: 1})
		_, err = next.db.RestoreCluster(ctx, client.ClusterRestoreRequest{At: c.times[0], SkipUsers: true, Apply: true})
		must(t, err)
		next.Eventually("the bucket is restored", func() bool { return !next.lookUpBucket(0, "people").GetRestoring() })
		next.wantContents(0, "people", map[string][]string{keptUser: {keptMark}, "bob": {"bob's"}})

		// Without backups, this may be a rehearsal, which must leave the archive alone.
		bob := client.ErasureRequest{Prefix: []byte("bo")}
		e, err := next.tryErase("people", bob)
		must(t, err)
		wantLine(t, next.finish(e).Unreached, "all backups")
		if len(next.records()) != 1 {
			t.Errorf("the archive has the records %q", next.records())
		}
		next.enableBackups()
		time.Sleep(2 * archive.IdleUploadInterval) // until then, the lost cluster could be merely idle
		e, err = next.tryErase("people", bob)
		must(t, err)
		wantLine(t, next.finish(e).Covered, folder)
		next.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "people", Cluster: folder, AtMs: c.times[0].UnixMilli(), To: "again"})
		next.wantContents(0, "again", map[string][]string{keptUser: {keptMark}})
	})
}

// TestErasedBytesArePruned also checks that the erasure names a restore point that would keep the bytes.
func TestErasedBytesArePruned(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newErasureCluster(t, 1, client.ConflictSiblings), t.Context()
		const secret = "the secret " + secretMark
		backUp := func() {
			_, err := c.db.StartFullBackup(ctx)
			must(t, err)
			time.Sleep(30 * time.Second)
			c.mark()
		}
		c.set("people", erasedUser, "", secret)
		c.set("people", keptUser, "", keptMark)
		backUp()
		a, folder := openMaintenance(t, c.archive)
		point := archive.RetentionRule{Kind: archive.RetainPoint, At: archive.BoundaryBefore(c.times[0])}
		must(t, a.SetRule(ctx, folder, maintenance.NamedRule{Name: "before-2.0", RetentionRule: point}))
		wantLine(t, c.finish(c.startErasure("people")).Retained, `restore point "before-2.0"`)
		backUp()
		must(t, c.db.Close()) // the time passes faster while nothing runs
		c.Stop(0)
		time.Sleep(maintenance.MinRetention + time.Hour)
		c.Start(0)
		c.WaitReady()
		c.db = c.ClientAt(0)
		c.mark()
		prune := func() (objects []string) {
			plan, err := a.PlanPrune(ctx, folder, maintenance.MinRetention)
			must(t, err)
			_, err = plan.Apply(ctx)
			must(t, err)
			return c.objectsWith(folder, secret)
		}
		if len(prune()) == 0 {
			t.Error("the restore point has not kept the bytes")
		}
		must(t, c.archive.Delete(ctx, folder+"/"+archive.RetentionPrefix+"before-2.0"))
		if objects := prune(); len(objects) > 0 || len(c.records()) != 1 {
			t.Errorf("the secret is in %q, and the records are %q", objects, c.records())
		}
		c.times = c.times[len(c.times)-1:]
		c.search("people", false, past.Export)
	})
}

// objectsWith returns the names of the objects whose decrypted items contain text.
func (c *erasureCluster) objectsWith(folder, text string) (names []string) {
	s := c.archive.Clone().Store().Sub(folder)
	for entry, err := range s.List(c.t.Context(), "", "") {
		must(c.t, err)
		o, err := history.Open(c.t.Context(), s, c.key, entry.Name)
		must(c.t, err)
		for item, err := range o.Items(0, o.NumBlocks()) {
			if must(c.t, err); bytes.Contains(item.State, []byte(text)) {
				names = append(names, entry.Name)
			}
		}
	}
	return names
}

// TestErasureFollowsABucketsLineage covers restored and recreated buckets.
func TestErasureFollowsABucketsLineage(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictSiblings)
		c.setBoth("people")
		c.mark()
		for _, name := range []string{"scratch", "moved"} {
			c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "people", AtMs: c.times[0].UnixMilli(), To: name})
		}
		// An erasure in a copy must not make the backups of a live source lose items.
		wantLine(t, c.finish(c.startErasure("scratch")).Unreached, `bucket "people", which is the source`)
		c.search("people", true, past.Scan, past.Export)

		must(t, c.db.DropBucket(t.Context(), "people"))
		e := c.finish(c.startErasure("moved"))
		wantLine(t, e.Covered, `former bucket "people"`)
		wantLine(t, e.Unreached, `bucket "scratch", which is a restored copy`)
		c.search("people", false, past.Export, past.GetAt)
		c.search("moved", false, past.Scan)

		c.create("again", client.ConflictLWW)
		c.setBoth("again")
		c.times = nil
		c.mark()
		must(t, c.db.DropBucket(t.Context(), "again"))
		c.create("again", client.ConflictSiblings)
		c.search("again", true, past.Export, past.GetAt)
		c.finish(c.startErasure("again"))
		c.search("again", false, past.Export, past.GetAt)
	})
}

// TestErasureNeedsTheArchive checks that readers fail without the records, and an erasure without the archive.
func TestErasureNeedsTheArchive(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newErasureCluster(t, 1, client.ConflictSiblings)
		c.setBoth("people")
		c.mark()
		c.archive.SetFailureHook(func(_, name string) error {
			if strings.Contains(name, archive.ErasurePrefix) {
				return errors.New("out of order")
			}
			return nil
		})
		if _, err := c.tryErase("people", client.ErasureRequest{}); !errors.Is(err, client.ErrArchive) {
			t.Errorf("an erasure that cannot write its record: %v", err)
		}
		c.search("people", true, past.Scan, past.Feed)
		if _, err := c.db.GetAt(t.Context(), "people", client.NewKey(keptUser, ""), c.times[0]); err == nil {
			t.Error("a read of the past has succeeded without the records")
		}
	})
}

// TestErasureRefusesRivals starts erasures beside a restore and an undo, which a hook holds up.
func TestErasureRefusesRivals(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newErasureCluster(t, 1, client.ConflictSiblings), t.Context()
		c.setBoth("people")
		c.mark()
		_, err := c.db.Delete(ctx, "people", client.NewKey(erasedUser, ""))
		must(t, err)
		c.mark()
		startUndo := func() {
			_, err := c.db.StartUndo(ctx, client.UndoRequest{Bucket: "people", From: c.times[0], To: c.times[1], Apply: true})
			if err != nil {
				t.Error(err)
			}
		}
		startRestore := func() {
			_, err := c.db.RestoreBucket(ctx, client.RestoreRequest{Bucket: "people", At: c.times[0], To: "copy", Apply: true})
			must(t, err)
		}

		// An undo slips in between the erasure's check and its record, and revives the item.
		c.archive.SetFailureHook(func(operation, name string) error {
			if operation == "create" && strings.Contains(name, archive.ErasurePrefix) {
				time.Sleep(2 * time.Second)
				startUndo()
				time.Sleep(5 * time.Second)
				c.archive.SetFailureHook(nil)
			}
			return nil
		})
		raced := c.startErasure("people")
		task, err := c.db.WaitErasure(ctx, raced, nil)
		if err != nil || !strings.Contains(task.Error, "erase again") {
			t.Errorf("an erasure beside an undo: %+v, %v", task, err)
		}
		time.Sleep(10 * time.Second)
		resumed, err := c.tryErase("people", client.ErasureRequest{Cutoff: raced.Cutoff})
		must(t, err)
		if task, err = c.db.WaitErasure(ctx, resumed, nil); err != nil || !strings.Contains(task.Error, "erase again") {
			t.Errorf("resuming it: %+v, %v", task, err)
		}
		c.search("people", true, past.Scan)

		for _, start := range []func(){startUndo, startRestore} {
			c.archive.SetFailureHook(func(operation, name string) error {
				if operation == "list" && strings.Contains(name, archive.ErasurePrefix) {
					time.Sleep(3 * time.Second)
				}
				return nil
			})
			start()
			if _, err := c.tryErase("people", client.ErasureRequest{}); err == nil || !strings.Contains(err.Error(), "is running") {
				t.Errorf("an erasure during a restore or undo: %v", err)
			}
			c.archive.SetFailureHook(nil)
			time.Sleep(30 * time.Second)
		}
		c.finish(c.startErasure("people"))
		c.search("people", false, past.Scan)
	})
}

// TestErasureWithoutBackups erases a prefix that spans the ring and several pages, with an index.
func TestErasureWithoutBackups(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := &erasureCluster{cluster: newCluster(t, testcluster.Options{Nodes: 1, Configure: func(_ int, c *config.Config) { c.Partitions = 8 }})}
		c.db = c.ClientAt(0)
		c.create("people", client.ConflictLinearizable)
		ctx, indexes := t.Context(), c.db.Indexes("people")
		_, err := indexes.Create(ctx, "by-name", []client.IndexField{{Pointer: "/name", Type: client.IndexString}})
		must(t, err)
		for i := range 140 {
			c.set("people", "tenant1/big", fmt.Sprint(i), `{"name":"x"}`)
		}
		for i := range 20 {
			c.set("people", fmt.Sprint("tenant1/", i), "", `{"name":"x"}`)
		}
		c.set("people", "tenant1", "", `{"name":"x"}`)
		r := client.ErasureRequest{Bucket: "people", Prefix: []byte("tenant1/")}
		preview, err := c.db.StartErasure(ctx, r)
		must(t, err)
		c.finish(preview)
		e, err := c.tryErase("people", r)
		must(t, err)
		if n, m := preview.Task.Counter("would-delete").Done, c.finish(e).Task.Counter("deleted").Done; n != 160 || m != 160 || len(e.Covered) > 0 {
			t.Errorf("the preview has counted %d items, and the erasure has deleted %d and covers %q", n, m, e.Covered)
		}
		var keys []string
		for item, err := range client.Items(indexes.Query(ctx, "by-name", client.IndexRange{Equal: []string{"x"}})) {
			must(t, err)
			keys = append(keys, string(item.Key.Partition))
		}
		if !slices.Equal(keys, []string{"tenant1"}) {
			t.Errorf("the index has %q", keys)
		}

		for name, bad := range map[string]client.ErasureRequest{
			"no selection":       {},
			"two selections":     {Partition: []byte("a"), Prefix: []byte("a")},
			"a future cutoff":    {Prefix: []byte("a"), Cutoff: time.Now().Add(time.Hour)},
			"too early a cutoff": {Prefix: []byte("a"), Cutoff: time.Now().Add(-time.Hour)},
		} {
			bad.Bucket = "people"
			if _, err := c.db.StartErasure(ctx, bad); !errors.Is(err, client.ErrInvalidArgument) {
				t.Errorf("%s: %v", name, err)
			}
		}
		// The permission to manage a bucket shows no other task.
		repair, err := c.db.StartRepair(ctx, client.RepairScope{Bucket: "people"})
		must(t, err)
		for _, other := range []*client.Erasure{{Bucket: "people", Task: repair}, {Bucket: "default", Task: e.Task}} {
			if _, err := c.db.WaitErasure(ctx, other, nil); !errors.Is(err, client.ErrUnknownTask) {
				t.Errorf("waiting for task %s in bucket %s: %v", other.Task.ID, other.Bucket, err)
			}
		}
	})
}

func TestErasureNeedsFeatureLevel(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		versions := map[int]string{1: "0.8.0"}
		c := startOnArchive(t, newErasureArchive(t), testcluster.Options{Nodes: 2, EarlierVersions: versions})
		c.enableBackups()
		if _, err := c.tryErase("default", client.ErasureRequest{}); !errors.Is(err, client.ErrUnsupported) {
			t.Errorf("an erasure beside a node of 0.8: %v", err)
		}
		c.Stop(1)
		delete(versions, 1)
		c.Start(1)
		c.WaitReady()
		time.Sleep(5 * time.Second)
		c.finish(c.startErasure("default"))
		c.Stop(1)
		c.RewriteMetadata(1, func(d *peerpb.ClusterDocument) {
			if d.GetNeeds() != metadata.ErasureFeatureLevel {
				t.Errorf("the cluster needs feature level %d", d.GetNeeds())
			}
		})
	})
}

// BenchmarkRestoreWithErasures restores a bucket without and with 100,000 erasure records, of which a tenth are
// prefixes of 20 lengths. It reports what the records add.
func BenchmarkRestoreWithErasures(b *testing.B) {
	configure := newArchiveConfigurer(b)
	c := &cluster{testcluster.New(b, archiveAndStop(b, configure)), b}
	var cfg config.Config
	configure(0, &cfg)
	text, err := os.ReadFile(cfg.ArchiveKey)
	must(b, err)
	k, err := archive.ParseKey(text)
	must(b, err)
	folders, err := filepath.Glob(filepath.Join(cfg.Archive, "*", "log"))
	must(b, err)
	id, records := metadata.BucketID("carts", 1), b.TempDir()
	for i := range 100_000 {
		s := archive.Selection{Key: fmt.Appendf(nil, "gone:%08d", i)}
		if i%10 == 0 {
			s = archive.Selection{Key: fmt.Appendf(nil, "%0*d", 1+i/10%20, i), IsPrefix: true}
		}
		name := k.ErasureName(k.NewErasure(id, s, causal.NewHLC(time.Now().UnixMilli(), 0)))
		must(b, os.WriteFile(filepath.Join(records, filepath.Base(name)), nil, 0o600)) // readers only list it
	}
	inArchive := filepath.Join(filepath.Dir(folders[0]), archive.ErasureFolder(id))
	must(b, os.MkdirAll(filepath.Dir(inArchive), 0o700))
	restore := func(to string) (wall, cpu float64) {
		before, began := processCPUTime(b), time.Now()
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "carts", To: to})
		return time.Since(began).Seconds() / float64(b.N), (processCPUTime(b) - before).Seconds() / float64(b.N)
	}
	b.ResetTimer()
	results := map[string]float64{}
	for n := range b.N {
		wall, cpu := restore(fmt.Sprint("plain", n))
		must(b, os.Rename(records, inArchive))
		wallWith, cpuWith := restore(fmt.Sprint("erased", n))
		must(b, os.Rename(inArchive, records))
		results["plain-s"] += wall
		results["plain-CPU-s"] += cpu
		results["added-s"] += wallWith - wall
		results["added-CPU-s"] += cpuWith - cpu
	}
	for unit, value := range results {
		b.ReportMetric(value, unit)
	}
}
