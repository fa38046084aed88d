package history

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/httpapi"
)

var (
	item       = client.NewKey("k", "s")
	archiveKey = archive.Key{1}
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

type fixture struct {
	*testcluster.Cluster
	t       testing.TB
	db      *client.Client
	archive *store.Store
}

func start(t testing.TB, nodes int) *fixture {
	f := startWithoutBackups(t, nodes, func(*config.Config) {})
	must(0, f.db.SetArchiving(t.Context(), true))
	time.Sleep(5 * time.Second)
	return f
}

func startWithoutBackups(t testing.TB, nodes int, configure func(*config.Config)) *fixture {
	dir, keyFile := t.TempDir(), filepath.Join(t.TempDir(), "key")
	f := &fixture{t: t, archive: must(store.Open(dir, store.Options{}))}
	must(0, os.WriteFile(keyFile, []byte(archiveKey.Text()), 0o600))
	must(backup.Init(t.Context(), f.archive, archiveKey, rand.Reader))
	f.Cluster = testcluster.New(t, testcluster.Options{Nodes: nodes, API: httpapi.New, Configure: func(_ int, c *config.Config) {
		c.Archive, c.ArchiveKey, c.Partitions = dir, keyFile, 16
		configure(c)
	}})
	f.db = f.Client()
	return f
}

func (f *fixture) create(name string, policy client.Conflict) client.Bucket {
	b, _, err := f.db.CreateBucket(f.t.Context(), client.Bucket{Name: name, Conflict: policy})
	tick()
	return must(b, err)
}

// tick sleeps into the next second, and returns its start.
func tick() time.Time {
	next := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(next) + 100*time.Millisecond)
	return next
}

func (f *fixture) set(bucket, value string, opts ...client.CallOption) time.Time {
	must(f.db.Set(f.t.Context(), bucket, item, []byte(value), opts...))
	return tick()
}

func (f *fixture) fullBackup() {
	must(f.db.StartFullBackup(f.t.Context()))
	time.Sleep(3 * time.Minute)
}

func values(versions []client.Version) (text string) {
	for _, v := range versions {
		if !v.Tombstone {
			text += "=" + string(v.Value)
		}
	}
	return text
}

// history returns a summary of the events. It checks that GetAt sees each change at the same second.
func (f *fixture) history(bucket string, from time.Time) string {
	f.t.Helper()
	var words []string
	var previous *client.HistoryEntry
	for event, err := range f.db.History(f.t.Context(), bucket, item, client.HistoryOptions{From: from}) {
		switch e := must(event, err).Entry; {
		case event.Notice != nil:
			f.t.Logf("%+v", *event.Notice)
			words, previous = append(words, event.Notice.Kind), nil
		case e == nil:
		case e.Uncertain:
			words, previous = append(words, string(e.Change)+"?"+values(e.Versions)), nil
		case e.Change == client.ItemBucketDropped:
			words, previous = append(words, string(e.Change)), nil
		default:
			f.wantAt(bucket, e.At, values(e.Versions))
			if previous != nil && e.Change != client.ItemState {
				f.wantAt(bucket, e.Time, values(previous.Versions))
			}
			words, previous = append(words, string(e.Change)+values(e.Versions)), e
		}
	}
	return strings.Join(slices.Compact(words), " ")
}

func (f *fixture) wantHistory(bucket string, from time.Time, want string) {
	f.t.Helper()
	if got := f.history(bucket, from); got != want {
		f.t.Errorf("history of %s:\n got %s\nwant %s", bucket, got, want)
	}
}

func (f *fixture) wantAt(bucket string, at time.Time, want string) {
	f.t.Helper()
	if got := values(must(f.db.GetAt(f.t.Context(), bucket, item, at)).Versions); got != want {
		f.t.Errorf("%s at %v: got %q, want %q", bucket, at, got, want)
	}
}

func TestEveryPolicy(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := start(t, 1), t.Context()
		for b, policy := range map[string]client.Conflict{
			"siblings": client.ConflictSiblings, "lww": client.ConflictLWW, "linear": client.ConflictLinearizable,
			"merge": client.ConflictMerge,
		} {
			f.create(b, policy)
			from := f.set(b, "a")
			must(f.db.Set(ctx, b, client.NewKey("k", "s2"), []byte("neighbor")))
			must(f.db.Set(ctx, b, item, []byte("merged")))
			f.set(b, "b", client.TTL(time.Hour))
			f.fullBackup()
			must(f.db.Touch(ctx, b, item, 3*time.Second))
			time.Sleep(5 * time.Second)
			f.set(b, "c")
			must(f.db.Delete(ctx, b, item))
			f.fullBackup()
			must(f.db.Set(ctx, b, item, []byte("d")))
			f.wantHistory(b, from, "state=a written=b ttl-changed=b expired written=c deleted written=d")
		}
		from := tick()
		must(f.db.Put(ctx, "siblings", item, []byte("e")))
		f.wantHistory("siblings", from, "state=d written=d=e")

		f.create("counter", client.ConflictCounter)
		for _, delta := range []int64{5, -2, 0, 7} {
			if delta == 0 {
				must(f.db.Delete(ctx, "counter", item))
			} else {
				must(f.db.Counter("counter", item).Add(ctx, delta))
			}
			tick()
		}
		f.wantHistory("counter", from, "written=5 written=3 deleted written=7")
	})
}

