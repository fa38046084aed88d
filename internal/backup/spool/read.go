package spool

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// maxEndTimeSkew bounds how far the end times of spooled segments can be out of order. If segment B
// is spooled after segment A, then B.End is at least A.End minus maxEndTimeSkew.
const maxEndTimeSkew = time.Minute

// removedFiles summarizes the deleted files, so that readers can detect gaps.
type removedFiles struct {
	maxNumber uint64     // highest file number deleted since Open
	maxEnd    causal.HLC // latest end time of any file deleted since Open
	// maxEndBeforeRestart is an upper bound on the end times of the files deleted before the node
	// restarted.
	maxEndBeforeRestart causal.HLC
}

// record notes that f has been deleted.
func (r *removedFiles) record(f File) {
	r.maxNumber, r.maxEnd = max(r.maxNumber, f.number), max(r.maxEnd, f.End)
}

// SetMaxEndBeforeRestart sets an upper bound on the end times of the spool files deleted before
// this node restarted. FilesFromNumberOrSince uses the bound to detect gaps. from is the end time
// of the last segment written before the restart. All deleted files precede the final run of
// consecutive files, so the end time of the first file in that run may lower the bound.
func (s *Spool) SetMaxEndBeforeRestart(from causal.HLC) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removed.maxEndBeforeRestart = from
	first := len(s.files)
	for next := s.nextFileNumber; first > 0 && s.files[first-1].number == next-1; next-- {
		first--
	}
	if first < len(s.files) && s.files[first].End < from {
		s.removed.maxEndBeforeRestart = min(from,
			causal.NewHLC(s.files[first].End.Millis()+maxEndTimeSkew.Milliseconds(), 0))
	}
}

// Number returns the file's sequence number. Numbers start at 1, and restart if the spool is empty
// when it is opened.
func (f File) Number() uint64 { return f.number }

// NextFileNumber returns the number of the next file to be written.
func (s *Spool) NextFileNumber() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nextFileNumber
}

// FilesFromNumber returns the files whose sequence number is at least the given number, in write
// order. complete is false if a file in that range has already been deleted.
func (s *Spool) FilesFromNumber(number uint64) (files []File, complete bool) {
	files = s.list(func(f File) bool { return f.number >= number })
	s.mu.Lock()
	defer s.mu.Unlock()
	return files, s.removed.maxNumber < number
}

// FilesFromNumberOrSince returns, in write order, the files that end after the time h. If number is
// not 0, it also includes all files from that sequence number onward. complete is false if a file
// that ends after h may have been deleted.
func (s *Spool) FilesFromNumberOrSince(number uint64, h causal.HLC) (files []File, complete bool) {
	files = s.list(func(f File) bool { return number > 0 && f.number >= number || f.End > h })
	s.mu.Lock()
	defer s.mu.Unlock()
	return files, max(s.removed.maxEnd, s.removed.maxEndBeforeRestart) <= h
}

// ReadBlock reads one compressed block of a file. If an earlier process wrote the file, damage may show only
// when the block is decoded. The caller must then call MarkDamaged.
func (s *Spool) ReadBlock(f File, block int) ([]byte, error) {
	at := int64(0)
	for _, size := range f.BlockSizes[:block] {
		at += int64(size)
	}
	compressed := make([]byte, f.BlockSizes[block])
	if err := s.readAt(f, compressed, at); err != nil {
		return nil, err
	}
	return compressed, nil
}

// readAt fills p from the blocks of f, and verifies the data if f has checksums.
func (s *Spool) readAt(f File, p []byte, offset int64) error {
	file, checksums, err := s.open(f)
	if errors.Is(err, errNotRetained) || errors.Is(err, ErrDamaged) {
		return fmt.Errorf("spool: file %d: %w", f.number, err)
	} else if err != nil {
		return s.MarkDamaged(f, err)
	}
	defer func() { _ = file.Close() }() // opened read-only
	if checksums != nil {
		err = checksums.ReadAt(file, p, offset)
	} else {
		err = readFull(file, p, offset)
	}
	if err != nil {
		return s.MarkDamaged(f, err)
	}
	return nil
}

// fileIndex returns the index of a file in s.files. The caller holds mu.
func (s *Spool) fileIndex(f File) (at int, found bool) {
	return slices.BinarySearchFunc(s.files, f.number, func(o File, number uint64) int {
		return cmp.Compare(o.number, number)
	})
}

var errNotRetained = errors.New("the file is no longer retained")

// open opens f for reading. It looks up the file's current name, which changes after the upload, and its
// current checksums, which may be nil.
func (s *Spool) open(f File) (vfs.File, *Checksums, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, found := s.fileIndex(f)
	switch {
	case !found:
		return nil, nil, errNotRetained
	case s.files[at].IsDamaged:
		return nil, nil, ErrDamaged
	}
	file, err := s.FS.Open(s.path(s.files[at]))
	return file, s.files[at].checksums, err
}
