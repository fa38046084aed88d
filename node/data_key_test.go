package node

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

// plainDirectory returns the settings of a node whose directory is not encrypted yet, with a data key.
func plainDirectory(t *testing.T) config.Config {
	c := config.Default()
	c.Name, c.Dir, c.DataKey, c.BootstrapExpect = "n", t.TempDir(), filepath.Join(t.TempDir(), "data.key"), 1
	c.ClientAddr, c.PeerAddr, c.GossipAddr, c.HTTPAddr = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	store, err := storage.Open(storage.Options{Dir: c.Dir})
	if err != nil {
		t.Fatal(err)
	}
	_, _, err = keyfile.Data.ReadOrCreate(c.DataKey)
	if err = errors.Join(err, store.Close()); err != nil {
		t.Fatal(err)
	}
	return c
}

func wantPlain(t *testing.T, dir string) {
	t.Helper()
	store, err := storage.Open(storage.Options{Dir: dir})
	if err == nil {
		err = store.Close()
	}
	if err != nil {
		t.Errorf("the directory does not open without a key: %v", err)
	}
}

func TestRefusedNodeIsNotEncrypted(t *testing.T) {
	for want, spoil := range map[string]func(*config.Config) error{
		"missing.key": func(c *config.Config) error { c.DataKey = filepath.Join(c.Dir, "..", "missing.key"); return nil },
		"invalid data key": func(c *config.Config) error {
			return os.WriteFile(c.DataKey, []byte(keyfile.Archive.Text(keyfile.Key{1})), 0o600)
		},
		"previous-data-key": func(c *config.Config) error { c.PreviousDataKey = c.DataKey + ".missing"; return nil },
		"inside the data directory": func(c *config.Config) error {
			inside := filepath.Join(c.Dir, "db", "data.key")
			return errors.Join(os.Rename(c.DataKey, inside), os.Symlink(inside, c.DataKey))
		},
		"the archive's key": func(c *config.Config) error {
			key, err := keyfile.Data.Read(c.DataKey)
			c.ArchiveKey = c.DataKey + ".archive"
			return errors.Join(err, os.WriteFile(c.ArchiveKey, []byte(keyfile.Archive.Text(key)), 0o600))
		},
		"permanently lost": func(c *config.Config) error {
			return storage.LostMarker.Write(vfs.Default, c.Dir, failureMarkerTimeout)
		},
	} {
		c := plainDirectory(t)
		if err := spoil(&c); err != nil {
			t.Fatal(err)
		}
		if _, err := Start(t.Context(), Options{Config: c}); err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("Start returned %v, want %q", err, want)
		}
		wantPlain(t, c.Dir)
	}
}

func TestCheckNeverEncrypts(t *testing.T) {
	c := plainDirectory(t)
	if err := Check(t.Context(), Options{Config: c}); err != nil {
		t.Fatal(err)
	}
	wantPlain(t, c.Dir)

	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var reports []string
	_, err := Start(ctx, Options{Config: c, OnEncrypting: func(status string) { reports = append(reports, status); stop() }})
	if !errors.Is(err, context.Canceled) || len(reports) != 2 || reports[0] == "" || reports[1] != "" {
		t.Fatalf("a canceled Start returned %v after the reports %q", err, reports)
	}
	if err := Check(t.Context(), Options{Config: c}); !errors.Is(err, storage.ErrConversionUnfinished) {
		t.Errorf("Check returned %v for a half-converted directory", err)
	}
}
