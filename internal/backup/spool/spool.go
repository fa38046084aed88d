// Package spool implements a node's on-disk queue of log segments that await upload to the archive.
//
// Each segment is stored atomically and durably in one or more numbered files. A file is pending
// until MarkArchived is called for it. It is then retained for a limited time, so that change feeds
// can read it and it can be merged into a Pack. The total sizes of pending and retained files are
// bounded separately.
//
// A read that feeds an upload returns only verified data. See damage.go for what becomes of a file that fails.
package spool

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// Options configure the location and limits of a Spool.
type Options struct {
	FS  vfs.FS
	Dir string
	// MaxPendingBytes limits the total size of the files that await upload.
	MaxPendingBytes int64
	// Retention is how long uploaded files are kept, and MaxRetainedBytes limits their total size.
	Retention        time.Duration
	MaxRetainedBytes int64
	// MaxFileBytes is the approximate uncompressed size at which a segment is split into another
	// file. The default is 256 MiB.
	MaxFileBytes int64
	// Log receives an error for each damaged file. It may be nil.
	Log *slog.Logger
}

// File describes a spool file, which holds a log segment or a part of one.
type File struct {
	archive.Segment
	// BlockSizes holds the size of each block in bytes.
	BlockSizes []int
	Bytes      int64 // total size of the blocks
	// SegmentContinues is set if the segment continues in the next file.
	SegmentContinues bool
	// IsDamaged is set once a read of the file has failed.
	IsDamaged bool

	number        uint64                 // sequence number, also used as the file name
	archived      bool                   // the file has been uploaded
	blockContents []archive.BlockContent // buckets in each block; nil if not cached
	// checksums covers the blocks. It is nil for a file of an earlier process that inspect has not read yet.
	checksums *Checksums
}

// unknownSegment is the Segment of a file whose footer is damaged.
var unknownSegment = archive.Segment{End: causal.MaxHLC}

// Spool is a directory of log segments. All methods are safe for concurrent use.
type Spool struct {
	Options
	writeMu     sync.Mutex          // held by Write
	blockWriter archive.BlockWriter // compresses items into blocks; guarded by writeMu
	// bufferedBytes is the size of the items in blockWriter.
	bufferedBytes atomic.Int64

	mu             sync.Mutex
	files          []File // in write order
	nextFileNumber uint64
	pendingBytes   int64        // size of the intact files that await upload
	retainedBytes  int64        // size of the uploaded files
	removed        removedFiles // summary of the deleted files
}

// FullError reports that the pending bytes have reached Options.MaxPendingBytes.
type FullError struct{ PendingBytes, MaxBytes int64 }

// Error implements error.
func (e *FullError) Error() string {
	return fmt.Sprintf("the spool is full: %d bytes are waiting to be archived (maximum %d)",
		e.PendingBytes, e.MaxBytes)
}

// File name suffixes, which encode the state of a file.
const (
	tempSuffix     = ".new"   // still being written
	pendingSuffix  = ".slice" // awaiting upload
	archivedSuffix = ".done"  // uploaded
	// quarantineSuffix is appended to the name of a damaged file that is no longer part of the spool.
	quarantineSuffix = ".damaged"
)

const defaultMaxFileBytes = 256 << 20

// Open opens or creates a spool. It reads only the footers of the files.
func Open(o Options) (*Spool, error) {
	o.MaxFileBytes = cmp.Or(o.MaxFileBytes, defaultMaxFileBytes)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	s := &Spool{Options: o, nextFileNumber: 1}
	if err := errors.Join(o.FS.MkdirAll(o.Dir, 0o755), s.syncDir(o.FS.PathDir(o.Dir))); err != nil {
		return nil, fmt.Errorf("spool: %w", err)
	}
	names, err := o.FS.List(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("spool: %w", err)
	}
	for _, name := range names {
		if err := s.loadFile(name); err != nil {
			return nil, fmt.Errorf("spool: %s: %w", o.FS.PathJoin(o.Dir, name), err)
		}
	}
	slices.SortFunc(s.files, func(a, b File) int { return cmp.Compare(a.number, b.number) })
	// Delete a segment that a crash left incomplete. It will be written again.
	for n := len(s.files); n > 0 && s.files[n-1].SegmentContinues; n = len(s.files) {
		if err := o.FS.Remove(s.path(s.files[n-1])); err != nil {
			return nil, fmt.Errorf("spool: %w", err)
		}
		s.files = s.files[:n-1]
	}
	for _, f := range s.files {
		s.addUsage(f, 1)
	}
	return s, nil
}

// loadFile loads a file that an earlier process left, or deletes it if it is temporary.
func (s *Spool) loadFile(name string) error {
	path := s.FS.PathJoin(s.Dir, name)
	digits, suffix, _ := strings.Cut(name, ".")
	number, err := strconv.ParseUint(digits, 10, 64)
	switch {
	case strings.HasSuffix(name, tempSuffix):
		return s.FS.Remove(path)
	case err != nil:
		return nil // not a spool file
	}
	// A quarantined file keeps its number, so that SetMaxEndBeforeRestart notices the gap.
	s.nextFileNumber = max(s.nextFileNumber, number+1)
	if "."+suffix != pendingSuffix && "."+suffix != archivedSuffix {
		return nil
	}
	f := File{number: number, archived: "."+suffix == archivedSuffix}
	if err := s.readFooter(&f); isResourceShortage(err) {
		return err
	} else if err != nil {
		s.logDamage(f, err)
		if f.archived {
			return s.FS.Rename(path, path+quarantineSuffix)
		}
		f = File{Segment: unknownSegment, IsDamaged: true, number: number}
	}
	s.files = append(s.files, f)
	return nil
}