func TestReadOfExpiredLinearizableValueKeepsItsHistory(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := start(t, 1)
		f.create("b", client.ConflictLinearizable)
		from := f.set("b", "a")
		for _, value := range []string{"b", "c"} {
			f.set("b", value, client.TTL(3*time.Second))
			time.Sleep(5 * time.Second)
			must(f.db.Get(t.Context(), "b", item))
			tick()
		}
		f.wantHistory("b", from, "state=a written=b expired written=c expired")
	})
}

func TestDroppedRecreatedAndRestoredBucket(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := start(t, 1), t.Context()
		f.create("b", client.ConflictLWW)
		from := f.set("b", "old")
		must(0, f.db.DropBucket(ctx, "b"))
		f.wantHistory("b", from, "state=old bucket-dropped")
		absent := tick()
		f.create("b", client.ConflictLinearizable)
		f.set("b", "new")
		f.wantHistory("b", time.Unix(1, 0), "gap written=old bucket-dropped written=new")
		for at, want := range map[time.Time]error{
			absent: client.ErrUnknownBucket, from.Add(-time.Hour): client.ErrArchive,
			from.Add(time.Hour): client.ErrInvalidArgument, {}: client.ErrInvalidArgument, time.Unix(0, 0): client.ErrInvalidArgument,
		} {
			if _, err := f.db.GetAt(ctx, "b", item, at); !errors.Is(err, want) {
				t.Errorf("at %v: got %v, want %v", at, err, want)
			}
		}
		must(f.db.RestoreBucket(ctx, client.RestoreRequest{Bucket: "b", To: "copy", At: from, Apply: true}))
		time.Sleep(time.Minute)
		f.set("copy", "later")
		if got := f.history("copy", from); !strings.HasSuffix(got, "=old written=later") {
			t.Errorf("the restored bucket has the history %s", got)
		}
	})
}

func TestGapLastsUntilTheNextFullBackup(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := start(t, 1), t.Context()
		f.fullBackup()
		f.create("b", client.ConflictLWW)
		from := f.set("b", "a")
		time.Sleep(10 * time.Second)
		lost := f.set("b", "lost")
		time.Sleep(10 * time.Second)
		f.fullBackup()
		f.set("b", "c")
		for entry, err := range f.archive.List(ctx, "", "") {
			_, name, _ := strings.Cut(must(entry, err).Name, "/")
			at := archive.BoundaryBefore(lost)
			if n, _ := archive.ParseName(name); n.Kind == archive.KindLog && n.From < at && at <= n.End {
				must(0, f.archive.Delete(ctx, entry.Name))
			}
		}
		if _, err := f.db.GetAt(ctx, "b", item, lost); !errors.Is(err, client.ErrArchive) {
			t.Errorf("a read in the gap returned %v", err)
		}
		f.wantHistory("b", from, "gap state=a state=lost written=c")
	})
}

func TestInexactTimes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := start(t, 1)
		w := f.syntheticArchive(10, 10, 1, 4, 5, 6)
		got := w.read(0, 10)
		want := fmt.Sprint("inexact ", w.boundary(4).Next().Millis(), w.boundary(6).Next().Millis())
		if len(got.notices) != 1 || got.notices[0] != want {
			t.Errorf("got %q, want %q", got.notices, want)
		}
		for second := range 10 {
			if got, err := w.tryRead(second, second); second > 3 && second < 7 {
				wantText(t, "an inexact time", err,
					archive.FormatBoundary(w.boundary(3))+" or "+archive.FormatBoundary(w.boundary(7)))
			} else if must(got, err).last.Uncertain {
				t.Errorf("second %d is uncertain", second)
			}
		}
	})
}

func TestConcurrentReadsAndHTTP(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := start(t, 3)
		f.create("b", client.ConflictSiblings)
		before, at := tick(), f.set("b", "old")
		f.set("b", "new")
		var readers sync.WaitGroup
		for range 20 {
			readers.Go(func() { f.wantAt("b", at, "=old") })
		}
		readers.Wait()
		expand := strings.NewReplacer("AT", at.UTC().Format(time.RFC3339), "BEFORE", before.UTC().Format(time.RFC3339)).Replace
		for path, parts := range map[string][]string{
			"b/items/k?sort=s&at=AT":                   {"200 old"},
			"b/items/k?sort=s&at=BEFORE":               {"404 "},
			"b/items/k?sort=s&at=":                     {"400 "},
			"b/items/k?at=AT&r=all":                    {"400 "},
			"b/items/k?at=AT&wait":                     {"400 "},
			"b/history/k?since=AT&until=BEFORE":        {"400 "},
			"none/history/k":                           {"404 ", "UNKNOWN_BUCKET"},
			"b/history/k?sort=s":                       {"200 ", `"kind":"gap"`, `"value":"old"`, `"value":"new"`, "event: end"},
			"b/history/k?sort=s&since=BEFORE&until=AT": {"200 ", `"versions":[]`, `"until":"AT"`},
		} {
			reply := must(f.HTTPClient().Get("http://" + f.Node(0).Addrs().API + "/v1/buckets/" + expand(path)))
			got := fmt.Sprintf("%d %s", reply.StatusCode, must(io.ReadAll(reply.Body)))
			must(0, reply.Body.Close())
			for _, part := range parts {
				if !strings.Contains(got, expand(part)) {
					t.Errorf("%s: %q is missing from %s", path, part, got)
				}
			}
		}
	})
}
