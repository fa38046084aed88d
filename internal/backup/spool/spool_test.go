package spool

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func testOptions(fs vfs.FS) Options {
	return Options{
		FS: viewOfDisk(fs), Dir: "/data/spool", MaxPendingBytes: 1 << 20, Retention: time.Hour, MaxRetainedBytes: 1 << 20,
	}
}

func mustOpen(t testing.TB, fs vfs.FS) *Spool {
	t.Helper()
	s, err := Open(testOptions(fs))
	must(t, err)
	return s
}

func boundaryAt(second int) causal.HLC { return causal.NewHLC(int64(1777896000+second)*1000, 0) - 1 }

// writeSecond writes the log segment of one second, with two items.
func (s *Spool) writeSecond(n int) ([]File, error) {
	return s.Write(archive.Segment{From: boundaryAt(n - 1), End: boundaryAt(n), ProcessID: 5},
		func(add func(archive.Item) error, _ func() error) error {
			for _, i := range itemsForSecond(n) {
				if err := add(i); err != nil {
					return err
				}
			}
			return nil
		})
}

func itemsForSecond(n int) []archive.Item {
	state := []byte(strings.Repeat(fmt.Sprintf("state %d ", n), 50))
	return []archive.Item{{Bucket: 1, Key: []byte("\x10a"), State: state}, {Bucket: 1, Key: []byte("\x20b"), State: state}}
}

// verifyPendingFiles seals the pending files into a log object, as an upload does, and verifies its
// contents. It returns the end second of each file.
func (s *Spool) verifyPendingFiles(t testing.TB) (seconds []int) {
	t.Helper()
	files := s.PendingFiles()
	for _, f := range files {
		seconds = append(seconds, int(f.End.Next().Millis()/1000-1777896000))
	}
	var key archive.Key
	header, sizes, blocks, err := s.LogObjectContents(archive.LogHeader{Frontier: boundaryAt(0)}, files)
	must(t, err)
	object, size, err := key.Seal("o", bytes.NewReader(make([]byte, 16)), header,
		archive.Blocks{Sizes: sizes, Data: io.NewSectionReader(blocks, 0, math.MaxInt64)})
	must(t, err)
	b, err := io.ReadAll(object)
	must(t, err)
	if int64(len(b)) != size {
		t.Errorf("%d bytes, want %d", len(b), size)
	}
	o, err := key.Open("o", func(from, size int64) (io.ReadCloser, error) {
		return io.NopCloser(io.NewSectionReader(bytes.NewReader(b), from, size)), nil
	})
	must(t, err)
	got, err := o.LogHeader()
	must(t, err)
	indexed := false
	for i, f := range files {
		if !indexed && len(f.BlockSizes) > 0 {
			f.BlockCounts[0], indexed = f.BlockCounts[0]+2, true // the blocks of the bucket index
		}
		if got.Frontier != boundaryAt(0) || got.Segments[i] != f.Segment {
			t.Errorf("%+v, want %+v", got, files)
		}
	}
	var want []archive.Item
	for _, n := range slices.Compact(slices.Clone(seconds)) {
		want = append(want, itemsForSecond(n)...)
	}
	at := 0
	for i, err := range o.Items(0, o.NumBlocks()) {
		if must(t, err); at >= len(want) || !bytes.Equal(i.Key, want[at].Key) || !bytes.Equal(i.State, want[at].State) {
			t.Fatalf("item %d is %q", at, i.Key)
		}
		at++
	}
	if at != len(want) {
		t.Errorf("%d items, want %d", at, len(want))
	}
	return seconds
}

