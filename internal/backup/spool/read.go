package spool

import (
	"cmp"
	"errors"
	"fmt"
	"io"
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
// of the last segment written before the restart. If the spool still has files, the oldest file's
// end time may lower the bound.
func (s *Spool) SetMaxEndBeforeRestart(from causal.HLC) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.removed.maxEndBeforeRestart = from; len(s.files) > 0 && s.numQuarantined == 0 {
		s.removed.maxEndBeforeRestart = min(from,
			causal.NewHLC(s.files[0].End.Millis()+maxEndTimeSkew.Milliseconds(), 0))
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

// ReadBlock reads one compressed block of a file.
func (s *Spool) ReadBlock(f File, block int) ([]byte, error) {
	file, err := s.open(f)
	if err != nil {
		return nil, err
	}
	at := int64(0)
	for _, size := range f.BlockSizes[:block] {
		at += int64(size)
	}
	compressed := make([]byte, f.BlockSizes[block])
	_, err = io.ReadFull(io.NewSectionReader(file, at, int64(len(compressed))), compressed)
	if err = errors.Join(err, file.Close()); err != nil {
		return nil, fmt.Errorf("spool: failed to read log segment %d, block %d: %w", f.number, block, err)
	}
	return compressed, nil
}

// fileIndex returns the index of a file in s.files. The caller holds mu.
func (s *Spool) fileIndex(f File) (at int, found bool) {
	return slices.BinarySearchFunc(s.files, f.number, func(o File, number uint64) int {
		return cmp.Compare(o.number, number)
	})
}

// open opens f for reading. It looks up the file's current name, which changes after the upload.
func (s *Spool) open(f File) (vfs.File, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, found := s.fileIndex(f)
	if !found {
		return nil, fmt.Errorf("spool: log segment %d is no longer retained", f.number)
	}
	file, err := s.FS.Open(s.path(s.files[at]))
	if err != nil {
		return nil, fmt.Errorf("spool: %w", err)
	}
	return file, nil
}
