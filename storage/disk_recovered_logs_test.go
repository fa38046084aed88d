package storage

import (
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// noNewLogFS fails to create a write-ahead log, after background deletions have had time to run.
type noNewLogFS struct{ vfs.FS }

func (f noNewLogFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".log") {
		time.Sleep(20 * time.Millisecond) // Pebble holds its mutex here, which can hang a synctest bubble
		return nil, syscall.EIO
	}
	return f.FS.Create(name, c)
}

func TestOpenAfterFailureToCreateLog(t *testing.T) {
	fs, k := vfs.NewCrashableMem(), testKey("a", "k")
	s := openTestStore(t, fs)
	s.overwrite(t, k, "kept")
	fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	if _, err := tryOpenTestStore(noNewLogFS{fs}); err == nil {
		t.Fatal("the store opened without a write-ahead log")
	}
	if !openTestStore(t, fs).get(t, k).Live() {
		t.Error("the item is lost")
	}
}
