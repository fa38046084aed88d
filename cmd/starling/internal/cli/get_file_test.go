//go:build unix

package cli

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/test/memcluster"
)

func TestGetWritesPrivateFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, path := cli{cluster: memcluster.Start(t, 1)}, filepath.Join(t.TempDir(), "value")
		c.mustRun(t, "set", "k", "secret")
		c.mustRun(t, "get", "k", "--file", path)
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode().Perm() != 0o600 {
			t.Errorf("the file has the mode %v, want 0600", info.Mode())
		}
	})
}
