//go:build !release_3473b90 && !release_29c39ac && !release_4c0d286 && !release_dbc9d3c5 && !release_eec294f3 && !release_114fb7af && !release_6bdf28473

package writer

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

// TestWriteEncrypted encrypts the directories n1 and n2 that TestWrite has written.
func TestWriteEncrypted(t *testing.T) {
	plain, encrypted := t.TempDir(), t.TempDir()
	if err := release.UnpackFile(filepath.Join(*writeFlag, "nodes.tar.gz"), plain); err != nil {
		t.Fatal(err)
	}
	for i := range 2 {
		dir := filepath.Join(plain, nodeName(i))
		s, err := storage.Open(storage.Options{Dir: dir, DataKey: &storage.DataKey{1, 2, 3, 4, 5, 6, 7, 8}})
		if err != nil {
			t.Fatal(err)
		}
		err = errors.Join(s.Close(), os.RemoveAll(filepath.Join(dir, "ballast")),
			os.Rename(dir, filepath.Join(encrypted, nodeName(i))))
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := release.Pack(encrypted, filepath.Join(*writeFlag, "encrypted.tar.gz")); err != nil {
		t.Fatal(err)
	}
}
