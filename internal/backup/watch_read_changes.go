package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/erase"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/storage"
)

const (
	// maxSpoolReaders limits concurrent change feed reads of the spool. Each holds a block of about
	// 1 MiB in memory.
	maxSpoolReaders = 2
	// maxReplyBytes limits the total size of the items in one change feed page. An item that
	// exceeds the limit gets a page of its own.
	maxReplyBytes = 256 << 10
	// maxReplyBlocks limits the blocks scanned for one reply. Without it, a feed that matches few
	// items could scan the whole spool before its reply is full.
	maxReplyBlocks = 16
	// maxReplyScanBytes limits the decompressed size of those blocks, except for the last one. The blocks of
	// one reply must fit in the cache together, or each feed would evict the blocks that the next one needs.
	maxReplyScanBytes = maxCachedBlockBytes / 2
)

// ReadChanges serves a change feed. It returns a page of a bucket's items from this node's spool
// (its on-disk log segments). It reads the files in the order in which they were written. That is
// not always time order, because a node spools older writes when it takes over from a failed server
// process.
func (f *ChangeFeed) ReadChanges(ctx context.Context, req *peerpb.ReadChanges) (*peerpb.ReadChangesReply, error) {
	s, started := f.archiver.currentSpool()
	if !started {
		return nil, rpcerr.NotReady("node %s has not started recording changes yet", f.opts.Config.NodeName)
	}
	next := req.GetNext()
	r := &spoolReader{
		spool: s, itemFilter: itemFilter{req.GetBucketId(), req.GetPrefix()}, reply: &peerpb.ReadChangesReply{},
		cache: f.blocks, maxItemBytes: req.GetMaxItemBytes(),
	}
	r.reply.End = s.NextFileNumber()
	r.reply.Next = &peerpb.SpoolPosition{Process: f.opts.Store.ProcessID(), File: r.reply.End}
	var files []spool.File
	var complete bool
	if next.GetProcess() == f.opts.Store.ProcessID() {
		files, complete = s.FilesFromNumber(next.GetFile())
	} else {
		if !f.opts.Status.HasStartedServing() { // this node has not yet checked for a disk rollback
			return nil, rpcerr.NotReady("node %s is starting", f.opts.Config.NodeName)
		}
		rolledBackAt, err := f.rolledBackAt()
		if err != nil {
			return nil, err
		}
		files, complete = s.FilesFromNumberOrSince(next.GetFile(), causal.HLC(req.GetSince()))
		complete, next = complete && rolledBackAt <= causal.HLC(req.GetSince()), nil
	}
	r.reply.Missing = !complete
	if len(files) == 0 {
		return r.reply, nil
	}
	release, err := workers.Acquire(ctx, f.spoolReadSem)
	if err != nil {
		return nil, err
	}
	err = r.read(ctx, files, next)
	release()
	if err != nil {
		return r.reply, err
	}
	// The node that serves the feed may have joined after an erasure, and so lack its record.
	r.reply.Items, err = f.changesWithoutErased(ctx, req.GetBucketId(), r.reply.Items)
	return r.reply, err
}

// changesWithoutErased returns what a feed may deliver of the entries in this node's spool. It reuses the slice.
func (f *ChangeFeed) changesWithoutErased(ctx context.Context, bucket uint64, items []*peerpb.RangeItem) ([]*peerpb.RangeItem, error) {
	lost, err := f.lostErasures(ctx, bucket, items)
	if err == nil {
		items, err = erase.FilterChanges(lost, bucket, items)
	}
	if err != nil {
		return nil, err
	}
	return f.erasures.FilterChanges(ctx, bucket, items)
}

// spoolReader builds one ReadChanges reply.
type spoolReader struct {
	itemFilter
	spool        *spool.Spool
	cache        *blockCache
	blockDecoder archive.BlockDecoder
	reply        *peerpb.ReadChangesReply
	maxItemBytes uint64 // 0 means no limit
	numBlocks    int    // blocks read so far
	scannedBytes int    // decompressed size of those blocks
	numBytes     int    // size of the items in the reply
}

