package storage

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestFailureMarkerTime(t *testing.T) {
	dir, written := t.TempDir(), time.Unix(1_700_000_000, 0)
	must(t, WriteFailureMarker(vfs.Default, dir, time.Minute))
	must(t, os.Chtimes(filepath.Join(dir, failureMarkerFile), written, written))
	for _, want := range []time.Time{written, {}} { // the first call deletes the marker
		if got, err := ConsumeFailureMarker(vfs.Default, dir); err != nil || !got.Equal(want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
}

func TestFailureMarkerSurvivesCrashButNotWipe(t *testing.T) {
	const dir = "/data/node"
	mem := vfs.NewCrashableMem()
	id := createPopulatedDir(t, mem)
	must(t, WriteFailureMarker(mem, dir, time.Minute))
	if _, err := mem.CrashClone(vfs.CrashCloneCfg{}).Stat(mem.PathJoin(dir, failureMarkerFile)); err != nil {
		t.Errorf("after a crash: %v", err)
	}
	must(t, Wipe(mem, dir, id))
	if at, err := ConsumeFailureMarker(mem, dir); err != nil || !at.IsZero() {
		t.Errorf("after a wipe: got %v, %v; want no marker", at, err)
	}
}

func TestFailureMarkerOnHungDisk(t *testing.T) {
	hung := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(errorfs.Op) error {
		<-t.Context().Done()
		return errorfs.ErrInjected
	}))
	if err := WriteFailureMarker(hung, "/", time.Millisecond); err == nil {
		t.Error("the write succeeded on a hung disk")
	}
}
