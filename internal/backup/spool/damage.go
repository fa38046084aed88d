package spool

import (
	"errors"
	"fmt"
	"slices"
	"syscall"
)

// A file that fails a read is marked as damaged, in memory only. If it awaits upload, it keeps its name until
// the caller has spooled its changes again and calls Quarantine. After a crash in between, the next process
// therefore finds the damage again. If it has been uploaded, it expires like any other file.

// ErrDamaged is wrapped by the error of a read from a damaged file.
var ErrDamaged = errors.New("the file is corrupt")

// MarkDamaged records that reading or decoding f has failed with cause, and returns the error to report. A lack
// of memory or file descriptors says nothing about the file. Any other error may last forever, so it counts as
// damage: a needless replacement is better than a queue that never moves again.
func (s *Spool) MarkDamaged(f File, cause error) error {
	if isResourceShortage(cause) {
		return fmt.Errorf("spool: failed to read file %d: %w", f.number, cause)
	}
	s.mu.Lock()
	at, found := s.fileIndex(f)
	isNew := found && !s.files[at].IsDamaged
	if isNew {
		s.addUsage(s.files[at], -1)
		s.files[at].IsDamaged = true
		s.addUsage(s.files[at], 1)
		f = s.files[at]
	}
	s.mu.Unlock()
	if isNew {
		s.logDamage(f, cause)
	}
	return fmt.Errorf("spool: file %d: %w: %w", f.number, ErrDamaged, cause)
}

func isResourceShortage(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) || errors.Is(err, syscall.ENOMEM)
}

func (s *Spool) logDamage(f File, cause error) {
	source := "the database"
	if f.archived {
		source = "the archive"
	}
	s.Log.Error("a spool file is corrupt; its changes will be read from "+source+" instead",
		"file", s.path(f), "error", cause)
}

// Verify reads the given files, and marks the damaged ones.
func (s *Spool) Verify(files []File) {
	for _, f := range files {
		_, _ = s.inspect(f) // a later read reports the error again
	}
}

// AnyDamaged reports whether one of the given pending files has since been marked as damaged or quarantined.
func (s *Spool) AnyDamaged(files []File) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(files, func(f File) bool {
		at, found := s.fileIndex(f)
		return !found || s.files[at].IsDamaged
	})
}

// DamagedFiles returns the damaged files that have not been uploaded, oldest first.
func (s *Spool) DamagedFiles() []File {
	return s.list(func(f File) bool { return f.IsDamaged && !f.archived })
}

// Quarantine removes damaged files from the spool, and leaves them on the disk under other names.
func (s *Spool) Quarantine(files []File) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range files {
		at, found := s.fileIndex(f)
		if !found {
			continue
		}
		path := s.path(s.files[at])
		s.addUsage(s.files[at], -1)
		s.files = slices.Delete(s.files, at, at+1)
		// The rename is not synced. A crash may cause a second replacement, which is harmless.
		err = errors.Join(err, ignoreMissing(s.FS.Rename(path, path+quarantineSuffix)))
	}
	return err
}

// HasFooter reports whether the file's Segment is known. If not, it spans all times.
func (f File) HasFooter() bool { return f.Segment != unknownSegment }

// Buckets returns the IDs of the buckets that have items in the file, some more than once. isKnown is false
// if they could be found only by reading the file.
func (f File) Buckets() (ids []uint64, isKnown bool) {
	for _, c := range f.blockContents {
		ids = append(ids, c.Buckets...)
	}
	return ids, f.HasFooter() && len(f.blockContents) == len(f.BlockSizes)
}

// IsArchived reports whether the file has been uploaded.
func (f File) IsArchived() bool { return f.archived }
