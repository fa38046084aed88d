package storage

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The store fails if its directory is deleted or moved. Otherwise it would keep accepting writes
// that are lost at shutdown.
func TestDirectoryDeletedWhileOpen(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	s := openTestStore(t, vfs.Default, func(o *Options) { o.Dir = dir })
	s.engine.checkDiskSpace()
	if err := s.Err(); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(dir, dir+".moved"); err != nil {
		t.Fatal(err)
	}
	s.engine.checkDiskSpace()
	if err := s.Err(); err == nil || !strings.Contains(err.Error(), "deleted or moved") {
		t.Errorf("the store did not report the moved directory: %v", err)
	}
}
