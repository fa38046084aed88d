package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// failStopFS wraps Pebble's file system and fails the store on the first failed modification.
// Pebble cannot handle such errors itself. It reports a write-ahead log error to waiting writers,
// but panics unrecoverably (by unlocking a mutex twice) when it rotates or creates a log. It also
// panics if it cannot move a marker file, calls Logger.Fatalf on a MANIFEST error and expects the
// call not to return, and retries a failed flush in a tight loop.
//
// Once the store has failed, failStopFS therefore leaves the files unchanged, as if the machine had
// crashed, and reports success to Pebble. This is safe because the store's error is set before
// Pebble sees the result, and every operation checks that error before it returns. The next Open
// recovers the directory as it would after a crash.
//
// SSTables are the exception. Pebble reads them back, so failStopFS passes their errors on, and
// Pebble retries. A retried flush writes its SSTable to memory, because writers, and therefore
// Close, may be blocked until the flush completes. The number of memtables bounds the number of
// such SSTables. Compactions fail, and the scheduler starts no new ones.
type failStopFS struct {
	vfs.FS
	health *health
	// space counts the bytes written to SSTables and blob files against the free disk space.
	space *spaceMonitor
	// scheduler delays the retry of a compaction that lacked space.
	scheduler *compactionScheduler
	// syncLog records syncs of the write-ahead logs and the MANIFEST, and verifies those files
	// before Pebble reads them.
	syncLog *syncLog
	// recoveredLogs keeps the old write-ahead logs while the database opens.
	recoveredLogs recoveredLogs
	// valueSeparation supplies the name of the blob file that Pebble is about to rewrite, so that
	// Create can verify that file first.
	valueSeparation *valueSeparation
	// inMemoryTables holds the SSTables created after the failure, by base name.
	inMemoryTables *vfs.MemFS
	// numWriteBuffers counts the open files that have a write buffer.
	numWriteBuffers atomic.Int32
}

func newFailStopFS(fs vfs.FS, h *health, space *spaceMonitor, r *syncLog, sep *valueSeparation) *failStopFS {
	return &failStopFS{
		FS: fs, health: h, space: space, scheduler: newCompactionScheduler(space, h, sep), syncLog: r,
		valueSeparation: sep, inMemoryTables: vfs.NewMem(),
	}
}

// flushWriteCategory is Pebble's disk write category for the output of a flush.
const flushWriteCategory = "pebble-memtable-flush"

var errFilesReadOnly = errors.New("storage: files can no longer be modified because of an earlier storage failure")

func isSSTableOrBlob(name string) bool {
	return strings.HasSuffix(name, ".sst") || isBlob(name)
}

// mutate calls fn to modify a file or directory, unless the store has failed. An error from fn
// fails the store.
func (f *failStopFS) mutate(op, name string, fn func() error) error {
	if f.health.hasFailed() {
		return f.maskError(name, errFilesReadOnly)
	}
	err := fn()
	if err == nil {
		return nil
	}
	_ = f.health.fail(fmt.Errorf("%s %s: %w", op, name, err))
	return f.maskError(name, err)
}

// maskError returns the error that Pebble sees for a failed modification: err for an SSTable or a
// blob file, and nil otherwise.
func (f *failStopFS) maskError(name string, err error) error {
	if isSSTableOrBlob(name) {
		return err
	}
	return nil
}

// open calls fn to open or create a file, unless the store has failed. An error from fn fails the
// store. When maskError hides a failure, Pebble still needs a file, so open returns an empty
// in-memory placeholder. Writes to the placeholder are discarded.
func (f *failStopFS) open(op, name string, fn func() (vfs.File, error)) (vfs.File, error) {
	var file vfs.File
	err := f.mutate(op, name, func() (err error) {
		file, err = fn()
		return err
	})
	if err != nil {
		return nil, err
	}
	if file == nil || f.health.hasFailed() {
		if file != nil {
			_ = file.Close()
		}
		file = vfs.NewMemFile(nil)
	}
	out := &failStopFile{File: file, fs: f, name: name}
	out.appendState, out.appendOnly = parseAppendOnlyName(f.PathBase(name))
	return out, nil
}

