package spool

import (
	"io"

	"github.com/starling-db/starling/internal/backup/archive"
)

// LogObjectContents returns the unencrypted contents of the log object that holds files: the
// header, which is log with the files' segments added, the block sizes, and the blocks. Each read
// of blocks opens the files that it needs, and fails if the spool has removed them.
//
// The object has a bucket index, unless a file could not be inspected.
func (s *Spool) LogObjectContents(
	log archive.LogHeader, files []File,
) (header []byte, sizes []int, blocks io.ReaderAt) {
	var body archive.ObjectBody
	if log.Segments, body = s.layout(files); body.BlockContents == nil {
		return log.Append(nil), body.Sizes, body.Blocks
	}
	return archive.EncodeIndexedLog(log, body)
}
