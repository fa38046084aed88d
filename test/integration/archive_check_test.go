package integration

import (
	"context"
	"fmt"
	"iter"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// instrumentedArchive wraps a node's archive store so that a test can count, pad or block the listings
// of the whole cluster folder.
type instrumentedArchive struct {
	dir          string
	listings     atomic.Int64
	extraEntries atomic.Int64 // number of fake entries appended to each listing
	hangListings atomic.Bool
}

func (a *instrumentedArchive) open(address string, o store.Options) (*store.Store, error) {
	archiveStore, err := store.Open(address, o)
	if err != nil {
		return nil, err
	}
	a.dir = address
	var out memarchive.Overrides
	out.List = func(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
		if len(prefix) != len("0123456789abcdef0123456789abcdef/") {
			return archiveStore.List(ctx, prefix, after)
		}
		return func(yield func(store.Entry, error) bool) {
			if a.listings.Add(1); a.hangListings.Load() {
				<-ctx.Done()
			}
			for entry, err := range archiveStore.List(ctx, prefix, after) {
				if !yield(entry, err) {
					return
				}
			}
			for i := int64(0); i < a.extraEntries.Load() &&
				yield(store.Entry{Name: fmt.Sprintf("%sz%09d", prefix, i)}, nil); {
				i++
			}
		}
	}
	return out.Apply(archiveStore), nil
}

func withInstrumentedArchive(
	t *testing.T, test func(*testing.T, *memcluster.Cluster, *client.Client, *instrumentedArchive),
) {
	configure := newArchiveConfigurer(t)
	synctest.Test(t, func(t *testing.T) {
		a := new(instrumentedArchive)
		c := memcluster.StartWithOptions(t, func(o *node.Options) {
			configure(0, &o.Config)
			o.OpenArchive = a.open
		}, "default")
		cl, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
		must(t, err)
		defer func() { must(t, cl.Close()) }()
		must(t, cl.SetArchiving(t.Context(), true))
		time.Sleep(2 * time.Minute)
		test(t, c, cl, a)
	})
}

func TestArchiveCheckHasBoundedCost(t *testing.T) {
	withInstrumentedArchive(t, func(t *testing.T, c *memcluster.Cluster, cl *client.Client, a *instrumentedArchive) {
		poll := func(ask func()) int64 {
			before := a.listings.Load()
			for range 120 {
				ask()
				time.Sleep(500 * time.Millisecond)
			}
			return a.listings.Load() - before
		}
		if n := poll(func() {
			_, err := cl.DescribeArchive(t.Context())
			must(t, err)
			readMetric(t, c, "archive_unrestorable")
		}); n != 0 {
			t.Errorf("progress polls and scrapes listed the archive %d times", n)
		}
		a.extraEntries.Store(200_000) // takes 200 list requests, so the result is cached for about 20 s
		if n := poll(func() {
			_, err := cl.CheckArchive(t.Context())
			must(t, err)
		}); n != 3 {
			t.Errorf("a minute of checks listed the archive %d times, want 3", n)
		}
	})
}

func TestArchiveCheckRepliesWhileArchiveHangs(t *testing.T) {
	withInstrumentedArchive(t, func(t *testing.T, _ *memcluster.Cluster, cl *client.Client, a *instrumentedArchive) {
		a.hangListings.Store(true)
		hung := time.Now()
		got, err := cl.CheckArchive(t.Context())
		must(t, err)
		if got.Check.Time.IsZero() || !got.Check.Time.Before(hung) {
			t.Errorf("want the result of an earlier check, got %+v", got.Check)
		}
		time.Sleep(16 * time.Minute)
		got, err = cl.CheckArchive(t.Context())
		must(t, err)
		if got.Check.Error == "" {
			t.Errorf("want an error after the check's deadline, got %+v", got.Check)
		}
	})
}

func TestUnrestorableArchiveRaisesMetric(t *testing.T) {
	withInstrumentedArchive(t, func(t *testing.T, c *memcluster.Cluster, cl *client.Client, a *instrumentedArchive) {
		want := func(when string, value float64) {
			t.Helper()
			if got := readMetric(t, c, "archive_unrestorable"); got != value {
				t.Errorf("%s: the metric is %v, want %v", when, got, value)
			}
		}
		want("intact archive", 0)
		folders, err := filepath.Glob(filepath.Join(a.dir, "*", "base"))
		must(t, err)
		must(t, os.RemoveAll(folders[0]))
		time.Sleep(12 * time.Minute)
		want("lost full backup", 1)
		_, err = cl.StartFullBackup(t.Context())
		must(t, err)
		time.Sleep(2 * time.Minute)
		want("new full backup", 0)
	})
}

func TestFullBackupNamesNodeWithoutAntiEntropy(t *testing.T) {
	configure := newArchiveConfigurer(t)
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.StartWithOptions(t, func(o *node.Options) {
			configure(0, &o.Config)
			if o.Config.Name == "n2" {
				o.Config.RepairInterval = 0
			}
		}, "default", "default")
		// Only n1 accepts the request to enable backups.
		cl, err := client.Open(t.Context(), c.Addrs(), client.DialWith(func(ctx context.Context, _ string) (net.Conn, error) {
			return c.Dial(ctx, c.Nodes[0].Addr)
		}))
		must(t, err)
		defer func() { must(t, cl.Close()) }()
		must(t, cl.SetArchiving(t.Context(), true))
		time.Sleep(2 * time.Minute)
		got, err := cl.DescribeArchive(t.Context())
		must(t, err)
		p := got.FullBackup
		if p.Done || !strings.HasPrefix(p.Problem, "node n2: ") || !strings.Contains(p.Problem, "--repair-interval 0") {
			t.Errorf("want a full backup that waits for n2's anti-entropy, got %+v", p)
		}
	})
}
