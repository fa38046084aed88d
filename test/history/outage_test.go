package history

import (
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func (f *fixture) setArchiving(on bool) {
	must(0, f.db.SetArchiving(f.t.Context(), on))
	time.Sleep(3 * time.Second)
}

// tryPut writes through node i alone.
func (f *fixture) tryPut(i int, bucket string, key client.Key, value string, opts ...client.CallOption) error {
	_, err := client.Through(f.Conn(i)).Put(f.t.Context(), bucket, key, []byte(value), opts...)
	return err
}

// restart starts node i, and waits until it serves clients.
func (f *fixture) restart(i int) {
	f.Start(i)
	select {
	case <-f.Node(i).Ready():
	case <-time.After(5 * time.Second):
		f.t.Fatalf("%s is not ready: %s", f.Name(i), f.Node(i).NotReady())
	}
}

// restartAndWrite starts node i, which coordinates a write as soon as it can.
func (f *fixture) restartAndWrite(i int) {
	f.restart(i)
	must(0, f.tryPut(i, "b", client.NewKey("other", ""), "new", client.W(client.One)))
}

// wantUsable checks that export, undo and a read of the item accept a time at which it had the value "good".
func (f *fixture) wantUsable(when string, at time.Time) {
	f.t.Helper()
	ctx := f.t.Context()
	if _, err := f.db.StartUndo(ctx, client.UndoRequest{Bucket: "b", From: at, To: at.Add(time.Second)}); err != nil {
		f.t.Errorf("undo %s: %v", when, err)
	}
	wantText(f.t, "export "+when, exported(ctx, f.archive, client.RestoreRequest{Bucket: "b", At: at}), "=good")
	if past := must(f.db.GetAt(ctx, "b", item, at)); past.Uncertain || values(past.Versions) != "=good" {
		f.t.Errorf("read %s: %+v", when, past)
	}
}

// An undo and an export accept a time while a node is down. They must still do so after it returns.
func TestReturnKeepsOutageExact(t *testing.T) {
	for name, c := range map[string]struct {
		graceful   bool
		wasEnabled bool          // backups are disabled and enabled again, not just enabled
		maxOffset  time.Duration // 0 for the default
		restart    func(f *fixture, at time.Time)
	}{
		"crash":               {},
		"stop":                {graceful: true},
		"crash, enable again": {wasEnabled: true},
		"large clock offset":  {maxOffset: 10 * time.Second},
		"second crash": {restart: func(f *fixture, _ time.Time) {
			f.Start(2)
			time.Sleep(200 * time.Millisecond)
			f.Crash(2)
			f.restartAndWrite(2)
		}},
		"unreachable archive": {restart: func(f *fixture, _ time.Time) {
			dir := strings.TrimPrefix(f.archive.Location, "file://")
			must(0, os.Rename(dir, dir+".away"))
			f.restartAndWrite(2)
			must(0, os.Rename(dir+".away", dir))
			time.Sleep(10 * time.Second)
		}},
		// The wait for the dead node gives the returning one time to fetch the restored items.
		"missed restore, beside a dead node": {restart: func(f *fixture, at time.Time) {
			must(f.db.RestoreBucket(f.t.Context(), client.RestoreRequest{Bucket: "b", To: "copy", At: at, Apply: true}))
			time.Sleep(10 * time.Second)
			f.Crash(1)
			time.Sleep(10 * time.Second)
			f.restartAndWrite(2)
			time.Sleep(10 * time.Second) // the returning node gives up on the dead one's report
		}},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				f := startWithoutBackups(t, 3, func(cfg *config.Config) {
					cfg.MaxClockOffset = max(cfg.MaxClockOffset, c.maxOffset)
				})
				f.db = client.Through(f.Conn(0))
				f.setArchiving(c.wasEnabled)
				must(0, f.tryPut(2, "default", item, "before the outage"))
				if c.graceful {
					f.Stop(2)
				} else {
					f.Crash(2)
				}
				time.Sleep(10 * time.Second)
				f.setArchiving(false)
				f.setArchiving(true)
				time.Sleep(10*time.Second + 2*c.maxOffset)
				f.create("b", client.ConflictLWW)
				for i := range 20 { // every node owns some of these
					must(f.db.Put(t.Context(), "b", client.NewKey(fmt.Sprint(i), ""), nil))
				}
				at := f.set("b", "good")
				f.set("b", "bad")
				f.wantUsable("during the outage", at)

				if c.restart == nil {
					must(f.db.Put(t.Context(), "b", item, nil)) // brings the peers' clocks into this second
					f.restartAndWrite(2)
				} else {
					c.restart(f, at)
				}
				time.Sleep(10 * time.Second)
				wantText(t, "the returned node's write", exported(t.Context(), f.archive, client.RestoreRequest{Bucket: "b"}), "=new")
				f.wantUsable("after the outage", at)
			})
		})
	}
}