// read adds the matching items in files to the reply until the reply is full. If from is not nil,
// reading resumes at that position.
func (r *spoolReader) read(ctx context.Context, files []spool.File, from *peerpb.SpoolPosition) error {
	defer r.blockDecoder.Close()
	pos := r.reply.Next
	for _, f := range files {
		pos.File, pos.Block, pos.Item = f.Number(), 0, 0
		if from != nil && from.GetFile() == pos.File {
			pos.Block, pos.Item = from.GetBlock(), from.GetItem()
		}
		if !f.HasFooter() {
			return fmt.Errorf("spool file %d: %w", pos.File, spool.ErrDamaged)
		}
		for ; int64(pos.Block) < int64(len(f.BlockSizes)); pos.Block, pos.Item = pos.Block+1, 0 {
			if r.numBlocks == maxReplyBlocks || r.scannedBytes >= maxReplyScanBytes {
				r.reply.More = true
				return nil
			}
			full, err := r.readBlock(f)
			// The feed reads an uploaded file from the archive instead. For any other damaged file, it must wait
			// until the replacement is spooled.
			if errors.Is(err, spool.ErrDamaged) && f.IsArchived() {
				r.reply.Missing = true
				break
			}
			if full || err != nil {
				r.reply.More = true
				return err
			}
			if err := ctx.Err(); err != nil {
				return err
			}
		}
	}
	pos.File, pos.Block, pos.Item = max(r.reply.End, pos.File+1), 0, 0
	return nil
}

// readBlock adds the matching items of the block at the reply's position. If the reply fills up, it
// sets the position to the first item that did not fit.
func (r *spoolReader) readBlock(f spool.File) (full bool, err error) {
	r.numBlocks++
	pos := r.reply.Next
	block, err := r.loadBlock(f, int(pos.Block))
	if err != nil {
		return false, err
	}
	r.scannedBytes += len(block)
	number := uint32(0)
	for item, err := range block.Items() {
		if err != nil {
			return false, r.spool.MarkDamaged(f, err)
		}
		if number++; number <= pos.Item {
			continue
		}
		if !r.matches(item) {
			r.reply.SkippedBytes += uint64(r.skippedBytes(item))
			continue
		}
		size := len(item.Key) + len(item.State)
		if r.numBytes > 0 && r.numBytes+size > maxReplyBytes {
			pos.Item = number - 1
			return true, nil
		}
		if r.maxItemBytes > 0 && uint64(size) > r.maxItemBytes {
			pos.Item = number - 1
			r.reply.NextItemBytes = uint64(size)
			return true, nil
		}
		r.numBytes += size
		// Other feeds share the block, and the receiver of the reply may modify its items.
		r.reply.Items = append(r.reply.Items,
			&peerpb.RangeItem{Key: bytes.Clone(item.Key), State: bytes.Clone(item.State)})
	}
	return false, nil
}

// loadBlock returns a block from the cache or from the disk. The caller must not modify it.
func (r *spoolReader) loadBlock(f spool.File, index int) (archive.DecompressedBlock, error) {
	id := blockID{spool: r.spool, file: f.Number(), index: index}
	if block, ok := r.cache.get(id); ok {
		return block, nil
	}
	// Up to maxSpoolReaders feeds may load the same block at once. In exchange, none waits for another's read.
	compressed, err := r.spool.ReadBlock(f, index)
	if err != nil {
		return nil, err
	}
	block, err := r.blockDecoder.Decompress(nil, compressed)
	if err != nil {
		return nil, r.spool.MarkDamaged(f, err)
	}
	r.cache.add(id, block)
	return block, nil
}

// itemFilter selects the items of a change feed.
type itemFilter struct {
	bucket uint64 // bucket ID
	prefix []byte // partition key prefix
}

func (w itemFilter) matches(i archive.Item) bool {
	return i.Bucket == w.bucket && storage.HasPartitionPrefix(i.Key, w.prefix)
}

// skippedBytes returns the cost of an item that does not match. A feed's user does not pay for the writes
// to other buckets, which share the log.
func (w itemFilter) skippedBytes(i archive.Item) int {
	if i.Bucket != w.bucket {
		return 0
	}
	return len(i.Key) + len(i.State)
}
