package spool

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/keystream"
)

// viewOfDisk returns the file system through which a test's spool uses a disk. Only encryptSpools changes it.
var viewOfDisk = func(disk vfs.FS) vfs.FS { return disk }

// encryptSpools gives the spools of a test the file system of an encrypted store, and checks that they reuse no
// keystream. A crash clone needs the same key, so there is one store, whose disk is that of the newest spool.
func encryptSpools(t *testing.T) {
	current := &struct{ vfs.FS }{vfs.NewMem()}
	store, err := storage.Open(storage.Options{
		Dir: "/data", FS: current, DataKey: &storage.DataKey{1}, CacheBytes: 1 << 20, MemTableBytes: 1 << 20,
	})
	must(t, err)
	encrypted, plainView := store.Disk().FS(), viewOfDisk
	must(t, store.Close())
	var streams keystream.Recorder
	viewOfDisk = func(disk vfs.FS) vfs.FS {
		current.FS = streams.Wrap(disk)
		return encrypted
	}
	t.Cleanup(func() {
		viewOfDisk = plainView
		must(t, streams.Check(1))
	})
}

func TestWithEncryption(t *testing.T) {
	for name, test := range map[string]func(*testing.T){
		"crashes":        TestCrashRecovery,
		"damaged footer": TestOpenFindsDamagedFooter,
		"damaged block":  TestUploadNeverReadsDamagedData,
		"truncation":     TestReadBlock,
		"reopening":      TestPendingAndRetainedFiles,
		"parts":          TestWriteInParts,
	} {
		t.Run(name, func(t *testing.T) {
			encryptSpools(t)
			test(t)
		})
	}
}

func TestOpenFindsDamagedHeader(t *testing.T) {
	encryptSpools(t)
	for _, offset := range []int64{0, 20, keystream.HeaderBytes - 1} { // the magic, the salt and the padding
		disk := vfs.NewMem()
		s := mustOpen(t, disk)
		files, err := s.writeSecond(1)
		must(t, err)
		flipBit(t, disk, s.path(files[0]), offset)
		if damaged := mustOpen(t, disk).DamagedFiles(); len(damaged) != 1 {
			t.Errorf("byte %d: the damaged files are %+v", offset, damaged)
		}
	}
}

// flipBit damages a byte of a file, at an offset that includes any header.
func flipBit(t *testing.T, disk vfs.FS, path string, offset int64) {
	t.Helper()
	file, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	var b [1]byte
	_, err = file.ReadAt(b[:], offset)
	must(t, err)
	_, err = file.WriteAt([]byte{b[0] ^ 1}, offset)
	must(t, errors.Join(err, file.Close()))
}
