package kv

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// Candidates are read in batches. The first is small, because the items' sizes are still unknown.
const (
	firstCandidateBatch = 8
	maxCandidateBatch   = 256
)

// readCandidates adds the matching items to the response until it is full or the deadline is near. It
// returns the number of entries that it examined, which is at least one if there are any.
func (q *indexQuery) readCandidates(ctx context.Context, entries [][]byte) (examined int, err error) {
	for batch := firstCandidateBatch; examined < len(entries) && len(q.items) < q.limit; {
		batch = min(batch, len(entries)-examined, q.limit-len(q.items))
		start := time.Now()
		n, err := q.readBatch(ctx, entries[examined:examined+batch])
		if examined += n; err != nil || n < batch || deadlineWithin(ctx, 8*time.Since(start)) {
			return examined, err
		}
		batch = min(4*batch, maxCandidateBatch, 1+admission.LargeMessageBytes/q.maxItemBytes)
	}
	return examined, nil
}

// readBatch examines entries in order, and stops before the first whose item does not fit.
func (q *indexQuery) readBatch(ctx context.Context, entries [][]byte) (examined int, err error) {
	req := &pb.BatchGetRequest{Bucket: q.bucket.Name, Options: q.readOptions}
	var terms [][]byte
	for _, entry := range entries {
		term, rangeKey, _ := q.index.Definition.SplitEntry(entry)
		key, err := storage.ParseItemKey(q.bucket.ID, rangeKey)
		if err != nil {
			return 0, fmt.Errorf("index %q has a corrupt entry: %w", q.index.Name, err)
		}
		terms = append(terms, term)
		req.Keys = append(req.Keys, &pb.ItemKey{PartitionKey: key.Partition, SortKey: key.Sort})
	}
	batch, err := q.kv.BatchGet(ctx, req)
	if err != nil {
		return 0, err
	}
	for i, result := range batch.GetResults() {
		got := result.GetOk()
		if got == nil { // the read failed, or the item exceeded the batch's memory budget
			got, err = q.kv.Get(ctx, &pb.GetRequest{Bucket: req.Bucket, Key: req.Keys[i], Options: req.Options})
			if err != nil {
				return i, err
			}
		}
		if !q.examine(ctx, terms[i], &pb.Item{Key: req.Keys[i], Versions: got.Versions, Context: got.Context}) {
			return i, nil
		}
	}
	return len(entries), nil
}

// examine adds item to the response if it has exactly the given term. Another term within the query's
// bounds has its own entry. examine returns false if the item matches but does not fit.
func (q *indexQuery) examine(ctx context.Context, term []byte, item *pb.Item) bool {
	size := proto.Size(item)
	q.maxItemBytes = max(q.maxItemBytes, size)
	matched := slices.ContainsFunc(item.GetVersions(), func(v *pb.Version) bool {
		actual, ok := q.index.Definition.AppendTerm(nil, v.GetValue())
		return ok && bytes.Equal(actual, term)
	})
	if q.RecordCandidate(matched); !matched {
		return true
	}
	size += q.size
	if len(q.items) > 0 && size > admission.LargeMessageBytes &&
		(size > targetResponseBytes || !q.kv.gate.TryReserveMemory(ctx, size)) {
		return false
	}
	q.items, q.size = append(q.items, item), size
	return true
}
