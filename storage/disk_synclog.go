package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble treats the first unreadable record of a write-ahead log or MANIFEST as the end of the
// file, because a crash can tear the last write. Corruption looks the same, so Pebble silently
// drops everything after it. Pebble has a check for this: each log chunk records how much of the
// file had been synced when the chunk was written. The check has two gaps. The recorded offset
// omits blocks that were written in one piece, and the last block has no later chunk to record its
// sync.
//
// The sync log, a small file next to Pebble's own, lets the store detect such losses. After each
// sync, the store records the file's durable length and checksum. The sync log itself is rarely
// synced: it is exact after a process crash, and may be outdated after a power loss. An outdated
// entry is still valid, because the files are append-only. When Pebble opens a file during
// recovery, the store verifies it against its entry.

const (
	// syncLogFile is the name of the sync log in the database directory.
	syncLogFile = "reached"
	// syncLogFsyncIntervalBytes is the number of bytes by which Pebble's write-ahead logs and
	// MANIFEST may grow between fsyncs of the sync log.
	syncLogFsyncIntervalBytes = 4 << 20
	// syncLogMaxFiles is the number of most recently synced files that the sync log tracks. Pebble
	// uses a few logs and one MANIFEST at a time. All entries fit in one sector, which is written
	// atomically.
	syncLogMaxFiles = 16

	syncLogFormat     = 1
	syncLogHeaderSize = 5
	syncLogEntrySize  = 21
	// syncLogSize is fixed, so that each write overwrites the whole previous content.
	syncLogSize = syncLogHeaderSize + syncLogMaxFiles*syncLogEntrySize
)

// appendOnlyFile identifies a write-ahead log or MANIFEST, and holds its length and checksum.
type appendOnlyFile struct {
	kind   byte   // 'l' for a write-ahead log, 'm' for a MANIFEST
	number uint64 // Pebble's file number, such as 12 for 000012.log
	size   uint64 // length in bytes
	crc    uint32 // CRC-32C of the first size bytes
}

// parseAppendOnlyName parses the base name of a write-ahead log or MANIFEST. ok is false for any
// other file.
func parseAppendOnlyName(base string) (logFile appendOnlyFile, ok bool) {
	number, isLog := strings.CutSuffix(base, ".log")
	logFile.kind = 'l'
	if !isLog {
		if number, ok = strings.CutPrefix(base, "MANIFEST-"); !ok {
			return logFile, false
		}
		logFile.kind = 'm'
	}
	var err error
	logFile.number, err = strconv.ParseUint(number, 10, 64)
	return logFile, err == nil
}

func (logFile appendOnlyFile) sameFile(other appendOnlyFile) bool {
	return logFile.kind == other.kind && logFile.number == other.number
}

// extend returns logFile with its size and checksum updated for the appended bytes b.
func (logFile appendOnlyFile) extend(b []byte) appendOnlyFile {
	logFile.size += uint64(len(b))
	logFile.crc = crc32.Update(logFile.crc, castagnoli, b)
	return logFile
}

// syncLog records the synced length and checksum of the append-only files.
type syncLog struct {
	mu            sync.Mutex
	files         []appendOnlyFile // most recently synced last
	file          vfs.File         // the sync log itself; nil until the first call to record
	unsyncedBytes uint64           // growth of the files since the sync log's last fsync
	buf           []byte           // reused to encode the sync log
}

// readSyncLog loads the sync log from a database directory. It treats an undecodable sync log as
// empty, because the file may be torn.
func readSyncLog(fsys vfs.FS, dir string, logger *slog.Logger) (*syncLog, error) {
	r := &syncLog{}
	path := fsys.PathJoin(dir, syncLogFile)
	b, err := readFile(fsys, path, syncLogSize)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err != nil {
		return nil, err
	}
	if r.files, err = decodeSyncLog(b); err != nil {
		logger.Warn(
			"failed to load the recorded write-ahead log positions; corruption at the end of a log file will not be detected",
			"path", path, "cause", err)
	}
	return r, r.checkNewestWALExists(fsys, dir)
}

