package spool

import (
	"bytes"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/internal/backup/archive"
)

// withOpenHook wraps fs so that Open first calls hook and fails if hook returns an error.
func withOpenHook(fs vfs.FS, hook func() error) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpOpen {
			return nil
		}
		return hook()
	}))
}

// TestBacklogDoesNotAccumulateBucketLists checks that the spool keeps per-block bucket lists in
// memory for at most 1,000 files, so that memory stays bounded during an archive outage.
func TestBacklogDoesNotAccumulateBucketLists(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	for n := 1; n <= 1200; n++ {
		_, err := s.writeSecond(n)
		must(t, err)
	}
	described := slices.DeleteFunc(s.PendingFiles(), func(f File) bool { return f.blockContents == nil })
	if len(described) != 1000 {
		t.Errorf("%d files have their contents in memory, want 1000", len(described))
	}
	if _, sizes, _, err := s.LogObjectContents(archive.LogHeader{}, s.PendingFiles()[1000:]); err != nil || sizes[0] != 0 {
		t.Error("the rest of the backlog has no bucket index")
	}
	must(t, s.MarkArchived(s.PendingFiles(), boundaryAt(1200).Time()))
	files, err := s.writeSecond(1201)
	if must(t, err); files[0].blockContents == nil {
		t.Error("the contents of a file after the backlog were discarded")
	}
}

// TestRetryDoesNotRereadFiles checks that a reopened spool reads a file to rebuild its bucket
// lists only once, not on every retry of the upload.
func TestRetryDoesNotRereadFiles(t *testing.T) {
	fs, opened := vfs.NewMem(), 0
	_, err := mustOpen(t, fs).writeSecond(1)
	must(t, err)
	s := mustOpen(t, withOpenHook(fs, func() error { opened++; return nil }))
	files := s.PendingFiles()
	header, sizes, _, err := s.LogObjectContents(archive.LogHeader{}, files)
	must(t, err)
	opened = 0
	again, sizesAgain, _, err := s.LogObjectContents(archive.LogHeader{}, files)
	must(t, err)
	if !bytes.Equal(header, again) || !slices.Equal(sizes, sizesAgain) || opened > 0 {
		t.Errorf("the retry opened %d files, and has blocks of %v instead of %v", opened, sizesAgain, sizes)
	}
}
