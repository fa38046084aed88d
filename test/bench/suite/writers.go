//go:build unix

package main

import (
	"bytes"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/test/bench/others"
)

// batchWriter writes batches to a store durably.
type batchWriter interface {
	// put is a batchFunc.
	put(ctx context.Context, worker int, b batch) error
	Close() error
}

// openWriter connects to a running store, or opens the bare Pebble stores under dir.
func (s *suite) openWriter(ctx context.Context, store, dir string) (batchWriter, error) {
	switch store {
	case storePebble:
		return openPebbleStores(dir)
	case storeRedis:
		return openRedisPipelines(ctx, s.references[storeRedis].addrs[0])
	}
	return s.openBucket(ctx, store)
}

// pebbleStores writes each row to three Pebble stores, without a network, versions or a read before
// the write. It measures the cost of storage alone.
type pebbleStores []*pebble.DB

func openPebbleStores(dir string) (stores pebbleStores, err error) {
	for i := range numReferenceNodes {
		db, err := pebble.Open(filepath.Join(dir, storePebble+strconv.Itoa(i+1)), pebbleOptions())
		if err != nil {
			return nil, errors.Join(err, stores.Close())
		}
		stores = append(stores, db)
	}
	return stores, nil
}

// pebbleOptions returns options similar to a node's. They are deliberately a separate copy, so that
// tuning the node does not change this baseline.
func pebbleOptions() *pebble.Options {
	o := &pebble.Options{
		FormatMajorVersion: pebble.FormatValueSeparation, CacheSize: 32 << 20,
		MemTableSize: 24 << 20, MemTableStopWritesThreshold: 4,
		L0CompactionThreshold: 2, L0StopWritesThreshold: 1000, LBaseMaxBytes: 64 << 20,
		Logger: errorLogger{pebble.DefaultLogger},
	}
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{
			Enabled: true, MinimumSize: 512, MaxBlobReferenceDepth: 10, TargetGarbageRatio: 0.3,
		}
	}
	for i := range o.Levels {
		o.Levels[i].FilterPolicy = bloom.FilterPolicy(10)
	}
	return o
}

// errorLogger discards Pebble's informational messages.
type errorLogger struct{ pebble.Logger }

func (errorLogger) Infof(string, ...any) {}

func (stores pebbleStores) put(_ context.Context, _ int, rows batch) error {
	// Inserting into a memtable is cheaper in key order.
	order := make([]int, len(rows.keys))
	for i := range order {
		order[i] = i
	}
	slices.SortFunc(order, func(a, b int) int { return bytes.Compare(rows.keys[a], rows.keys[b]) })
	var commits errgroup.Group
	for _, db := range stores {
		commits.Go(func() error {
			b := db.NewBatch()
			for _, i := range order {
				if err := b.Set(rows.keys[i], rows.values[i], nil); err != nil {
					return errors.Join(err, b.Close())
				}
			}
			return errors.Join(b.Commit(pebble.Sync), b.Close())
		})
	}
	return commits.Wait()
}

func (stores pebbleStores) Close() (err error) {
	for _, db := range stores {
		err = errors.Join(err, db.Close())
	}
	return err
}

// redisPipelines holds one connection to the Redis primary for each worker.
type redisPipelines []*others.RedisPipeline

// openRedisPipelines returns once both replicas are in sync, so that the load excludes their startup.
func openRedisPipelines(ctx context.Context, primary string) (all redisPipelines, err error) {
	for range batchWorkers {
		p, err := others.DialRedisPipeline(ctx, primary)
		if err != nil {
			return nil, errors.Join(err, all.Close())
		}
		all = append(all, p)
	}
	ready := [][]byte{[]byte("ready")}
	if err := all[0].Put(ready, ready, numReferenceNodes-1); err != nil {
		return nil, errors.Join(err, all.Close())
	}
	return all, nil
}

func (all redisPipelines) put(_ context.Context, worker int, rows batch) error {
	return all[worker].Put(rows.keys, rows.values, 1)
}

func (all redisPipelines) Close() (err error) {
	for _, p := range all {
		err = errors.Join(err, p.Close())
	}
	return err
}
