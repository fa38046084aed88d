package spool

import (
	"io"

	"github.com/starling-db/starling/internal/backup/archive"
)

// LogObjectContents builds the unencrypted contents of a log object from spool files. It adds the
// files' segments to the given log header, and returns the encoded header, the size of each block,
// and a reader of the blocks. The object includes an index of each bucket's blocks.
//
// The reader opens the files on demand, and verifies what it returns. It fails if a file is damaged, or if
// the spool has removed it.
func (s *Spool) LogObjectContents(
	log archive.LogHeader, files []File,
) (header []byte, sizes []int, blocks io.ReaderAt, err error) {
	var body archive.ObjectBody
	if log.Segments, body, err = s.arrangeBlocks(files); err != nil {
		return nil, nil, nil, err
	}
	header, sizes, blocks = archive.EncodeIndexedLog(log, body)
	return header, sizes, blocks, nil
}