func TestPendingAndRetainedFiles(t *testing.T) {
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	for n := range 5 {
		_, err := s.writeSecond(n + 1)
		must(t, err)
	}
	all := s.PendingFiles()
	must(t, s.MarkArchived(all[:2], boundaryAt(2).Time()))
	for range 2 { // the second iteration uses a reopened spool
		if got := s.verifyPendingFiles(t); !slices.Equal(got, []int{3, 4, 5}) {
			t.Errorf("pending seconds = %v, want [3 4 5]", got)
		}
		if got := s.FilesSince(boundaryAt(1)); len(got) != 4 || got[0].End != boundaryAt(2) {
			t.Errorf("since the first second: %+v", got)
		}
		s = mustOpen(t, fs)
	}
	must(t, s.MarkArchived(s.PendingFiles()[:1], boundaryAt(1).Time().Add(time.Hour+time.Millisecond)))
	if got := s.FilesSince(0); len(got) != 4 || got[0].End != boundaryAt(2) {
		t.Errorf("an hour later there are %+v", got)
	}
	names, err := fs.List("/data/spool")
	if err != nil || len(names) != 4 {
		t.Errorf("%q, %v", names, err)
	}
	if _, err := s.readForUpload(all[:1]); err == nil || errors.Is(err, ErrDamaged) {
		t.Errorf("reading a deleted file returned %v", err)
	}
}

func TestFullSpool(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	s.MaxPendingBytes = 100
	var full *FullError
	n := 0
	for full == nil {
		n++
		if _, err := s.writeSecond(n); err != nil && !errors.As(err, &full) {
			t.Fatal(err)
		}
	}
	if s.PendingBytes() != full.PendingBytes {
		t.Errorf("%d bytes are pending", s.PendingBytes())
	}
	if full.PendingBytes < 100 || n < 2 || len(s.verifyPendingFiles(t)) != n-1 {
		t.Errorf("%v after %d", full, n)
	}
	must(t, s.MarkArchived(s.PendingFiles(), boundaryAt(n).Time()))
	_, err := s.writeSecond(n)
	must(t, err)
}

func TestWriteAbortsOnFillError(t *testing.T) {
	fs := vfs.NewMem()
	s := mustOpen(t, fs)
	failed := errors.New("no luck")
	fail := func(func(archive.Item) error, func() error) error { return failed }
	if _, err := s.Write(archive.Segment{}, fail); !errors.Is(err, failed) {
		t.Errorf("%v", err)
	}
	if names, err := fs.List("/data/spool"); err != nil || len(names) > 0 {
		t.Errorf("%q, %v", names, err)
	}
}

// TestRetentionIsBounded checks that archived files are deleted, oldest first, to stay within
// MaxRetainedBytes.
func TestRetentionIsBounded(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	for n := range 5 {
		_, err := s.writeSecond(n + 1)
		must(t, err)
	}
	s.MaxRetainedBytes = 2 * s.PendingBytes() / 5
	must(t, s.MarkArchived(s.PendingFiles(), boundaryAt(5).Time()))
	if got := s.FilesSince(0); len(got) != 2 || got[0].End != boundaryAt(4) {
		t.Errorf("%+v are kept", got)
	}
}

func TestFreeSpaceDeletesOnlyUploadedFiles(t *testing.T) {
	s := mustOpen(t, vfs.NewMem())
	for n := range 5 {
		_, err := s.writeSecond(n + 1)
		must(t, err)
	}
	now := boundaryAt(5).Time()
	must(t, s.MarkArchived(s.PendingFiles()[:3], now))
	must(t, s.FreeSpace(1, now))
	if got, complete := s.FilesFromNumber(1); len(got) != 4 || got[0].End != boundaryAt(2) || complete {
		t.Errorf("after freeing one byte, %+v are kept; complete: %t", got, complete)
	}
	must(t, s.FreeSpace(math.MaxInt64, now))
	if got := s.verifyPendingFiles(t); !slices.Equal(got, []int{4, 5}) || len(s.FilesSince(0)) != 2 {
		t.Errorf("%+v are kept, want only the pending seconds 4 and 5", s.FilesSince(0))
	}
}

// TestCrashRecovery injects an error at each file system operation, one per run, and then simulates
// a power loss.
func TestCrashRecovery(t *testing.T) {
	t.Run("a file each", func(t *testing.T) { testCrashRecovery(t, 0) })
	t.Run("two files each", func(t *testing.T) { testCrashRecovery(t, 1) })
}

