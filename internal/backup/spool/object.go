package spool

import (
	"io"

	"github.com/starling-db/starling/internal/backup/archive"
)

// LogObjectContents builds the unencrypted contents of a log object from spool files. It adds the
// files' segments to the given log header, and returns the encoded header, the size of each block,
// and a reader of the blocks. The reader opens the files on demand, and fails if the spool has
// removed them.
//
// The object includes an index of each bucket's blocks, unless a file could not be read to build
// it.
func (s *Spool) LogObjectContents(
	log archive.LogHeader, files []File,
) (header []byte, sizes []int, blocks io.ReaderAt) {
	var body archive.ObjectBody
	if log.Segments, body = s.arrangeBlocks(files); body.BlockContents == nil {
		return log.Append(nil), body.BlockSizes, body.Blocks
	}
	return archive.EncodeIndexedLog(log, body)
}