func (f *failStopFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	isCompactionOutput := c == compactionWriteCategory && !isBlob(name)
	if isCompactionOutput || c == blobRewriteCategory {
		f.scheduler.parkIfCanceled()
	}
	if isSSTableOrBlob(name) && f.health.hasFailed() {
		if c == flushWriteCategory {
			return f.inMemoryTables.Create(f.PathBase(name), c)
		}
		return nil, errFilesReadOnly
	}
	if input := f.valueSeparation.blobBeingRewritten.Load(); c == blobRewriteCategory && input != nil {
		if err := f.prepareBlobRewrite(f.PathJoin(f.PathDir(name), *input)); err != nil {
			return nil, err
		}
	}
	if isCompactionOutput {
		if err := f.space.admitCompactionOutput(0); err != nil {
			return nil, err
		}
	}
	file, err := f.open("create", name, func() (vfs.File, error) {
		file, err := f.FS.Create(name, c)
		if err == nil && isSSTableOrBlob(name) {
			file = f.withWriteBuffer(file)
		}
		return file, err
	})
	if err == nil {
		file.(*failStopFile).isCompactionOutput = isCompactionOutput
	}
	return file, err
}

// prepareBlobRewrite checks that a blob file is intact and that a copy fits on the disk. Pebble cannot
// handle an error once the rewrite has begun.
func (f *failStopFS) prepareBlobRewrite(input string) error {
	if info, err := f.FS.Stat(input); err == nil { // verifyBlob reports a missing file
		if err := f.space.admitCompactionOutput(uint64(info.Size())); err != nil {
			return err
		}
	}
	return verifyBlob(f.FS, input, f.health)
}

// Open opens a file for reading.
func (f *failStopFS) Open(name string, o ...vfs.OpenOption) (vfs.File, error) {
	if isSSTableOrBlob(name) && f.health.hasFailed() {
		if file, err := f.inMemoryTables.Open(f.PathBase(name), o...); err == nil {
			return file, nil
		}
	}
	if isBlob(name) {
		return openBlob(f.FS, name, f.health, o...)
	}
	file, err := f.FS.Open(name, o...)
	if err != nil {
		return nil, err
	}
	if info, ok := parseAppendOnlyName(f.PathBase(name)); ok {
		if err := f.syncLog.verifyFile(name, info, file); err != nil {
			return nil, errors.Join(err, file.Close())
		}
	}
	return file, nil
}

func (f *failStopFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return f.open("open", name, func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, o...) })
}

func (f *failStopFS) ReuseForWrite(oldname, newname string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.open("reuse", newname, func() (vfs.File, error) { return f.FS.ReuseForWrite(oldname, newname, c) })
}

