package kv

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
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
	// maxStaleCandidates bounds the work of one call. Once this many candidates have been stale or
	// repeated, the page ends after the current batch.
	maxStaleCandidates = 10_000
)

// fillPage fetches index entries and reads the items that they point to, until the response page is
// complete. It returns the page token for the next page, or nil if there is none.
func (q *indexQuery) fillPage(ctx context.Context) (token []byte, err error) {
	recentItemBytes := &q.recentItemBytes[(q.bucket.ID^q.index.ID)%uint64(len(q.recentItemBytes))]
	defer func() { recentItemBytes.Store(int64(q.maxItemBytes)) }()
	q.batchSize = min(firstCandidateBatchSize, batchSizeFor(int(recentItemBytes.Load())))
	q.targetBytes = responseTarget(ctx)
	q.returned = map[[sha256.Size]byte]bool{}
	req := q.entryRequest(callopts.From(ctx))
	var last []byte // the last entry examined
	for {
		start := time.Now()
		req.Limit = q.limit - len(q.items) + min(minOverfetch+3*q.numSkipped(), maxOverfetch)
		// A linearizable item has not expired until a read has committed its tombstone.
		//
		// Omitting expired items costs each node a record read per entry, so the query asks for it only
		// after it has met several stale entries.
		req.OmitExpired = q.numStaleEntries > minOverfetch && q.bucket.Policy != causal.Linear
		page, err := q.kv.coordinator.IndexCandidates(ctx, req, q.readLevel)
		if err != nil {
			return nil, err
		}
		q.isDegraded = q.isDegraded || page.Degraded
		for _, entry := range page.Entries {
			admission.RecordRead(ctx, len(entry))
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

// entryRequest returns the request for the page's first index entries, without a limit.
func (q *indexQuery) entryRequest(o callopts.Options) coordinator.IndexRequest {
	req := coordinator.IndexRequest{
		Bucket: q.bucket.ID, Index: q.index.ID, Group: q.bucket.ReplicationGroup, Range: q.entryRange,
		Linearizable: q.bucket.Policy == causal.Linear, AllowDegraded: o.DegradedIndexReads,
	}
	if o.IndexPartitionKey != "" {
		req.Token = new(ring.TokenOf(q.bucket.ID, []byte(o.IndexPartitionKey)))
	}
	return req
}

// batchSizeFor returns how many items of the given size to read at once.
func batchSizeFor(itemBytes int) int {
	return min(maxCandidateBatchSize, 1+admission.LargeMessageBytes/max(itemBytes, 1))
}

// roomForItems estimates how many more items fit in the response. The next page would read any further
// item again.
func (q *indexQuery) roomForItems() int {
	if len(q.items) == 0 {
		return q.limit
	}
	return max(0, q.targetBytes-q.responseBytes) * len(q.items) / q.responseBytes
}

// numSkipped returns the number of examined entries that added no item to the page.
func (q *indexQuery) numSkipped() int { return q.numStaleEntries + q.numRepeats }

// reachedLimit reports whether the response page must end, because it has enough items or bytes, or
// too much was read without being returned.
func (q *indexQuery) reachedLimit() bool {
	return len(q.items) >= q.limit || q.roomForItems() == 0 || q.numSkipped() >= maxStaleCandidates || q.isCostly
}

// readCandidates reads the items that the index entries point to, and adds those that still match
// to the response. It stops at a limit or near the deadline, and returns the number of entries
// examined.
func (q *indexQuery) readCandidates(ctx context.Context, entries [][]byte) (examined int, err error) {
	for examined < len(entries) && !q.reachedLimit() {
		batch := min(q.batchSize, len(entries)-examined, min(q.limit-len(q.items), q.roomForItems())+q.numSkipped())
		start := time.Now()
		n, err := q.readBatch(ctx, entries[examined:examined+batch])
		q.isCostly = admission.BytesRead(ctx)-q.responseBytes > q.kv.maxUnreturnedBytes(ctx)
		if examined += n; err != nil || n < batch || deadlineWithin(ctx, 8*time.Since(start)) {
			return examined, err
		}
		q.batchSize = min(4*batch, batchSizeFor(q.maxItemBytes))
	}
	return examined, nil
}

// readBatch reads the items that the index entries point to, and examines them in order. It stops
// when the page is full, and returns the number of entries examined.
func (q *indexQuery) readBatch(ctx context.Context, entries [][]byte) (examined int, err error) {
	req := &pb.BatchGetRequest{Bucket: q.bucket.Name, Options: q.readOptions}
	var positions []int // in entries, for each key of req
	for i, entry := range entries {
		_, rangeKey, _ := q.index.Definition.SplitEntry(entry)
		if q.wasReturned(rangeKey) {
			q.numRepeats++
			continue
		}
		key, err := storage.ParseItemKey(q.bucket.ID, rangeKey)
		if err != nil {
			return 0, fmt.Errorf("index %q has a corrupt entry: %w", q.index.Name, err)
		}
		positions = append(positions, i)
		req.Keys = append(req.Keys, &pb.ItemKey{PartitionKey: key.Partition, SortKey: key.Sort})
	}
	if len(req.Keys) == 0 {
		return len(entries), nil
	}
	if isGuarded(ctx, q.bucket) { // a stale entry can have the key of an invalid item
		ctx = metadata.WithTableAccess(ctx)
	}
	batch, err := q.kv.BatchGet(ctx, req)
	if err != nil {
		return 0, err
	}
	for i, result := range batch.GetResults() {
		at := positions[i]
		if len(q.items) == q.limit {
			return at, nil
		}
		got := result.GetOk()
		if got == nil { // the read failed, or the item exceeded the batch's memory budget
			got, err = q.kv.Get(ctx, &pb.GetRequest{Bucket: req.Bucket, Key: req.Keys[i], Options: req.Options})
			if err != nil {
				return at, err
			}
		}
		item := &pb.Item{Key: req.Keys[i], Versions: got.Versions, Context: got.Context}
		q.maxItemBytes = max(q.maxItemBytes, proto.Size(item))
		if q.acceptCandidate(entries[at], item) && !q.addItem(ctx, item) {
			return at, nil
		}
	}
	return len(entries), nil
}

func (q *indexQuery) wasReturned(rangeKey []byte) bool {
	return len(q.returned) > 0 && q.returned[sha256.Sum256(rangeKey)]
}

// acceptCandidate reports whether item belongs in the results at the position of entry, and counts the
// entry otherwise. A version of the item must still have exactly the entry's term. Any other term has its
// own entry, so it does not count here even if it is within the query's bounds.
//
// In an index with a wildcard, the entry must also be the item's first in the whole query. That rule
// returns the item once, although a page token does not list the items of earlier pages.
func (q *indexQuery) acceptCandidate(entry []byte, item *pb.Item) bool {
	d := q.index.Definition
	_, rangeKey, _ := d.SplitEntry(entry)
	// firstEntries returns the first entry in r of each version, or nil for a version that has none.
	firstEntries := func(r index.Range) (entries [][]byte) {
		for _, v := range item.GetVersions() {
			entries = append(entries, d.FirstEntry(v.GetValue(), rangeKey, r))
		}
		return entries
	}
	isEntry := func(actual []byte) bool { return bytes.Equal(actual, entry) }
	firsts := firstEntries(q.queryRange)
	matched := slices.ContainsFunc(firsts, isEntry) ||
		d.HasWildcard() && slices.ContainsFunc(firstEntries(index.Range{Start: entry}), isEntry)
	q.RecordQueryCandidate(matched)
	if !matched {
		q.numStaleEntries++
		return false
	}
	if !d.HasWildcard() {
		return true
	}
	isEarlier := func(other []byte) bool { return other != nil && q.queryRange.Compare(other, entry) < 0 }
	isRepeat := q.wasReturned(rangeKey) || slices.ContainsFunc(firsts, isEarlier)
	q.returned[sha256.Sum256(rangeKey)] = true
	if isRepeat {
		q.numRepeats++
	}
	return !isRepeat
}

// addItem adds an item to the response. It returns false if the item does not fit.
func (q *indexQuery) addItem(ctx context.Context, item *pb.Item) bool {
	if q.keysOnly {
		item.Context = nil // a context must cover only values that the client has seen
		for _, v := range item.Versions {
			v.Value = nil
		}
	}
	size := q.responseBytes + proto.Size(item)
	if len(q.items) > 0 && size > admission.LargeMessageBytes &&
		(size > targetResponseBytes || !q.kv.gate.TryReserveMemory(ctx, size)) {
		return false
	}
	q.items, q.responseBytes = append(q.items, item), size
	return true
}
