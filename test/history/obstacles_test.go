package history

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/export"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
)

func wantText(t testing.TB, what string, got any, want string) {
	t.Helper()
	if !strings.Contains(fmt.Sprint(got), want) {
		t.Errorf("%s: got %v, want %q", what, got, want)
	}
}

// exported returns the values of an export, or its error.
func exported(ctx context.Context, st *store.Store, req client.RestoreRequest) (text string) {
	source, err := export.Open(ctx, restore.NewReader(st, archiveKey, slog.Default()), req)
	if err != nil {
		return err.Error()
	}
	for page, err := range source.Scan(ctx, export.ScanOptions{FS: vfs.NewMem()}) {
		if err != nil {
			return err.Error()
		}
		for _, item := range page.Items {
			text += values(item.Versions)
		}
	}
	return text
}

func TestExportRefusesInexactTime(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		w := start(t, 1).syntheticArchive(1, 10, 1, 4, 5, 6)
		at := func(second int, partial bool) string {
			return exported(t.Context(), w.archive,
				client.RestoreRequest{Bucket: "b", At: w.boundary(second).Next().Time(), AllowPartial: partial})
		}
		wantText(t, "an inexact time", at(5, false), archive.FormatBoundary(w.boundary(7)))
		wantText(t, "a partial export", at(5, true), `"second":3,`)
		wantText(t, "the suggested time", at(7, false), `"second":7,`)
	})
}

// obstructedBackend presents some objects as cold or damaged.
type obstructedBackend struct {
	store.Backend
	names  map[string]bool
	isCold bool
}

func (b obstructedBackend) Read(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
	switch {
	case !b.names[name]:
		return b.Backend.Read(ctx, name, from, size)
	case b.isCold:
		return nil, store.ErrCold
	}
	return io.NopCloser(strings.NewReader("junk")), nil
}

func TestOldObjectsAreColdOrDamaged(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := start(t, 1), t.Context()
		f.create("b", client.ConflictLWW)
		f.create("dropped", client.ConflictLWW)
		must(f.db.Set(ctx, "b", client.NewKey("order:0", ""), []byte("kept")))
		old := tick()
		f.fullBackup()
		must(0, f.db.DropBucket(ctx, "dropped"))
		time.Sleep(20 * time.Minute) // lets the node pack the log
		names := map[string]bool{}
		for entry, err := range f.archive.List(ctx, "", "") {
			names[must(entry, err).Name] = strings.Contains(entry.Name, "/")
		}
		for _, name := range []string{"c", "d"} {
			f.create(name, client.ConflictLWW)
			time.Sleep(5 * time.Minute)
		}
		f.fullBackup()
		recent := f.set("c", "x")
		time.Sleep(time.Minute)
		for _, reason := range []string{"cold", "corrupt"} {
			st := f.archive.WithBackend(obstructedBackend{f.archive.Backend, names, reason == "cold"})
			read := func(bucket string, first, last time.Time) string {
				r := new(result)
				err := restore.NewReader(st, archiveKey, slog.Default()).ReadItem(ctx, restore.ItemQuery{
					Bucket: bucket, First: archive.BoundaryBefore(first), Last: archive.BoundaryBefore(last),
					Strict: first.Equal(last), FS: vfs.NewMem(), Dir: "sort", Consumer: r,
				})
				if err != nil || len(r.last.State.Versions) == 0 {
					return fmt.Sprint(err)
				}
				return fmt.Sprintf("%s %v %v", r.last.State.Versions[0].Value, r.last.Uncertain, r.notices)
			}
			wantText(t, reason+": a recent get", read("b", recent, recent), "kept false []")
			wantText(t, "an old get", read("b", old, old), reason)
			wantText(t, reason+": history", read("b", old, recent), "kept false [gap")
			wantText(t, "the history of a dropped bucket", read("dropped", old, recent), reason)
			wantText(t, reason+": a recent export", exported(ctx, st, client.RestoreRequest{Bucket: "b"}), "=kept")
			wantText(t, "an old export", exported(ctx, st, client.RestoreRequest{Bucket: "b", At: old}), reason)
		}
	})
}

func TestWholeCollectionIsNotSilentlyAbsent(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f := start(t, 1)
		f.create("b", client.ConflictMerge)
		at := f.set("b", "field")
		wantText(t, "the map", must(f.db.GetAt(t.Context(), "b", client.NewKey("k", ""), at)).Notices, "sort key")
		wantText(t, "a missing field", must(f.db.GetAt(t.Context(), "b", client.NewKey("k", "x"), at)).Notices, "[]")
	})
}

func TestStalledClientsLoseTheirReaders(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		f, ctx := start(t, 1), t.Context()
		f.create("b", client.ConflictLWW)
		at := f.set("b", "small")
		for range 40 { // more than gRPC buffers
			f.set("b", strings.Repeat(rand.Text(), 30_000))
		}
		for range 2 {
			next, stop := iter.Pull2(f.Client().History(ctx, "b", item, client.HistoryOptions{}))
			defer stop()
			next()
		}
		time.Sleep(time.Second)
		if _, err := f.db.GetAt(ctx, "b", item, at, client.Timeout(2*time.Second)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the stalled clients do not hold the user's readers: %v", err)
		}
		must(f.db.GetAt(ctx, "b", item, at, client.Timeout(6*time.Minute)))
	})
}
