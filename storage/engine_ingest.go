package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// A large batch is much cheaper to ingest as SSTables than to pass through the write-ahead log, the
// memtable and compactions. The store writes one SSTable each for the items, their Merkle leaves,
// their summaries, their purge queue entries and their backup journal record. Pebble ingests them
// atomically, and makes them durable before they become visible.
//
// The store syncs the write-ahead log first. Otherwise a crash could keep the SSTables and lose
// earlier writes, which the ingested Merkle leaves count.
//
// Records that have hints, are quarantined or belong to an indexed bucket always go through the log,
// as do watermarks and metadata. So do large records: Pebble moves values to blob files when it flushes
// them, but leaves ingested values in their SSTables, where every seek to a key loads its whole value.

// minIngestBytes is the smallest batch that justifies the extra fsyncs and files of an ingestion.
const minIngestBytes = 128 << 10

// maxIngestedRecordBytes is the size of the largest record that an ingested batch may contain.
const maxIngestedRecordBytes = 32 << 10

// ingestFilePrefix starts the names of SSTables that await ingestion. They are created in the
// database directory, where a crash can leave them behind.
const ingestFilePrefix = "new-"

func isIngestFile(name string) bool { return strings.HasPrefix(name, ingestFilePrefix) }

// canIngest reports whether b can be ingested: it must be large enough, and contain only small items
// with strictly ascending keys.
func (b *batch) canIngest() bool {
	if b.Len() < minIngestBytes || b.largestRecordBytes > maxIngestedRecordBytes {
		return false
	}
	if b.hasHintsOrQuarantine || b.hasIndexedItems || int(b.Count()) != len(b.recordChanges) {
		return false
	}
	for i := 1; i < len(b.recordChanges); i++ {
		if bytes.Compare(b.recordChanges[i-1].key(), b.recordChanges[i].key()) >= 0 {
			return false
		}
	}
	return true
}

// shouldIngest reports whether the batch of a bulk merge is cheaper to ingest than to log.
func (e *engine) shouldIngest(b *batch) bool {
	if !b.canIngest() {
		return false
	}
	pause := &e.ingestWriter.pauseBytes
	if e.hasItemsAmong(b) {
		// Pebble would put the SSTable above those items, after flushing the memtable if it holds one.
		// Either makes it rewrite the level below for the sake of one small batch.
		//
		// The next batch shares a Merkle leaf with this one, so ingesting it would force a flush too. The
		// pause allows only one such flush for each memtable of data.
		pause.Store(int64(e.opts.MemTableBytes))
		return false
	}
	return pause.Add(-int64(b.Len())) < 0
}

// hasItemsAmong reports whether the store may have an item from the first to the last key of b, which
// must satisfy canIngest.
func (e *engine) hasItemsAmong(b *batch) bool {
	first, last := b.recordChanges[0].key(), b.recordChanges[len(b.recordChanges)-1].key()
	found, err := e.hasKeys(first, append(bytes.Clone(last), 0))
	return found || err != nil
}

// ingest writes b as SSTables and adds them to the database, bypassing the write-ahead log. b must
// satisfy canIngest. The caller must hold the latches of its items. The batch is durable when ingest
// returns.
func (e *engine) ingest(b *batch) error {
	if err := e.syncBeforeIngest(); err != nil {
		return errors.Join(err, b.Close())
	}
	err := e.applyAndPublish(b, func() error { return e.writeAsTables(b) })
	if err != nil {
		return e.fail(fmt.Errorf("failed to ingest SSTables: %w", err))
	}
	b.releaseLists()
	_ = b.Close()
	return e.Err()
}

// syncBeforeIngest is like syncAll, but takes no latch.
func (e *engine) syncBeforeIngest() error {
	b := e.newBatch()
	if err := b.LogData(nil, nil); err != nil {
		return e.fail(err)
	}
	c, err := e.apply(b, true)
	if err != nil {
		return err
	}
	return e.awaitCommit(context.Background(), c)
}

// ingestWriter holds the configuration and the file counter for creating SSTables to ingest.
type ingestWriter struct {
	fs              vfs.FS // the database's file system
	options         handle // see writerOptionsOf
	numFilesCreated atomic.Uint64
	pauseBytes      atomic.Int64 // if positive, the size of the batches to log before the next ingestion
}

// writeTables writes the batch as SSTables, one for each kind of record (the first byte of the
// key). A single SSTable would span the key ranges of unrelated kinds, and so overlap many existing
// SSTables.
func (e *engine) writeTables(b *batch) (paths []string, err error) {
	r := batchOf(b).Reader()
	op, key, value, more, err := r.Next()
	for more && err == nil {
		path := e.opts.FS.PathJoin(e.opts.Dir, databaseDir,
			fmt.Sprintf("%s%d.sst", ingestFilePrefix, e.ingestWriter.numFilesCreated.Add(1)))
		file, err := e.ingestWriter.fs.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return nil, err
		}
		paths = append(paths, path)
		w := sstable.NewWriter(objstorageprovider.NewFileWritable(file), writerOptionsOf(e))
		for kind := key[0]; more && err == nil && key[0] == kind; {
			if op == pebble.InternalKeyKindDelete {
				err = w.Delete(key)
			} else {
				err = w.Set(key, value)
			}
			if err == nil {
				op, key, value, more, err = r.Next()
			}
		}
		if err := errors.Join(err, w.Close()); err != nil { // Close syncs the file
			return nil, err
		}
	}
	return paths, err
}

// removeIngestFiles deletes SSTables that a crash left behind before they were ingested.
func removeIngestFiles(fs vfs.FS, dbDir string) error {
	names, err := fs.List(dbDir)
	if errors.Is(err, os.ErrNotExist) {
		return nil // first start
	}
	if err != nil {
		return fmt.Errorf("storage: failed to list %s: %w", dbDir, err)
	}
	for _, name := range names {
		if !isIngestFile(name) {
			continue
		}
		if err := fs.Remove(fs.PathJoin(dbDir, name)); err != nil {
			return fmt.Errorf("storage: failed to remove an incomplete SSTable: %w", err)
		}
	}
	return nil
}