// addUsage adds (sign 1) or subtracts (sign -1) the size of f in the spool's byte totals.
func (s *Spool) addUsage(f File, sign int64) {
	if f.archived {
		s.retainedBytes += sign * f.Bytes
	} else if !f.IsDamaged {
		s.pendingBytes += sign * f.Bytes
	}
}

// PendingBytes returns the total size of the intact files that await upload.
func (s *Spool) PendingBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pendingBytes
}

// BufferedBytes returns the uncompressed size of the items that a running Write has yet to put on the disk.
func (s *Spool) BufferedBytes() int64 { return s.bufferedBytes.Load() }

func (s *Spool) path(f File) string {
	suffix := pendingSuffix
	if f.archived {
		suffix = archivedSuffix
	}
	return s.FS.PathJoin(s.Dir, fmt.Sprintf("%010d%s", f.number, suffix))
}

// Write stores a log segment and returns its files. The fill callback supplies the segment's items
// by calling add for each one. The segment is written atomically, and is durable when Write
// returns. A *FullError reports a full spool.
//
// fill may call endPart to make the items so far available for upload, and must wait for that upload
// before it adds more. Only each part is then atomic: if the write fails, the earlier parts remain, with
// SegmentContinues set. Write returns the files of the last part.
func (s *Spool) Write(
	segment archive.Segment, fill func(add func(archive.Item) error, endPart func() error) error,
) ([]File, error) {
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.mu.Lock()
	w := &writer{spool: s, segment: segment, nextFileNumber: s.nextFileNumber,
		remainingBytes: s.MaxPendingBytes - s.pendingBytes}
	s.mu.Unlock()
	if w.remainingBytes <= 0 {
		return nil, &FullError{s.MaxPendingBytes - w.remainingBytes, s.MaxPendingBytes}
	}
	err := fill(w.add, w.endPart)
	if err == nil {
		err = w.finishFile(false)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("spool: %w", err), w.abort())
	}
	s.publish(w)
	return w.files, nil
}

// publish adds the completed files of w to the spool.
func (s *Spool) publish(w *writer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.files); n >= maxFilesWithCachedContents && !s.files[n-maxFilesWithCachedContents].archived {
		for i := range w.files {
			w.files[i].blockContents = nil
		}
	}
	s.files, s.nextFileNumber = append(s.files, w.files...), w.nextFileNumber
	for _, f := range w.files {
		s.addUsage(f, 1)
	}
}

func ignoreMissing(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}

func (s *Spool) syncDir(path string) error {
	dir, err := s.FS.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// PendingFiles returns the files that have not been uploaded, oldest first. It includes the damaged ones.
func (s *Spool) PendingFiles() []File {
	return s.list(func(f File) bool { return !f.archived })
}

// FilesSince returns the files that end after h, oldest first.
func (s *Spool) FilesSince(h causal.HLC) []File {
	return s.list(func(f File) bool { return f.End > h })
}

func (s *Spool) list(match func(File) bool) (out []File) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		if match(f) {
			out = append(out, f)
		}
	}
	return out
}

// MarkArchived records that files have been uploaded. It then deletes the uploaded files that
// exceed the retention time or size limit.
func (s *Spool) MarkArchived(files []File, now time.Time) error {
	uploaded := make(map[uint64]bool, len(files))
	for _, f := range files {
		uploaded[f.number] = true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	for i := range s.files {
		if f := &s.files[i]; !f.archived && uploaded[f.number] {
			// The rename is not synced. A crash may cause a second upload, which is harmless.
			oldPath := s.path(*f)
			s.addUsage(*f, -1)
			f.archived = true
			s.addUsage(*f, 1)
			errs = append(errs, s.FS.Rename(oldPath, s.path(*f)))
		}
	}
	return errors.Join(append(errs, s.trim(now, s.MaxRetainedBytes))...)
}

// FreeSpace deletes the oldest uploaded files, until it has freed the given number of bytes or none is left.
func (s *Spool) FreeSpace(bytes int64, now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trim(now, s.retainedBytes-bytes)
}

// trim deletes the uploaded files that exceed the retention time or maxBytes. The caller must hold s.mu.
func (s *Spool) trim(now time.Time, maxBytes int64) error {
	var errs []error
	remaining := s.files[:0]
	for _, f := range s.files {
		if f.archived && (now.Sub(f.End.Time()) > s.Retention || s.retainedBytes > maxBytes) {
			s.addUsage(f, -1)
			errs = append(errs, s.FS.Remove(s.path(f)))
			s.removed.record(f)
			continue
		}
		remaining = append(remaining, f)
	}
	s.files = remaining
	return errors.Join(errs...)
}
