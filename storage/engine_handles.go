package storage

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
)

// The compiler instantiates every generic type that an imported type can reach through fields and
// method signatures, even unexported ones, again in each importing package. pebble.DB reaches about a
// thousand generic methods, which take longer to compile than most packages do. The types that Store
// reaches therefore do not mention Pebble's database, batches, snapshots or iterators: they keep them
// in a handle, and only plain functions take them as parameters. TestImportersDoNotCompilePebble
// checks this.

// handle holds a pointer to one of Pebble's types.
type handle struct{ pointer any }

func dbOf(e *engine) *pebble.DB { return e.db.pointer.(*pebble.DB) }

func writerOptionsOf(e *engine) sstable.WriterOptions {
	return *e.ingestWriter.options.pointer.(*sstable.WriterOptions)
}

// snapshotOf returns nil while the segment is open.
func snapshotOf(s *Segment) *pebble.Snapshot {
	snapshot, _ := s.snapshot.pointer.(*pebble.Snapshot)
	return snapshot
}

func batchOf(b *batch) *pebble.Batch { return unwrap(b.pebbleBatch) }

// pebbleBatch is a handle with the most common methods of pebble.Batch. An interface would make
// their arguments escape to the heap.
type pebbleBatch handle

func unwrap(b pebbleBatch) *pebble.Batch { return b.pointer.(*pebble.Batch) }

func (b pebbleBatch) Set(key, value []byte, o *pebble.WriteOptions) error {
	return unwrap(b).Set(key, value, o)
}

func (b pebbleBatch) DeleteRange(start, end []byte, o *pebble.WriteOptions) error {
	return unwrap(b).DeleteRange(start, end, o)
}

func (b pebbleBatch) Delete(key []byte, o *pebble.WriteOptions) error {
	return unwrap(b).Delete(key, o)
}
func (b pebbleBatch) LogData(d []byte, o *pebble.WriteOptions) error { return unwrap(b).LogData(d, o) }
func (b pebbleBatch) Len() int                                       { return unwrap(b).Len() }
func (b pebbleBatch) Count() uint32                                  { return unwrap(b).Count() }
func (b pebbleBatch) Empty() bool                                    { return unwrap(b).Empty() }
func (b pebbleBatch) SeqNum() pebble.SeqNum                          { return unwrap(b).SeqNum() }
func (b pebbleBatch) SyncWait() error                                { return unwrap(b).SyncWait() }
func (b pebbleBatch) Close() error                                   { return unwrap(b).Close() }
