package kv

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// A candidate is an item that an index entry points to. The entry may be stale, so a query reads
// each candidate to confirm the match. It reads them in batches, and starts with a small batch
// because the item sizes are still unknown.
const (
	firstCandidateBatchSize = 8
	maxCandidateBatchSize   = 256
)

const (
	// A query requests extra entries, because some may be stale. The number of extra entries grows
	// with the number of stale candidates, within these bounds.
	minOverfetch = 4
	maxOverfetch = 2048
	// maxStaleCandidates bounds the work of one call. Once this many candidates have failed to
	// match, the page ends after the current batch.
	maxStaleCandidates = 10_000
)

// fillPage fetches index entries and reads the items that they point to, until the response page is
// complete. It returns the page token for the next page, or nil if there is none.
func (q *indexQuery) fillPage(ctx context.Context) (token []byte, err error) {
	q.batchSize = firstCandidateBatchSize
	req := coordinator.IndexRequest{
		Bucket: q.bucket.ID, Index: q.index.ID, Group: q.bucket.ReplicationGroup, Range: q.entryRange,
		Linearizable: q.bucket.Policy == causal.Linear,
	}
	var last []byte // the last entry examined
	for {
		start := time.Now()
		req.Limit = q.limit - len(q.items) + min(minOverfetch+3*q.numStaleEntries, maxOverfetch)
		// A linearizable item has not expired until a read has committed its tombstone.
		req.OmitExpired = q.numStaleEntries > minOverfetch && q.bucket.Policy != causal.Linear
		page, err := q.kv.coordinator.IndexCandidates(ctx, req, q.readLevel)
		if err != nil {
			return nil, err
		}
		examined, err := q.readCandidates(ctx, page.Entries)
		if err != nil || examined == len(page.Entries) && page.Exhausted {
			return nil, err
		}
		if examined > 0 { // always true for the first fetch, because any item fits an empty page
			last = page.Entries[examined-1]
		}
		if examined < len(page.Entries) || q.reachedLimit() || deadlineWithin(ctx, 8*time.Since(start)) {
			return encodePageToken(q.fingerprint, last), nil
		}
		req.Range = req.Range.After(last)
	}
}

// reachedLimit reports whether the response page must end, because it has enough items or too many
// index entries were stale.
func (q *indexQuery) reachedLimit() bool {
	return len(q.items) >= q.limit || q.numStaleEntries >= maxStaleCandidates
}

// readCandidates reads the items that the index entries point to, and adds those that still match
// to the response. It stops at a limit or near the deadline, and returns the number of entries
// examined.
func (q *indexQuery) readCandidates(ctx context.Context, entries [][]byte) (examined int, err error) {
	for examined < len(entries) && !q.reachedLimit() {
		batch := min(q.batchSize, len(entries)-examined, q.limit-len(q.items)+q.numStaleEntries)
		start := time.Now()
		n, err := q.readBatch(ctx, entries[examined:examined+batch])
		if examined += n; err != nil || n < batch || deadlineWithin(ctx, 8*time.Since(start)) {
			return examined, err
		}
		q.batchSize = min(4*batch, maxCandidateBatchSize, 1+admission.LargeMessageBytes/q.maxItemBytes)
	}
	return examined, nil
}

// readBatch reads the items that the index entries point to, and examines them in order. It stops
// when the page is full, and returns the number of entries examined.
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
		if len(q.items) == q.limit {
			return i, nil
		}
		got := result.GetOk()
		if got == nil { // the read failed, or the item exceeded the batch's memory budget
			got, err = q.kv.Get(ctx, &pb.GetRequest{Bucket: req.Bucket, Key: req.Keys[i], Options: req.Options})
			if err != nil {
				return i, err
			}
		}
		if !q.addIfMatches(ctx, terms[i], &pb.Item{Key: req.Keys[i], Versions: got.Versions, Context: got.Context}) {
			return i, nil
		}
	}
	return len(entries), nil
}

// addIfMatches checks an item against the index entry that pointed to it. term is that entry's encoding
// of the indexed fields. If a version of the item still has exactly that term, the item is added to
// the response. Any other term has its own index entry, so it does not count here even if it is
// within the query's bounds. addIfMatches returns false if the item matches but does not fit in the
// response.
func (q *indexQuery) addIfMatches(ctx context.Context, term []byte, item *pb.Item) bool {
	size := proto.Size(item)
	q.maxItemBytes = max(q.maxItemBytes, size)
	matched := slices.ContainsFunc(item.GetVersions(), func(v *pb.Version) bool {
		actual, ok := q.index.Definition.AppendTerm(nil, v.GetValue())
		return ok && bytes.Equal(actual, term)
	})
	if q.RecordQueryCandidate(matched); !matched {
		q.numStaleEntries++
		return true
	}
	size += q.responseBytes
	if len(q.items) > 0 && size > admission.LargeMessageBytes &&
		(size > targetResponseBytes || !q.kv.gate.TryReserveMemory(ctx, size)) {
		return false
	}
	q.items, q.responseBytes = append(q.items, item), size
	return true
}
