package spool

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// checksumPageBytes is how many bytes one checksum covers. A full spool of 8 GiB needs 2 MiB of checksums.
const checksumPageBytes = 16 << 10

// Checksums holds, in memory, the CRC-32C of each page of the data that was written to a local file.
//
// An upload encrypts and authenticates whatever it reads, so the archive cannot tell later that the disk
// returned something else. Checking the very bytes that the upload reads leaves no time for new damage, and
// costs much less than decompressing them.
//
// The zero value describes an empty file. After the last Write, ReadAt may be called concurrently.
type Checksums struct {
	pages []uint32
	size  int64
}

// Write appends p to the data that c describes. It never fails.
func (c *Checksums) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		used := int(c.size % checksumPageBytes)
		if used == 0 {
			c.pages = append(c.pages, 0)
		}
		n, last := min(len(rest), checksumPageBytes-used), &c.pages[len(c.pages)-1]
		*last = crc32.Update(*last, castagnoli, rest[:n])
		c.size += int64(n)
		rest = rest[n:]
	}
	return len(p), nil
}

// ReadAt fills p from the given offset of file. It fails, and leaves p unchanged, unless the file still has
// the data that was written there.
func (c *Checksums) ReadAt(file io.ReaderAt, p []byte, offset int64) error {
	end := offset + int64(len(p))
	if end > c.size {
		return fmt.Errorf("cannot read up to byte %d of %d", end, c.size)
	}
	firstPage, endPage := offset/checksumPageBytes, (end+checksumPageBytes-1)/checksumPageBytes
	start := firstPage * checksumPageBytes
	data := make([]byte, min(endPage*checksumPageBytes, c.size)-start)
	if err := readFull(file, data, start); err != nil {
		return err
	}
	for i, want := range c.pages[firstPage:endPage] {
		page := data[i*checksumPageBytes : min((i+1)*checksumPageBytes, len(data))]
		if crc32.Checksum(page, castagnoli) != want {
			return fmt.Errorf("checksum mismatch in the %d bytes at offset %d", len(page), start+int64(i)*checksumPageBytes)
		}
	}
	copy(p, data[offset-start:])
	return nil
}

// readFull fills p from the given offset of file. It reports a truncated file as io.ErrUnexpectedEOF.
func readFull(file io.ReaderAt, p []byte, offset int64) error {
	_, err := io.ReadFull(io.NewSectionReader(file, offset, int64(len(p))), p)
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}