// openSyncLog opens the sync log for writing, and creates it if necessary.
func openSyncLog(fsys vfs.FS, dir string) (vfs.File, error) {
	f, err := fsys.OpenReadWrite(fsys.PathJoin(dir, syncLogFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	if err := syncDir(fsys, dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

func appendSyncLog(b []byte, files []appendOnlyFile) []byte {
	b = append(b, syncLogFormat, 0, 0, 0, 0)
	for _, logFile := range files {
		b = append(b, logFile.kind)
		b = binary.BigEndian.AppendUint64(b, logFile.number)
		b = binary.BigEndian.AppendUint64(b, logFile.size)
		b = binary.BigEndian.AppendUint32(b, logFile.crc)
	}
	b = append(b, make([]byte, syncLogSize-len(b))...)
	binary.BigEndian.PutUint32(b[1:], crc32.Checksum(b[syncLogHeaderSize:], castagnoli))
	return b
}

func decodeSyncLog(b []byte) ([]appendOnlyFile, error) {
	if len(b) == 0 {
		return nil, nil // created but not yet written
	}
	switch {
	case b[0] != syncLogFormat:
		return nil, fmt.Errorf("unknown format %d", b[0])
	case len(b) != syncLogSize:
		return nil, fmt.Errorf("got %d bytes, expected %d", len(b), syncLogSize)
	case binary.BigEndian.Uint32(b[1:]) != crc32.Checksum(b[syncLogHeaderSize:], castagnoli):
		return nil, errors.New("checksum mismatch")
	}
	var files []appendOnlyFile
	for e := b[syncLogHeaderSize:]; len(e) > 0 && e[0] != 0; e = e[syncLogEntrySize:] {
		files = append(files, appendOnlyFile{
			kind: e[0], number: binary.BigEndian.Uint64(e[1:]), size: binary.BigEndian.Uint64(e[9:]),
			crc: binary.BigEndian.Uint32(e[17:]),
		})
	}
	return files, nil
}

// checkNewestWALExists returns a *CorruptFileError if the newest write-ahead log is missing. Pebble
// deletes a log only after creating a newer one.
func (r *syncLog) checkNewestWALExists(fsys vfs.FS, dir string) error {
	var newest appendOnlyFile
	for _, logFile := range r.files {
		if logFile.kind == 'l' && logFile.number > newest.number {
			newest = logFile
		}
	}
	if newest.number == 0 {
		return nil
	}
	names, err := fsys.List(dir)
	if err != nil {
		return fmt.Errorf("storage: failed to list %s: %w", dir, err)
	}
	for _, name := range names {
		if logFile, ok := parseAppendOnlyName(name); ok && logFile.kind == 'l' && logFile.number >= newest.number {
			return nil
		}
	}
	return &CorruptFileError{
		Path: fsys.PathJoin(dir, fmt.Sprintf("%06d.log", newest.number)), Detail: "the write-ahead log is missing",
	}
}

// verifyFile verifies the content of f against its sync log entry, if it has one.
func (r *syncLog) verifyFile(path string, logFile appendOnlyFile, f io.ReaderAt) error {
	r.mu.Lock()
	i := slices.IndexFunc(r.files, logFile.sameFile)
	if i >= 0 {
		logFile = r.files[i]
	}
	r.mu.Unlock()
	if i < 0 {
		return nil
	}
	sum := crc32.New(castagnoli)
	n, err := io.CopyBuffer(sum, io.NewSectionReader(f, 0, int64(logFile.size)), make([]byte, 256<<10))
	switch {
	case err != nil:
		return fmt.Errorf("storage: failed to read %s: %w", path, err)
	case uint64(n) < logFile.size:
		return &CorruptFileError{
			Path:   path,
			Detail: fmt.Sprintf("the file is truncated: %d bytes were synced, but only %d remain", logFile.size, n),
		}
	case sum.Sum32() != logFile.crc:
		return &CorruptFileError{
			Path:   path,
			Detail: fmt.Sprintf("the first %d bytes of the file have changed since they were synced", logFile.size),
		}
	}
	return nil
}

// record updates the entry of a file that was just synced. On first use, it calls open to open the
// sync log.
func (r *syncLog) record(logFile appendOnlyFile, open func() (vfs.File, error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	before := uint64(0)
	if i := slices.IndexFunc(r.files, logFile.sameFile); i >= 0 {
		before = r.files[i].size
		r.files = slices.Delete(r.files, i, i+1)
	} else if len(r.files) == syncLogMaxFiles {
		r.files = slices.Delete(r.files, 0, 1)
	}
	r.files = append(r.files, logFile)
	r.unsyncedBytes += logFile.size - before
	if r.file == nil {
		f, err := open()
		if err != nil {
			return err
		}
		r.file, r.unsyncedBytes = f, syncLogFsyncIntervalBytes
	}
	r.buf = appendSyncLog(r.buf[:0], r.files)
	if _, err := r.file.WriteAt(r.buf, 0); err != nil || r.unsyncedBytes < syncLogFsyncIntervalBytes {
		return err
	}
	r.unsyncedBytes = 0
	return r.file.SyncData()
}

// close syncs and closes the sync log.
func (r *syncLog) close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.file == nil {
		return nil
	}
	return errors.Join(r.file.SyncData(), r.file.Close())
}
