//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/tools/bench"
)

// ingestedTableBytes is the size of the tables that barePebble.copyTo writes.
const ingestedTableBytes = 32 << 20

// barePebble is a read-only Pebble store in this process. It holds one replica of the size suite's rows,
// and shows the least that a lookup, a scan or a join can cost.
type barePebble struct{ *pebble.DB }

// loadBarePebble writes the rows to a new store, and reopens it with as much cache as a node has.
func (s *suite) loadBarePebble(ctx context.Context) error {
	s.logf("load of %s: %d rows", storePebble, s.opts.rows)
	data, err := newDataset(s.opts.rows, largeValueBytes)
	if err != nil {
		return err
	}
	dir, o := filepath.Join(s.dir, storePebble), pebbleOptions()
	policy := o.Experimental.ValueSeparationPolicy()
	policy.MaxBlobReferenceDepth = 1000 // as on a node, so that adjacent keys refer to as many blob files
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy { return policy }
	db, err := pebble.Open(dir, o)
	if err != nil {
		return err
	}
	if err = data.eachBatch(ctx, 0, data.rows, pebbleStores{db}.put); err == nil {
		// This flushes the memtable too. The values stay in their blob files.
		err = db.Compact(ctx, nil, []byte{0xff}, false)
	}
	if err := errors.Join(err, db.Close()); err != nil {
		return err
	}
	// Memtables count toward the block cache.
	o.ReadOnly, o.MemTableSize, o.CacheSize = true, 256<<10, int64(2*s.opts.cacheMiB)<<20
	s.barePebble.DB, err = pebble.Open(dir, o)
	return err
}

// get is a bench.ExecuteFunc.
func (p barePebble) get(_ context.Context, _ int, op bench.Op) error {
	_, closer, err := p.Get(op.Key.Partition)
	if err != nil {
		return err
	}
	return closer.Close()
}

// scan reads the given number of rows.
func (p barePebble) scan(rows int) error {
	it, err := p.NewIter(nil)
	if err != nil {
		return err
	}
	found := 0
	for it.First(); it.Valid() && found < rows && err == nil; it.Next() {
		_, err = it.ValueAndErr()
		found++
	}
	if err == nil && found != rows {
		err = fmt.Errorf("the scan returned %d rows, want %d", found, rows)
	}
	return errors.Join(err, it.Close())
}

// measurePebbleCopy measures copying all rows to a new store.
func (s *suite) measurePebbleCopy(ctx context.Context) (report, error) {
	dir := filepath.Join(s.dir, storePebble+"-copy")
	rep, err := s.measureWork(storePebble, s.opts.rows, func() error { return s.barePebble.copyTo(ctx, dir) })
	return rep, errors.Join(err, os.RemoveAll(dir))
}

// copyTo writes all rows to tables, which a new store ingests.
func (p barePebble) copyTo(ctx context.Context, dir string) (err error) {
	o := pebbleOptions()
	o.EnsureDefaults()
	target, err := pebble.Open(dir, o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, target.Close()) }()
	it, err := p.NewIter(nil)
	if err != nil {
		return err
	}
	path := filepath.Join(dir, "next.tmp")
	for it.First(); it.Valid() && err == nil; {
		if err = writeTable(path, it, o.MakeWriterOptions(0, target.TableFormat())); err == nil {
			err = target.Ingest(ctx, []string{path})
		}
	}
	return errors.Join(err, it.Close())
}

// writeTable writes the iterator's next ingestedTableBytes to a new table.
func writeTable(path string, it *pebble.Iterator, o sstable.WriterOptions) error {
	file, err := vfs.Default.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(file), o)
	for size := 0; it.Valid() && size < ingestedTableBytes && err == nil; it.Next() {
		var value []byte
		if value, err = it.ValueAndErr(); err == nil {
			err = w.Set(it.Key(), value)
		}
		size += len(it.Key()) + len(value)
	}
	return errors.Join(err, w.Close())
}
