//go:build unix

package main

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/tools/bench"
)

const (
	// A load keeps batchWorkers batches of batchRows rows in flight.
	batchRows    = 1000
	batchWorkers = 4

	smallValueBytes = 16
	largeValueBytes = 1024
)

// dataset generates rows with the keys that `starling bench` uses.
type dataset struct {
	rows   int
	keys   *bench.KeySpace
	values *bench.ValueGenerator
}

func newDataset(rows, valueBytes int) (dataset, error) {
	items, err := bench.NewKeySpace(uint64(rows), false, 0)
	return dataset{rows: rows, keys: items, values: bench.NewValueGenerator(valueBytes, 1)}, err
}

// batch holds keys and their values. The bytes are read-only. Only Starling supports sort keys.
type batch struct{ keys, sortKeys, values [][]byte }

// batch returns the writes numbered [from, to). Keys repeat after d.rows writes, with different
// values.
func (d dataset) batch(from, to int) batch {
	b := batch{make([][]byte, 0, to-from), make([][]byte, 0, to-from), make([][]byte, 0, to-from)}
	for i := from; i < to; i++ {
		key := d.keys.Key(uint64(i % d.rows))
		b.keys = append(b.keys, key.Partition)
		b.sortKeys = append(b.sortKeys, key.Sort)
		b.values = append(b.values, d.values.InitialValue(uint64(i)))
	}
	return b
}

// rowBytes returns the size of a row's key and value.
func (d dataset) rowBytes() int {
	return len(d.keys.Key(0).Partition) + len(d.values.InitialValue(0))
}

// batchFunc processes a batch. Workers are numbered from 0, and each makes one call at a time.
type batchFunc func(ctx context.Context, worker int, b batch) error

// eachBatch calls do concurrently for the writes numbered [from, to). It stops at the first error.
func (d dataset) eachBatch(ctx context.Context, from, to int, do batchFunc) error {
	var claimed atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for worker := range batchWorkers {
		group.Go(func() error {
			for ctx.Err() == nil {
				first := from + int(claimed.Add(batchRows)) - batchRows
				if first >= to {
					return nil
				}
				if err := do(ctx, worker, d.batch(first, min(first+batchRows, to))); err != nil {
					return err
				}
			}
			return ctx.Err()
		})
	}
	return group.Wait()
}
