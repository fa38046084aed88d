package backup

import (
	"context"
	"errors"
	"io"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// An object's name and header depend on all of its blocks, so a full backup is staged in a temporary
// file. To keep that file small, a large partition is divided among several objects. A leaf cannot be
// divided, because a restore takes each leaf from one object.

const (
	// leavesPerRange is the maximum number of Merkle tree leaves in one range of a full backup.
	leavesPerRange = storage.LeafCount / archive.NumSections
	// minTargetBytes is the smallest fullBackupWriter.targetBytes.
	minTargetBytes = 256 << 10
)

// partitionCursor is the position of a full backup within a partition. The zero value is the start.
type partitionCursor struct {
	numCopied int // leaves that have been copied
	rangeSize int // leaves to attempt in the next range, or 0 for as many as possible
}

// fullBackupWriter packs copies of partitions into a full backup object.
type fullBackupWriter struct {
	store       *storage.Store
	blockWriter archive.BlockWriter      // compresses items into blocks
	header      archive.FullBackupHeader // lists the buckets, and the ranges copied so far
	// restoreThrottle is set only when backing up a newly restored bucket. Clients cannot use the
	// bucket until that backup ends, so the backup uses the restore's rate limit instead of the
	// limit for background scans.
	restoreThrottle *restore.Throttle
	// provisionalFrom is provisionalBackup.From, or 0 for an ordinary backup.
	provisionalFrom causal.HLC

	file      io.Writer
	fileBytes int64
	// targetBytes is the size at which the object takes no more ranges. It also limits each range of
	// several leaves, and thereby the work for which a database snapshot is held. The file can therefore
	// reach about twice this size.
	targetBytes int64
}

// newFullBackupWriter returns a writer of the given buckets' blocks to file. The file stays below about
// maxObjectBytes, and below about half of the disk's spare space.
func newFullBackupWriter(store *storage.Store, file io.Writer, buckets []uint64) (*fullBackupWriter, error) {
	w := &fullBackupWriter{store: store, file: file, header: archive.FullBackupHeader{Buckets: buckets}}
	w.targetBytes = max(minTargetBytes, min(maxObjectBytes/2, store.Disk().SpareBytes()/4))
	return w, w.blockWriter.Begin(w)
}

// Write appends a compressed block to the file.
func (w *fullBackupWriter) Write(block []byte) (int, error) {
	w.fileBytes += int64(len(block))
	return w.file.Write(block)
}

// throttle returns the function that rate-limits the reads of one range.
func (w *fullBackupWriter) throttle(ctx context.Context) func(read int) error {
	if w.restoreThrottle == nil {
		return budget.NewScanPacer(ctx)
	}
	return func(read int) error { return w.restoreThrottle.Wait(ctx, read) }
}

// isFull reports whether the object takes no more ranges.
func (w *fullBackupWriter) isFull() bool { return w.fileBytes >= w.targetBytes }

// copyPartition copies a partition of every bucket in w.header.Buckets, starting at the cursor, which it
// advances. Unless it is done, the object is full, and the caller must continue with another one.
func (w *fullBackupWriter) copyPartition(
	ctx context.Context, epoch *ring.Epoch, partition int, lowWatermark causal.HLC, c *partitionCursor,
) (done bool, err error) {
	start, end := epoch.PartitionRange(partition)
	last := storage.LeafOf(uint64(end))
	if c.rangeSize == 0 {
		c.rangeSize = leavesPerRange
	}
	for !w.isFull() {
		first := storage.LeafOf(uint64(start)) + c.numCopied
		size := min(c.rangeSize, last-first+1)
		before := w.fileBytes
		err := w.copyRange(ctx, storage.LeafRange{First: first, Last: first + size - 1}, lowWatermark)
		if errors.Is(err, errRangeTooLarge) {
			c.rangeSize = max(1, size/16)
			return false, nil
		}
		if err != nil {
			return false, err
		}
		c.numCopied += size
		if w.fileBytes-before < w.targetBytes/4 {
			c.rangeSize = min(2*c.rangeSize, leavesPerRange)
		}
		if first+size > last {
			return true, nil
		}
	}
	return false, nil
}

// errRangeTooLarge means that a range was left out of the object. Its blocks remain at the end of the
// file, so the object can take no more ranges.
var errRangeTooLarge = errors.New("the range does not fit in a full backup object")

// copyRange copies a range of Merkle tree leaves. The end time that it records for the range is a
// segment boundary at or after every copied write.
func (w *fullBackupWriter) copyRange(ctx context.Context, r storage.LeafRange, lowWatermark causal.HLC) error {
	out := archive.Range{
		FirstLeaf: uint16(r.First), LastLeaf: uint16(r.Last), LowWatermark: lowWatermark,
		End: lowWatermark.Next().Boundary(),
	}
	before := len(w.blockWriter.BlockSizes)
	maxFileBytes := w.fileBytes + w.targetBytes
	for _, r.Bucket = range w.header.Buckets {
		until, err := w.store.BackupChangeLog().ForEachItemInLeaves(ctx, r, w.throttle(ctx), func(key, state []byte) error {
			if w.fileBytes > maxFileBytes && r.First < r.Last {
				return errRangeTooLarge
			}
			return w.blockWriter.Add(archive.Item{Bucket: r.Bucket, Key: key, State: state})
		})
		if err != nil {
			w.blockWriter.BlockSizes = w.blockWriter.BlockSizes[:before]
			w.blockWriter.BlockContents = w.blockWriter.BlockContents[:before]
			return err
		}
		out.End = max(out.End, archive.BoundaryAfter(until.Millis()))
	}
	err := w.blockWriter.End()
	out.NumBlocks = len(w.blockWriter.BlockSizes) - before
	w.header.Ranges = append(w.header.Ranges, out)
	return err
}
