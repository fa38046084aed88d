package integration

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	archived "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// TestExistingLogObjectDropsNoChanges checks that each write is archived exactly once if an upload
// finds its object name taken, either by its own earlier attempt or by other content.
func TestExistingLogObjectDropsNoChanges(t *testing.T) {
	for name, fault := range map[string]func(ctx context.Context, s *store.Store, name string, object io.Reader, size int64) error{
		"lost response": func(ctx context.Context, s *store.Store, name string, object io.Reader, size int64) error {
			if err := s.Create(ctx, name, object, size); err != nil {
				return err
			}
			return memarchive.ErrResponseLost
		},
		"other content": func(ctx context.Context, s *store.Store, name string, object io.Reader, size int64) error {
			return errors.Join(s.Create(ctx, name, strings.NewReader("junk"), 4), s.Create(ctx, name, object, size))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				key, backend := archive.Key{1}, memarchive.New()
				var failing atomic.Bool
				var s memarchive.Overrides
				s.Create = func(ctx context.Context, name string, object io.Reader, size int64) error {
					if failing.Load() && strings.Contains(name, "/log/") {
						return fault(ctx, backend.Store(), name, object, size)
					}
					return backend.Store().Create(ctx, name, object, size)
				}
				cl := startArchivingNode(t, s.Apply(backend.Store()), key)
				failing.Store(true)
				keys := []string{"a", "b", "c", "d", "e", "f", "g", "h"}
				for _, k := range keys {
					_, err := cl.Put(t.Context(), "default", client.Key{Partition: []byte("existing-" + k)}, []byte(k))
					must(t, err)
					time.Sleep(time.Second)
				}
				failing.Store(false)
				time.Sleep(30 * time.Second)
				logged := keysInArchivedLog(t, backend, key)
				for _, k := range keys {
					if n := strings.Count(logged, "existing-"+k); n != 1 {
						t.Errorf("key %s is in the log %d times", k, n)
					}
				}
			})
		})
	}
}

// startArchivingNode starts a cluster of one node that archives to s.
func startArchivingNode(t *testing.T, s *store.Store, key archive.Key) *client.Client {
	keyFile := filepath.Join(t.TempDir(), "key")
	_, err := backup.Init(t.Context(), s, key, rand.Reader)
	must(t, errors.Join(err, os.WriteFile(keyFile, []byte(key.Text()), 0o600)))
	c := memcluster.StartWithOptions(t, func(o *node.Options) {
		o.Config.Archive, o.Config.ArchiveKey = "memory", keyFile
		o.OpenArchive = func(string, store.Options) (*store.Store, error) { return s, nil }
	}, "default")
	cl, err := client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial))
	must(t, err)
	t.Cleanup(func() { must(t, cl.Close()) })
	must(t, cl.SetArchiving(t.Context(), true))
	time.Sleep(5 * time.Second)
	return cl
}

// keysInArchivedLog concatenates the item keys in all intact log objects. It skips packs, which repeat
// earlier log objects.
func keysInArchivedLog(t *testing.T, backend *memarchive.Backend, key archive.Key) string {
	var keys strings.Builder
	for _, path := range backend.Names() {
		folder, name, _ := strings.Cut(path, "/")
		if n, ok := archive.ParseName(name); !ok || n.Kind != archive.KindLog || n.NumEarlierMerged > 0 {
			continue
		}
		o, err := archived.Open(t.Context(), backend.Store().Sub(folder), key, name)
		if errors.As(err, new(*archive.DamagedError)) {
			continue
		}
		must(t, err)
		for item, err := range o.Items(0, o.NumBlocks()) {
			must(t, err)
			keys.Write(item.Key)
		}
	}
	return keys.String()
}
