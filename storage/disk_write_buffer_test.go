package storage

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/internal/testcluster/memdisk"
)

// tableWriteFS counts the writes to SSTables and blob files. Its files have a descriptor, so Pebble syncs
// them as it does on Linux.
type tableWriteFS struct {
	vfs.FS
	writes, bytes, rangeSyncs atomic.Int64
}

type tableWriteFile struct {
	vfs.File
	fs *tableWriteFS
}

func (fs *tableWriteFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, c)
	if err != nil || !isSSTableOrBlob(name) {
		return file, err
	}
	return tableWriteFile{file, fs}, nil
}

func (f tableWriteFile) Write(p []byte) (int, error) {
	f.fs.writes.Add(1)
	f.fs.bytes.Add(int64(len(p)))
	return f.File.Write(p)
}

func (f tableWriteFile) Fd() uintptr { return 1 << 20 }

func (f tableWriteFile) SyncTo(int64) (bool, error) {
	f.fs.rangeSyncs.Add(1)
	return false, nil
}

func TestTablesAreWrittenInLargeBlocks(t *testing.T) {
	for name, minSeparatedBytes := range map[string]int{"blob file": 1, "SSTable": 1 << 20} {
		fs := &tableWriteFS{FS: vfs.NewMem()}
		s := openTestStore(t, fs, func(o *Options) {
			o.MemTableBytes, o.valueSeparation.MinimumSize = 16<<20, minSeparatedBytes
		})
		for i := range 2000 {
			s.merge(t, MergeRequest{Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t, randomValue(i, 2<<10))})
		}
		must(t, dbOf(s.engine).Flush())
		mustClose(t, s)
		writes, bytes := fs.writes.Load(), fs.bytes.Load()
		t.Logf("%s: %d bytes in %d writes", name, bytes, writes)
		if bytes/writes < writeBufferBytes/2 || fs.rangeSyncs.Load() == 0 {
			t.Errorf("%s: %d bytes took %d writes and %d range syncs", name, bytes, writes, fs.rangeSyncs.Load())
		}
		if n := s.engine.space.bufferedBytes.Load(); n != 0 {
			t.Errorf("%s: %d bytes still count as buffered", name, n)
		}
	}
}

// newTestFailStopFS returns the file system that a store would put on fs.
func newTestFailStopFS(fs vfs.FS) *failStopFS {
	o := Options{FS: fs, Dir: "/", Logger: slog.New(slog.DiscardHandler), DiskReserve: 64 << 10}
	space := newSpaceMonitor(o)
	space.start(false)
	return newFailStopFS(fs, newHealth(o.Logger), space, nil, &valueSeparation{})
}

// createAndWrite returns an open table with 100 bytes.
func createAndWrite(t *testing.T, fs *failStopFS, name string) vfs.File {
	t.Helper()
	file, err := fs.Create(name, flushWriteCategory)
	must(t, err)
	_, err = file.Write(make([]byte, 100))
	must(t, err)
	return file
}

func fileSize(t *testing.T, fs vfs.FS, name string) int64 {
	t.Helper()
	info, err := fs.Stat(name)
	must(t, err)
	return info.Size()
}

// Each of these operations writes the buffer, fails the store if it cannot, and writes nothing once the
// store has failed.
func TestOperationsThatFlushTheWriteBuffer(t *testing.T) {
	const name = "/000001.sst"
	for op, c := range map[string]struct {
		run     func(vfs.File) error
		durable bool
	}{
		"Sync":     {vfs.File.Sync, true},
		"SyncData": {vfs.File.SyncData, true},
		"SyncTo":   {run: func(f vfs.File) error { _, err := f.SyncTo(1); return err }},
		"WriteAt":  {run: func(f vfs.File) error { _, err := f.WriteAt([]byte{1}, 0); return err }},
		"Stat":     {run: func(f vfs.File) error { _, err := f.Stat(); return err }},
		"Close":    {run: vfs.File.Close},
	} {
		t.Run(op, func(t *testing.T) {
			mem := vfs.NewCrashableMem()
			file := createAndWrite(t, newTestFailStopFS(mem), name)
			must(t, syncDir(mem, "/"))
			if size := fileSize(t, mem, name); size != 0 {
				t.Fatalf("%d bytes were not buffered", size)
			}
			must(t, c.run(file))
			if c.durable {
				mem = mem.CrashClone(vfs.CrashCloneCfg{})
			}
			if size := fileSize(t, mem, name); size != 100 {
				t.Errorf("the file has %d bytes, want 100", size)
			}

			faults := &faultInjector{shouldFail: func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileWrite }}
			fs := newTestFailStopFS(errorfs.Wrap(mem, faults))
			file, other := createAndWrite(t, fs, name), createAndWrite(t, fs, "/000002.sst")
			faults.enabled.Store(true)
			err := c.run(file)
			faults.enabled.Store(false)
			if op == "Stat" { // it modifies nothing, so the next sync reports the error
				err = file.Sync()
			}
			if !errors.Is(err, errorfs.ErrInjected) || !fs.health.hasFailed() {
				t.Errorf("a failed write returned %v, and the store's error is %v", err, fs.health.Err())
			}
			_ = c.run(other)
			if size := fileSize(t, mem, "/000002.sst"); size != 0 {
				t.Errorf("the failed store wrote %d bytes", size)
			}
		})
	}
}

func TestWriteBuffersAreBounded(t *testing.T) {
	mem := vfs.NewMem()
	fs := newTestFailStopFS(mem)
	for range 2 { // closing a file returns its buffer
		var files []vfs.File
		for i := range maxWriteBuffers + 2 {
			name := fmt.Sprintf("/%06d.blob", i)
			files = append(files, createAndWrite(t, fs, name))
			if buffered := fileSize(t, mem, name) == 0; buffered != (i < maxWriteBuffers) {
				t.Errorf("file %d: buffered is %t", i, buffered)
			}
		}
		for _, file := range files {
			must(t, file.Close())
		}
	}
}

// The disk has less space than the buffer, so a compaction must be canceled before any of its output
// reaches the disk. Abandoning the file must then succeed.
func TestBufferedOutputCountsAsUsedSpace(t *testing.T) {
	disk := memdisk.New(writeBufferBytes / 2)
	fs := newTestFailStopFS(disk.Mount(vfs.NewMem()))
	file, err := fs.Create("/000001.sst", compactionWriteCategory)
	must(t, err)
	file = vfs.NewSyncingFile(file, vfs.SyncingFileOptions{})
	for err == nil {
		_, err = file.Write(make([]byte, testBlockBytes))
	}
	if !errors.Is(err, errCompactionStarved) {
		t.Fatalf("got %v, want a canceled compaction", err)
	}
	must(t, errors.Join(file.Close(), fs.health.Err()))
	if free, floor := uint64(disk.FreeBytes()), fs.space.compactionFloor(); free < floor || free >= floor+testBlockBytes {
		t.Errorf("the compaction left %d bytes, want %d", free, floor)
	}
}
