//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/bench"
)

// isFirstOnLeafBucket reports whether a measurement must load the bucket with sort keys.
func (s *suite) isFirstOnLeafBucket(name string) bool {
	i := slices.IndexFunc(s.opts.measurements, func(m string) bool {
		return m == leafRead || m == rangeQuery || m == mixedQuery
	})
	return i >= 0 && s.opts.measurements[i] == name
}

// measureQueries runs a workload whose reads are short range queries.
func (s *suite) measureQueries(ctx context.Context, store string, w bench.Workload) (_ report, err error) {
	b, err := s.openNamedBucket(ctx, store, leafBucketName)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	w.UsesSortKeys = true
	return s.measureOperations(ctx, store, w, func(ctx context.Context, worker int, op bench.Op) error {
		if op.Kind == bench.Update {
			return b.getOrPut(ctx, worker, op)
		}
		return b.query(ctx, op.Key.Partition, client.Range{From: op.Key.Sort, Limit: queryItems})
	})
}

// measureQueueCycles gives each client a new queue among the loaded rows. An operation appends an item,
// queries the head and deletes the item.
func (s *suite) measureQueueCycles(ctx context.Context, store string) (_ report, err error) {
	b, err := s.openBucket(ctx, store)
	if err != nil {
		return report{}, err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	run, numAppended := s.nextSeed(), make([]int, s.opts.clients)
	return s.measureOperations(ctx, store, readShare(0), func(ctx context.Context, worker int, op bench.Op) error {
		numAppended[worker]++
		op.Key.Partition = fmt.Appendf(nil, "queue-%d-%d", run, worker)
		op.Key.Sort = fmt.Appendf(nil, "%012d", numAppended[worker])
		if err := b.getOrPut(ctx, worker, op); err != nil {
			return err
		}
		if err := b.query(ctx, op.Key.Partition, client.Range{Limit: 1}); err != nil {
			return err
		}
		_, err := b.Delete(ctx, b.name, clientKey(op.Key), client.Strict(), client.W(client.Quorum))
		return err
	})
}

// query reads a range that must not be empty.
func (b *bucketClient) query(ctx context.Context, partition []byte, r client.Range) error {
	found := 0
	for page, err := range b.Query(ctx, b.name, partition, r, client.Strict(), client.R(client.Quorum)) {
		if err != nil {
			return err
		}
		found += len(page.Items)
	}
	if found == 0 {
		return errors.New("the query returned no rows")
	}
	return nil
}
