package spool

import (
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
// returns the segment entries for the object's header, and the object's body. Blocks are grouped by
// bucket.
func (s *Spool) arrangeBlocks(files []File) (entries []archive.Segment, body archive.ObjectBody, err error) {
	segments, starts := make([]archive.SegmentBlocks, len(files)), make([][]int64, len(files))
	for i, f := range files {
		contents, err := s.blockContents(f)
		if err != nil {
			return nil, body, err
		}
		segments[i] = archive.SegmentBlocks{Segment: f.Segment, Sizes: f.BlockSizes, Contents: contents}
		starts[i] = make([]int64, len(f.BlockSizes)+1)
		for block, size := range f.BlockSizes {
			starts[i][block+1] = starts[i][block] + int64(size)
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
	body.Blocks = blocks
	return entries, body, nil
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
	return s.inspect(f)
}

// inspect reads a file to find the buckets in each block, which the file format does not record, and caches
// them. For a file of an earlier process, it also computes the checksums. They can be trusted because
// decompression verifies the same bytes against each block's own checksum.
func (s *Spool) inspect(f File) ([]archive.BlockContent, error) {
	var u archive.BlockDecoder
	defer u.Close()
	contents, checksums := make([]archive.BlockContent, len(f.BlockSizes)), new(Checksums)
	for block := range contents {
		compressed, err := s.ReadBlock(f, block)
		if err != nil {
			return nil, err
		}
		_, _ = checksums.Write(compressed) // it never fails
		c := &contents[block]
		for item, err := range u.Items(compressed) {
			if err != nil {
				return nil, s.MarkDamaged(f, err)
			}
			if at, found := slices.BinarySearch(c.Buckets, item.Bucket); !found {
				c.Buckets = slices.Insert(c.Buckets, at, item.Bucket)
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	at, found := s.fileIndex(f)
	if found && s.files[at].checksums == nil {
		s.files[at].checksums = checksums
	}
	// The writer's contents also have the lanes, and a retried upload must arrange the blocks as before.
	if found && s.files[at].blockContents == nil {
		s.files[at].blockContents = contents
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
		if err := e.spool.readAt(*x.file, p[n:n+size], x.fileOffset+at-x.start); err != nil {
			return n, err
		}
		n += size
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}