func testCrashRecovery(t *testing.T, maxFile int64) {
	for at := int32(0); ; at++ {
		mem := vfs.NewCrashableMem()
		must(t, mem.MkdirAll("/data", 0o755))
		root, err := mem.OpenDir("/")
		must(t, errors.Join(err, root.Sync(), root.Close()))
		injector := errorfs.OnIndex(at)
		o := testOptions(errorfs.Wrap(mem, errorfs.ErrInjected.If(injector)))
		o.MaxFileBytes = maxFile
		s, err := Open(o)
		var written []int
		for n := 1; err == nil && n <= 4; n++ {
			if _, err = s.writeSecond(n); err == nil {
				written = append(written, n)
			}
			if err == nil && n == 2 {
				err = s.MarkArchived(s.PendingFiles()[:len(s.PendingFiles())/2], boundaryAt(2).Time())
			}
		}
		after := mustOpen(t, mem.CrashClone(vfs.CrashCloneCfg{}))
		got := after.verifyPendingFiles(t)
		parts := map[int]int{}
		for _, n := range got {
			if parts[n]++; parts[n] > 1 && maxFile == 0 {
				t.Errorf("operation %d: second %d is there twice", at, n)
			}
		}
		for n, count := range parts { // second 1 may be partly archived
			if maxFile > 0 && n > 1 && count != 2 {
				t.Errorf("operation %d: there are %d files of second %d", at, count, n)
			}
		}
		for _, n := range written {
			if n > 1 && !slices.Contains(got, n) {
				t.Errorf("operation %d: second %d was written, but only %v survived", at, n, got)
			}
		}
		if _, err := after.writeSecond(9); err != nil {
			t.Errorf("operation %d: %v", at, err)
		}
		if err == nil {
			if at < 20 {
				t.Errorf("only %d operations", at)
			}
			return
		}
	}
}

func TestOpenFindsDamagedFooter(t *testing.T) {
	mem := vfs.NewMem()
	s := mustOpen(t, mem)
	files, err := s.writeSecond(1)
	must(t, err)
	f, path := files[0], s.path(files[0])
	file, err := s.FS.Open(path)
	must(t, err)
	whole, err := io.ReadAll(file)
	must(t, errors.Join(err, file.Close()))
	for i := int(f.Bytes); i < len(whole); i++ {
		for _, b := range [][]byte{append(append(bytes.Clone(whole[:i]), whole[i]^1), whole[i+1:]...), whole[:i]} {
			file, err := s.FS.Create(path, vfs.WriteCategoryUnspecified)
			must(t, err)
			_, err = file.Write(b)
			must(t, errors.Join(err, file.Close()))
			s := mustOpen(t, mem)
			if damaged := s.DamagedFiles(); len(damaged) != 1 || damaged[0].HasFooter() || s.PendingBytes() != 0 {
				t.Errorf("byte %d: the damaged files are %+v", i, damaged)
			}
		}
	}
}

// A part is available for upload at once, and outlasts the failure of its segment until the next Open.
func TestWriteInParts(t *testing.T) {
	errFill := errors.New("the scan failed")
	for _, result := range []error{nil, errFill} {
		fs := vfs.NewMem()
		s := mustOpen(t, fs)
		segment := archive.Segment{From: boundaryAt(0), End: boundaryAt(1), ProcessID: 5}
		_, err := s.Write(segment, func(add func(archive.Item) error, endPart func() error) error {
			items := itemsForSecond(1)
			must(t, add(items[0]))
			must(t, endPart())
			part := s.PendingFiles()
			if len(part) != 1 || !part[0].SegmentContinues {
				t.Fatalf("after the first part, the pending files are %+v", part)
			}
			must(t, s.MarkArchived(part, segment.End.Time()))
			must(t, add(items[1]))
			return result
		})
		if !errors.Is(err, result) {
			t.Fatalf("got %v, want %v", err, result)
		}
		wantFiles, wantAfterOpen := 2, 2
		if result != nil {
			wantFiles, wantAfterOpen = 1, 0
		}
		if files := s.FilesSince(0); len(files) != wantFiles {
			t.Errorf("%v: the spool has %+v", result, files)
		}
		if files := mustOpen(t, fs).FilesSince(0); len(files) != wantAfterOpen {
			t.Errorf("%v: the reopened spool has %+v", result, files)
		}
	}
}
