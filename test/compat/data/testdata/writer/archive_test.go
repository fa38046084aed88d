//go:build !release_3473b90

package writer

import (
	"crypto/rand"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
)

// The archive and its key are stored beside the directories of the nodes.
const (
	archiveDir = "archive"
	keyFile    = "archive.key"
)

func initArchive(t *testing.T, dir string) {
	t.Helper()
	key, keyErr := newArchiveKey(rand.Reader)
	if err := errors.Join(keyErr, os.MkdirAll(filepath.Join(dir, archiveDir), 0o700)); err != nil {
		t.Fatal(err)
	}
	place, err := openStore(filepath.Join(dir, archiveDir))
	if err != nil {
		t.Fatal(err)
	}
	_, err = initStore(t.Context(), place, key, rand.Reader)
	if err := errors.Join(err, os.WriteFile(filepath.Join(dir, keyFile), []byte(key.Text()), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// configureArchive points a node to the archive in dir, if there is one.
func configureArchive(dir string, o *config.Config) {
	if _, err := os.Stat(filepath.Join(dir, keyFile)); err == nil {
		o.Archive, o.ArchiveKey = filepath.Join(dir, archiveDir), filepath.Join(dir, keyFile)
	}
}

// awaitArchive waits until every bucket can be restored with all writes so far.
func (w *writer) awaitArchive() {
	w.t.Helper()
	var since time.Time
	w.c.Eventually("the archive has all writes", func() bool {
		time.Sleep(time.Second)
		// Keep writing, because an idle node advances the archive's restorable time only once a
		// minute.
		tick, err := w.cl.Put(w.t.Context(), "last", client.NewKey("tick", ""), nil)
		if err != nil {
			return false
		}
		if since.IsZero() {
			since = tick.Dot.HLC.Time()
		}
		return !slices.ContainsFunc(slices.Collect(maps.Keys(w.keys)), func(bucket string) bool {
			plan, err := w.cl.RestoreBucket(w.t.Context(), client.RestoreRequest{Bucket: bucket, To: "restored"})
			return err != nil || plan.At.Before(since)
		})
	})
}
