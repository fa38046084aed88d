package spool

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/starling-db/starling/internal/backup/archive"
)

// A file ends with its metadata, because the block sizes are known only after the blocks are
// written. Numbers in parentheses are sizes in bytes.
//
//	file    = block* footer trailer
//	footer  = more(1) segment blockCount(varint) blockSize(varint)*
//	trailer = footerLength(4) crc(4) formatVersion(1)
const (
	formatVersion = 1
	trailerSize   = 4 + 4 + 1
	// maxFooterSize limits the allocation that a corrupt footer length can cause.
	maxFooterSize = 16 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendFooter appends the footer and trailer of f to dst. The "more" byte is 1 if the segment
// continues in the next file.
func appendFooter(dst []byte, f *File) []byte {
	start := len(dst)
	more := byte(0)
	if f.SegmentContinues {
		more = 1
	}
	dst = f.Segment.Append(append(dst, more))
	dst = archive.AppendBlockSizes(dst, f.BlockSizes)
	footer := dst[start:]
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(footer)))
	dst = binary.BigEndian.AppendUint32(dst, crc32.Checksum(footer, castagnoli))
	return append(dst, formatVersion)
}

// readFooter reads and validates a file's footer, and fills in f from it.
func (s *Spool) readFooter(f *File) (err error) {
	file, err := s.FS.Open(s.path(*f))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	size := info.Size()
	if size < trailerSize {
		return fmt.Errorf("file is truncated to %d bytes", size)
	}
	var trailer [trailerSize]byte
	if _, err := file.ReadAt(trailer[:], size-trailerSize); err != nil {
		return err
	}
	length := int64(binary.BigEndian.Uint32(trailer[:]))
	switch {
	case trailer[8] != formatVersion:
		return fmt.Errorf("unsupported format %d (expected %d)", trailer[8], formatVersion)
	case length > min(maxFooterSize, size-trailerSize):
		return fmt.Errorf("file is corrupt: invalid footer length %d", length)
	}
	footer := make([]byte, length)
	if _, err := file.ReadAt(footer, size-trailerSize-length); err != nil {
		return err
	}
	if crc32.Checksum(footer, castagnoli) != binary.BigEndian.Uint32(trailer[4:]) {
		return errors.New("file is corrupt: footer checksum mismatch")
	}
	if len(footer) == 0 || footer[0] > 1 {
		return errors.New("file is corrupt: invalid footer")
	}
	f.SegmentContinues = footer[0] == 1
	if f.Segment, f.BlockSizes, err = archive.DecodeSegment(footer[1:]); err != nil {
		return err
	}
	f.Bytes = size - trailerSize - length
	total := int64(0)
	for _, n := range f.BlockSizes {
		total += int64(n)
	}
	if total != f.Bytes {
		return fmt.Errorf("file is corrupt: blocks total %d bytes, expected %d", f.Bytes, total)
	}
	return nil
}