// A node that learned of the setting only after it began to serve could not end its first segment in time.
func TestReturningNodeLooksBeyondOutdatedPeers(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := startWithoutBackups(t, 4, func(*config.Config) {})
		// A starting node contacts its peers in the order of their IDs.
		current := slices.MaxFunc([]int{0, 1, 2}, func(i, j int) int { return f.ID(i).Compare(f.ID(j)) })
		f.db = client.Through(f.Conn(current))
		f.Stop(3)
		f.Isolate(current)
		time.Sleep(10 * time.Second)
		f.setArchiving(true)
		// The link returns shortly before the starting node stops waiting for its peers.
		time.AfterFunc(1800*time.Millisecond, func() { f.RestoreLink(3, current); f.RestoreLink(current, 3) })
		f.restart(3)
		if !must(f.Admin(3).DescribeArchive(t.Context(), new(pb.DescribeArchiveRequest))).GetOn() {
			t.Error("the node serves clients, but does not know that backups are enabled")
		}
	})
}

func TestDowntimeOfLoneNodeIsExact(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := start(t, 1)
		f.create("b", client.ConflictLWW)
		f.set("b", "good")
		for _, stop := range []func(int){f.Crash, f.Stop} {
			stop(0)
			tick()
			at := tick()
			f.restartAndWrite(0)
			f.db = client.Through(f.Conn(0))
			time.Sleep(5 * time.Second)
			f.wantUsable("after the restart", at)
		}
	})
}

// overwriteOn writes the item twice through node i, and returns a time at which it had the value "first".
func (f *fixture) overwriteOn(i int) time.Time {
	must(0, f.tryPut(i, "b", item, "first", client.W(client.One)))
	at := tick()
	time.Sleep(5 * time.Second)
	must(0, f.tryPut(i, "b", item, "second", client.W(client.One)))
	return at
}

// A node that is cut off does not learn that backups are enabled, so its first segment hides a write.
func TestOutageOfCutOffNodeIsInexact(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := startWithoutBackups(t, 3, func(*config.Config) {}), t.Context()
		f.db = client.Through(f.Conn(0))
		f.create("b", client.ConflictLWW)
		f.Isolate(2)
		time.Sleep(10 * time.Second)
		f.setArchiving(true)
		time.Sleep(time.Minute) // for a provisional full backup
		at := f.overwriteOn(2)
		for range 2 { // the peers archive that time without the node
			must(0, f.tryPut(0, "b", client.NewKey("other", ""), "x"))
			time.Sleep(5 * time.Second)
		}
		f.Heal()
		time.Sleep(20 * time.Second)

		const refusal = "the archive has no exact state"
		_, err := f.db.StartUndo(ctx, client.UndoRequest{Bucket: "b", From: at, To: at.Add(time.Second)})
		wantText(t, "undo", err, refusal)
		wantText(t, "export", exported(ctx, f.archive, client.RestoreRequest{Bucket: "b", At: at}), refusal)
		_, err = f.db.GetAt(ctx, "b", item, at)
		wantText(t, "a read", err, refusal)
		_, err = f.db.RestoreBucket(ctx, client.RestoreRequest{Bucket: "b", At: at, To: "copy", Apply: true})
		wantText(t, "restore", err, refusal)

		// Only the peers' first log headers list the node. Without them, as after a prune, it must still not
		// pass for a node that joined later.
		folder := f.archive.Sub(must(history.ListClusterFolders(ctx, f.archive))[0])
		for entry, err := range folder.List(ctx, "", "") {
			n, ok := archive.ParseName(must(entry, err).Name)
			if ok && n.Kind == archive.KindLog && n.End < archive.BoundaryBefore(at.Add(-50*time.Second)) {
				must(0, folder.Delete(ctx, entry.Name))
			}
		}
		_, inexact, err := must(history.Read(ctx, folder, archiveKey)).IsInexactAt(ctx, archive.BoundaryBefore(at))
		if !must(inexact, err) {
			t.Error("the time counts as exact without the first log objects")
		}
	})
}

// A node returns with another archive, which receives a part of its log.
func TestReturnWithOtherArchiveHidesNoWrite(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := startWithoutBackups(t, 3, func(*config.Config) {}), t.Context()
		f.db = client.Through(f.Conn(0))
		f.Stop(2)
		time.Sleep(10 * time.Second)
		f.setArchiving(true)
		f.create("b", client.ConflictLWW)
		before := f.set("b", "good")
		dir := t.TempDir()
		must(backup.Init(ctx, must(store.Open(dir, store.Options{})), archiveKey, rand.Reader))
		swapArchive := func(c *config.Config) { c.Archive, dir = dir, c.Archive }
		f.Configure(2, swapArchive)
		f.restartAndWrite(2)
		at := f.overwriteOn(2)
		wantRightOrRefused := func() {
			time.Sleep(15 * time.Second)
			for at, want := range map[time.Time]string{before: "=good", at: "=first"} {
				past, err := f.db.GetAt(ctx, "b", item, at)
				if err == nil && !past.Uncertain && values(past.Versions) != want {
					t.Errorf("a read is certain of %q, want %q", values(past.Versions), want)
				}
				got := exported(ctx, f.archive, client.RestoreRequest{Bucket: "b", At: at})
				if strings.HasPrefix(got, "=") && !strings.Contains(got, want) || got == "" {
					t.Errorf("exported %q, want %q or an error", got, want)
				}
			}
		}
		wantRightOrRefused()
		f.Stop(2)
		f.Configure(2, swapArchive)
		f.restartAndWrite(2)
		wantRightOrRefused()
	})
}