func (f *failStopFS) OpenDir(name string) (vfs.File, error) {
	return f.open("open", name, func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

// Link renames an SSTable that is being ingested instead of linking it, because some file systems
// lack hard links. Pebble would remove the old name afterward anyway.
func (f *failStopFS) Link(oldname, newname string) error {
	fn := f.FS.Link
	if isIngestFile(f.PathBase(oldname)) {
		fn = f.FS.Rename
	}
	return f.mutate("link", newname, func() error { return fn(oldname, newname) })
}

func (f *failStopFS) Rename(oldname, newname string) error {
	return f.mutate("rename", newname, func() error { return f.FS.Rename(oldname, newname) })
}

func (f *failStopFS) MkdirAll(dir string, perm os.FileMode) error {
	return f.mutate("mkdir", dir, func() error { return f.FS.MkdirAll(dir, perm) })
}

// Remove, like RemoveAll, returns errors without failing the store, because a leftover file wastes
// space but loses no data.
func (f *failStopFS) Remove(name string) error {
	if f.health.hasFailed() || isIngestFile(f.PathBase(name)) || f.recoveredLogs.postpone(name) {
		return nil
	}
	return f.FS.Remove(name)
}

func (f *failStopFS) RemoveAll(name string) error {
	if f.health.hasFailed() {
		return nil
	}
	return f.FS.RemoveAll(name)
}

// GetDiskUsage replaces every error with vfs.ErrUnsupported, because Pebble would report any other
// error as a failure of its background work.
func (f *failStopFS) GetDiskUsage(path string) (vfs.DiskUsage, error) {
	u, err := f.FS.GetDiskUsage(path)
	if err != nil {
		return vfs.DiskUsage{}, vfs.ErrUnsupported
	}
	return u, nil
}

// Unwrap returns the underlying file system.
func (f *failStopFS) Unwrap() vfs.FS { return f.FS }

// failStopFile is a file or directory that failStopFS has opened for modification.
type failStopFile struct {
	vfs.File
	fs   *failStopFS
	name string
	// appendState tracks the length and checksum of an append-only file, which syncLog records
	// after each sync. It needs no lock, because only one goroutine at a time writes or syncs such
	// a file.
	appendState appendOnlyFile
	// appendOnly is set if the file is a write-ahead log or a MANIFEST.
	appendOnly bool
	// isCompactionOutput is set for an SSTable of a compaction, which is canceled if the disk fills up.
	isCompactionOutput bool
}

// mutate calls fn to modify the file, unless the store has failed. It also hides blob file errors
// from Pebble, because Pebble panics if it cannot finish a blob file. Pebble still learns of the
// failure: all further writes are blocked, so writing the SSTable that refers to the blob file
// returns an error.
func (f *failStopFile) mutate(op string, fn func() error) error {
	err := f.fs.mutate(op, f.name, fn)
	if isBlob(f.name) {
		return nil
	}
	return err
}

// Write charges SSTable and blob file bytes to the space monitor. It does not charge write-ahead
// log bytes, which spaceMonitor.admit has already counted.
func (f *failStopFile) Write(p []byte) (int, error) {
	if f.isCompactionOutput {
		if err := f.fs.space.admitCompactionOutput(uint64(len(p))); err != nil {
			return 0, err
		}
	}
	if isSSTableOrBlob(f.name) {
		f.fs.space.addWritten(len(p))
	}
	if f.appendOnly {
		// Checksum p before the write, because File.Write may modify p. If the write then fails,
		// appendState is wrong. That is harmless, because it is persisted only after a successful
		// sync.
		f.appendState = f.appendState.extend(p)
	}
	return len(p), f.mutate("write", func() error {
		_, err := f.File.Write(p)
		return err
	})
}

func (f *failStopFile) WriteAt(p []byte, off int64) (int, error) {
	return len(p), f.mutate("write", func() error {
		_, err := f.File.WriteAt(p, off)
		return err
	})
}

func (f *failStopFile) Sync() error     { return f.sync(f.File.Sync) }
func (f *failStopFile) SyncData() error { return f.sync(f.File.SyncData) }

// sync calls fn to fsync the file. For a write-ahead log or a MANIFEST, it then records the synced
// length and checksum, so that the next Open can detect lost data.
func (f *failStopFile) sync(fn func() error) error {
	err := f.mutate("sync", fn)
	if err != nil || !f.appendOnly || f.fs.health.hasFailed() {
		return err
	}
	return f.fs.syncLog.record(f.appendState, func() (vfs.File, error) {
		return openSyncLog(f.fs, f.fs.PathDir(f.name))
	})
}

func (f *failStopFile) SyncTo(length int64) (full bool, err error) {
	err = f.mutate("sync", func() (err error) {
		full, err = f.File.SyncTo(length)
		return err
	})
	return full, err
}

func (f *failStopFile) Preallocate(offset, length int64) error {
	if f.fs.health.hasFailed() {
		return nil
	}
	return f.File.Preallocate(offset, length)
}

// Close closes the file even if the store has failed, to release the descriptor.
func (f *failStopFile) Close() error {
	err := f.File.Close()
	if err == nil || errors.Is(err, fs.ErrClosed) {
		return err
	}
	return f.mutate("close", func() error { return err })
}
