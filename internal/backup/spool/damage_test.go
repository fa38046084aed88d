package spool

import (
	"bytes"
	"errors"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/backup/archive"
)

// readForUpload returns the blocks that an upload of the files would read.
func (s *Spool) readForUpload(files []File) ([]byte, error) {
	_, _, blocks, err := s.LogObjectContents(archive.LogHeader{}, files)
	if err != nil {
		return nil, err
	}
	return io.ReadAll(io.NewSectionReader(blocks, 0, math.MaxInt64))
}

// flipContentBit damages a byte of a spool file, at an offset that excludes any header of the disk's encryption.
func (s *Spool) flipContentBit(t *testing.T, disk vfs.FS, f File, offset int64) {
	t.Helper()
	stored, err := disk.Stat(s.path(f))
	must(t, err)
	content, err := s.FS.Stat(s.path(f))
	must(t, err)
	flipBit(t, disk, s.path(f), stored.Size()-content.Size()+offset)
}

func TestUploadNeverReadsDamagedData(t *testing.T) {
	for _, when := range []string{"in the same process", "before a restart", "after a failed upload of the next process"} {
		for offset, size := int64(0), int64(1); offset < size; offset++ {
			disk := vfs.NewMem()
			s := mustOpen(t, disk)
			files, err := s.writeSecond(1)
			must(t, err)
			size = files[0].Bytes
			if when != "in the same process" {
				s = mustOpen(t, disk)
			}
			if when == "after a failed upload of the next process" {
				_, err := s.readForUpload(s.PendingFiles())
				must(t, err)
			}
			s.flipContentBit(t, disk, files[0], offset)
			_, err = s.readForUpload(s.PendingFiles())
			if err == nil && when == "before a restart" {
				s.verifyPendingFiles(t) // a few bits of a compressed block do not affect its items
			} else if !errors.Is(err, ErrDamaged) || !s.AnyDamaged(files) || s.PendingBytes() != 0 {
				t.Errorf("byte %d, damaged %s: the read returned %v, and %d bytes are pending", offset, when, err, s.PendingBytes())
			}
		}
	}
}

// A crash must not lose the knowledge that a file awaits its replacement.
func TestDamagedFileStaysUntilQuarantined(t *testing.T) {
	disk := vfs.NewMem()
	s := mustOpen(t, disk)
	for n := 1; n <= 3; n++ {
		_, err := s.writeSecond(n)
		must(t, err)
	}
	second := s.PendingFiles()[1]
	s.flipContentBit(t, disk, second, second.Bytes-1)
	for range 2 {
		s = mustOpen(t, disk)
		s.Verify(s.PendingFiles())
		if got := fileNumbers(s.DamagedFiles()); !slices.Equal(got, []uint64{2}) {
			t.Fatalf("the damaged files are %v, want [2]", got)
		}
	}
	must(t, s.Quarantine(s.DamagedFiles()))
	for _, s := range []*Spool{s, mustOpen(t, disk)} {
		if got := s.verifyPendingFiles(t); !slices.Equal(got, []int{1, 3}) {
			t.Errorf("the pending seconds are %v, want [1 3]", got)
		}
	}
}

func TestOnlyLastingErrorsCountAsDamage(t *testing.T) {
	for failure, isDamage := range map[error]bool{syscall.EMFILE: false, syscall.EIO: true, syscall.ENOENT: true} {
		s := mustOpen(t, withOpenHook(vfs.NewMem(), func() error { return failure }))
		files, err := s.writeSecond(1)
		must(t, err)
		if _, err := s.readForUpload(files); !errors.Is(err, failure) || s.AnyDamaged(files) != isDamage {
			t.Errorf("%v: the read returned %v, and the damaged files are %+v", failure, err, s.DamagedFiles())
		}
	}
}

// A change feed must learn that an uploaded file is missing from the middle or the end of the spool, also after the
// restart that quarantined it.
func TestReadersDetectQuarantinedFile(t *testing.T) {
	for _, damaged := range []int{150, 200} {
		disk := vfs.NewMem()
		s := mustOpen(t, disk)
		for n := 1; n <= 200; n++ {
			_, err := s.writeSecond(n)
			must(t, err)
		}
		must(t, s.MarkArchived(s.PendingFiles(), boundaryAt(200).Time()))
		f := s.FilesSince(boundaryAt(damaged - 1))[0]
		s.flipContentBit(t, disk, f, f.Bytes+1) // the footer
		for restart := range 2 {
			s = mustOpen(t, disk)
			s.SetMaxEndBeforeRestart(boundaryAt(200))
			if _, complete := s.FilesFromNumberOrSince(0, boundaryAt(140)); complete {
				t.Errorf("restart %d: the spool seems complete without second %d", restart+1, damaged)
			}
		}
	}
}

func TestChecksumsCoverEveryRead(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	data := make([]byte, 3*checksumPageBytes+100)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // it never fails
	var c Checksums
	for part := range slices.Chunk(data, checksumPageBytes*2/3) {
		_, _ = c.Write(part) // it never fails
	}
	for range 500 {
		offset := random.IntN(len(data))
		got := make([]byte, 1+random.IntN(len(data)-offset))
		if err := c.ReadAt(bytes.NewReader(data), got, int64(offset)); err != nil || !bytes.Equal(got, data[offset:][:len(got)]) {
			t.Fatalf("the %d bytes at %d differ: %v", len(got), offset, err)
		}
		at := offset + random.IntN(len(got))
		flipped := bytes.Clone(data)
		flipped[at] ^= 1
		for _, damaged := range [][]byte{flipped, data[:at]} {
			if c.ReadAt(bytes.NewReader(damaged), got, int64(offset)) == nil {
				t.Fatalf("the read of %d bytes at %d missed the damage at %d", len(got), offset, at)
			}
		}
	}
}
