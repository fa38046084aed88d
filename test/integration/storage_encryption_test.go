package integration

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/base/keyfile"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/storage"
)

func newDataKeyFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "data.key")
	_, _, err := keyfile.Data.ReadOrCreate(path)
	must(t, err)
	return path
}

// Each node is encrypted and then gets a new key, while the cluster takes writes and archives them.
func TestEncryptNodeByNode(t *testing.T) {
	first, second := newDataKeyFile(t), newDataKeyFile(t)
	testSwitch(t, func(t *testing.T, c *switchingCluster) {
		setKeys := func(i int, key, previous string) {
			c.Stop(i)
			c.Configure(i, func(cfg *config.Config) { cfg.DataKey, cfg.PreviousDataKey = key, previous })
		}
		for _, keys := range [][2]string{{first, ""}, {second, first}} {
			for i := range c.Size() {
				setKeys(i, keys[0], keys[1])
				c.startAndWaitReady(i)
				c.writeFor(3)
			}
		}
		for _, wrong := range []string{"", first} {
			setKeys(0, wrong, "")
			if err := c.TryStart(0); !errors.As(err, new(*storage.DataKeyError)) || !node.NeedsOperator(err) {
				t.Fatalf("with the key %q, the start returned %v", wrong, err)
			}
		}
		setKeys(0, second, "")
		c.startAndWaitReady(0)
		c.writeFor(3)
		c.Crash(1)
		c.startAndWaitReady(1)
		time.Sleep(30 * time.Second)

		c.wantContents(0, "default", c.want)
		c.wantRestorable()
		if problems := verifyArchive(t, c.first).Problems; len(problems) > 0 {
			t.Errorf("the archive has problems: %v", problems)
		}
		for i := range c.Size() {
			if log := c.Log(i); strings.Contains(log, "quarantin") || !strings.Contains(log, "encrypting the existing files") {
				t.Errorf("%s has quarantined a file, or has not reported its conversion", c.Name(i))
			}
			// The store's file system refuses content that has no valid header.
			fs, numFiles := c.Node(i).Store().Disk().FS(), 0
			names, err := fs.List("/data/spool")
			must(t, err)
			for _, name := range names {
				if f, err := fs.Open("/data/spool/" + name); err == nil {
					numFiles++
					must(t, f.Close())
				} else if !errors.Is(err, os.ErrNotExist) {
					t.Error(err)
				}
			}
			if numFiles == 0 {
				t.Errorf("%s has no spool", c.Name(i))
			}
		}
	})
}
