package spool

import (
	"errors"
	"io"
	"slices"
	"sort"

	"github.com/starling-db/starling/internal/backup/archive"
)

// maxFilesWithCachedContents is how many pending files keep File.blockContents, the list of buckets
// in each block, in memory. For the later files of a backlog, the list is read from disk at upload
// time, so that an archive outage does not exhaust memory.
const maxFilesWithCachedContents = 1000

// arrangeBlocks decides the order in which the blocks of the given files appear in a log object. It
// returns the segment entries for the object's header, and the object's body. Blocks are normally
// grouped by bucket. If a block cannot be read to find its buckets, all blocks stay in time order
// and body.BlockContents is nil.
func (s *Spool) arrangeBlocks(files []File) (entries []archive.Segment, body archive.ObjectBody) {
	segments, starts, known := make([]archive.SegmentBlocks, len(files)), make([][]int64, len(files)), true
	for i, f := range files {
		contents, err := s.blockContents(f)
		segments[i] = archive.SegmentBlocks{Segment: f.Segment, Sizes: f.BlockSizes, Contents: contents}
		known = known && err == nil
		starts[i] = make([]int64, len(f.BlockSizes)+1)
		for block, size := range f.BlockSizes {
			starts[i][block+1] = starts[i][block] + int64(size)
		}
	}
	// If the buckets in some block are unknown, give all blocks the same empty bucket list.
	// ArrangeInStripes then keeps the blocks in time order instead of grouping them by bucket.
	if !known {
		for i, f := range files {
			segments[i].Contents = make([]archive.BlockContent, len(f.BlockSizes))
		}
	}
	blocks, end := &extentReader{spool: s}, int64(0)
	for _, p := range archive.ArrangeInStripes(segments) {
		segment := &segments[p.SegmentIndex]
		entry := segment.Segment
		entry.BlockCounts = [archive.NumSections]int{len(p.Blocks)}
		entries = append(entries, entry)
		for _, block := range p.Blocks {
			size := segment.Sizes[block]
			body.BlockSizes, body.BlockContents = append(body.BlockSizes, size),
				append(body.BlockContents, segment.Contents[block])
			blocks.extents = append(blocks.extents, extent{
				&files[p.SegmentIndex], starts[p.SegmentIndex][block], end, end + int64(size),
			})
			end += int64(size)
		}
	}
	if body.Blocks = blocks; !known {
		body.BlockContents = nil
	}
	return entries, body
}

// blockContents returns the buckets in each block of a file. If it has to read the file, it caches
// the result, because a failed upload is retried every few seconds.
func (s *Spool) blockContents(f File) ([]archive.BlockContent, error) {
	s.mu.Lock()
	if at, found := s.fileIndex(f); found {
		f.blockContents = s.files[at].blockContents
	}
	s.mu.Unlock()
	if len(f.blockContents) == len(f.BlockSizes) {
		return f.blockContents, nil
	}
	contents, err := s.readBlockContents(f)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if at, found := s.fileIndex(f); found {
		s.files[at].blockContents = contents
	}
	return contents, nil
}

// readBlockContents reads a file to find the buckets in each block. The file format does not record
// them.
func (s *Spool) readBlockContents(f File) ([]archive.BlockContent, error) {
	var u archive.BlockDecoder
	defer u.Close()
	contents := make([]archive.BlockContent, len(f.BlockSizes))
	for block := range contents {
		compressed, err := s.ReadBlock(f, block)
		if err != nil {
			return nil, err
		}
		c := &contents[block]
		for item, err := range u.Items(compressed) {
			if err != nil {
				return nil, err
			}
			if at, found := slices.BinarySearch(c.Buckets, item.Bucket); !found {
				c.Buckets = slices.Insert(c.Buckets, at, item.Bucket)
			}
		}
	}
	return contents, nil
}

// extentReader is the concatenation of blocks from spool files.
type extentReader struct {
	spool   *Spool
	extents []extent // one per block, in concatenation order
}

// extent locates one block, both in its spool file and in the concatenation.
type extent struct {
	file       *File
	fileOffset int64 // byte offset of the block in file
	start, end int64 // byte range of the block in the extentReader
}

// ReadAt implements io.ReaderAt.
func (e *extentReader) ReadAt(p []byte, offset int64) (n int, err error) {
	first := sort.Search(len(e.extents), func(i int) bool { return e.extents[i].end > offset })
	for _, x := range e.extents[first:] {
		if n == len(p) {
			break
		}
		at := offset + int64(n)
		size := int(min(int64(len(p)-n), x.end-at))
		file, err := e.spool.open(*x.file)
		if err != nil {
			return n, err
		}
		// A footer follows the last block, so EOF here means that the file is truncated.
		if _, err = file.ReadAt(p[n:n+size], x.fileOffset+at-x.start); errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		if err = errors.Join(err, file.Close()); err != nil {
			return n, err
		}
		n += size
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
