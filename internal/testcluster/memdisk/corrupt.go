package memdisk

import (
	"bytes"
	"errors"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// CorruptValue durably damages an incompressible value in the sstables and blob files of a closed data
// directory. It reports whether any file had the value.
func CorruptValue(fs vfs.FS, dir string, value []byte) (found bool, err error) {
	db := fs.PathJoin(dir, "db")
	names, err := fs.List(db)
	for _, name := range names {
		if strings.HasSuffix(name, ".sst") || strings.HasSuffix(name, ".blob") {
			had, fileErr := overwrite(fs, fs.PathJoin(db, name), value[len(value)/2:][:32])
			found, err = found || had, errors.Join(err, fileErr)
		}
	}
	return found, err
}

func overwrite(fs vfs.FS, path string, pattern []byte) (found bool, err error) {
	f, err := fs.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return false, err
	}
	content, err := io.ReadAll(f)
	if at := bytes.Index(content, pattern); at >= 0 {
		found = true
		_, err = f.WriteAt(make([]byte, len(pattern)), int64(at))
	}
	return found, errors.Join(err, f.Sync(), f.Close())
}
