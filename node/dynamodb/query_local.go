package dynamodb

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/node/kv"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// A query requests extraCandidates index entries beyond its limit, because some may be stale.
	extraCandidates = 32
	maxCandidates   = 20_000
	// maxCandidateWait limits the wait for index entries, to leave time for reading the partition key.
	maxCandidateWait = 2 * time.Second
	// Candidates are read in batches. The first is small, because the items' sizes are still unknown.
	firstCandidateBatch    = 16
	maxCandidateBatch      = 256
	maxCandidateBatchBytes = 3 * maxPageBytes
)

// localQuery implements ConsistentRead for a local secondary index. It uses one linearizable read of each
// item, and sorts it by the index key that it has then. An item whose index key changes during
// the query is thus neither missed nor repeated.
type localQuery struct {
	*queryPage
	native       *metadata.Index
	partitionKey []byte
	bounds       index.Range // the index entries that match and follow ExclusiveStartKey

	matches      []localMatch // sorted, and no more than fit on the page
	isFull       bool         // matches fills the page
	maxItemBytes int
}

// localMatch is an item together with its entry in a local secondary index.
type localMatch struct {
	client.Item
	entry []byte
	size  int // the bytes that the item counts toward maxPageBytes
}

// readLocalIndexConsistently returns the items of the page, in order.
func (q *queryPage) readLocalIndexConsistently(ctx context.Context) (sorted client.Page, err error) {
	l, err := newLocalQuery(q)
	if err != nil {
		return sorted, err
	}
	request := &pb.QueryRequest{Bucket: q.table.Name, PartitionKey: l.partitionKey}
	if err := q.node.CheckRequest(ctx, pb.KV_Query_FullMethodName, request); err != nil {
		return sorted, err
	}
	complete, err := l.readCandidates(ctx)
	if err == nil && !complete {
		err = l.readPartitionKey(ctx)
	}
	for _, m := range l.matches {
		sorted.Items = append(sorted.Items, m.Item)
	}
	return sorted, err
}

func newLocalQuery(q *queryPage) (l *localQuery, err error) {
	l = &localQuery{queryPage: q, partitionKey: q.keys.equalityValues[0].KeyBytes()}
	l.native, _ = q.table.bucket.Index(q.index.Name) // newTableInfo has checked that it exists
	if l.bounds, err = entryRange(l.native, q.keys.indexRange()); err != nil {
		return nil, asValidationError(err)
	}
	l.bounds.Reverse = q.reverse
	if start := q.in.ExclusiveStartKey; start != nil {
		entry, ok := l.entryOf(q.startKey, start.Encode())
		if !ok {
			return nil, errStartKeyOutOfRange
		}
		l.bounds = l.bounds.After(entry)
	}
	return l, nil
}

func (l *localQuery) entryOf(key client.Key, value []byte) (entry []byte, ok bool) {
	term, ok := l.native.Definition.AppendTerm(nil, value)
	return kv.AppendRangeKey(term, l.table.bucket.ID, key.Partition, key.Sort), ok
}

// readCandidates reads the items that are in doubt, and then those of the index entries until the page
// is full. complete is false if the owners' indexes do not determine the page.
func (l *localQuery) readCandidates(ctx context.Context) (complete bool, err error) {
	fetchCtx, cancel := context.WithTimeout(ctx, maxCandidateWait)
	defer cancel()
	found, err := l.node.LinearizableIndexCandidates(fetchCtx, l.table.bucket, l.native, l.partitionKey, l.bounds, l.entryLimit())
	if err != nil {
		return false, nil // readPartitionKey reports an error that persists
	}
	keys := found.InDoubt
	for _, entry := range found.Entries {
		_, key, _ := l.native.Definition.SplitEntry(entry)
		keys = append(keys, key)
	}
	seen := map[string]bool{}
	smallBatchesUntil := 0
	for next := 0; next < len(keys); {
		first := next
		size := l.batchSize(len(found.InDoubt) - next)
		if next < smallBatchesUntil {
			size = min(size, firstCandidateBatch)
		}
		var batch [][]byte
		for ; next < len(keys) && len(batch) < size; next++ {
			key := keys[next]
			if !seen[string(key)] && !l.hasOtherPartitionKey(key) {
				batch = append(batch, key)
			}
			seen[string(key)] = true
		}
		items, err := l.readBatch(ctx, batch)
		if errors.Is(err, errIncompleteBatch) {
			for _, key := range batch {
				delete(seen, string(key))
			}
			smallBatchesUntil = next
			next = first
			continue
		}
		if err != nil {
			return false, err
		}
		if err := l.collect(ctx, items); err != nil {
			return false, err
		}
		if numEntries := next - len(found.InDoubt); numEntries > 0 && l.endsBy(found.Entries[numEntries-1]) {
			return true, nil
		}
	}
	return found.Exhausted, nil
}

var errIncompleteBatch = errors.New("the batch must be read in smaller parts")

// readBatch is like readRangeKeys, but bounds the memory of a large batch, whose items may be far larger
// than the earlier ones.
func (l *localQuery) readBatch(ctx context.Context, rangeKeys [][]byte) ([]client.Item, error) {
	if len(rangeKeys) <= firstCandidateBatch {
		return l.readRangeKeys(ctx, l.table, rangeKeys)
	}
	keys, err := l.table.parseRangeKeys(rangeKeys)
	if err != nil {
		return nil, err
	}
	results, err := l.tryBatchGet(ctx, l.table, keys, maxCandidateBatchBytes)
	if err != nil || slices.Contains(results, nil) {
		return nil, errIncompleteBatch // a small batch reports an error that persists
	}
	items := make([]client.Item, len(keys))
	for i, stored := range results {
		items[i] = client.Item{Key: keys[i], Versions: stored.Versions}
	}
	return items, nil
}

// hasOtherPartitionKey detects a candidate that only shares the ring token, or whose value a native
// client has written under the wrong key.
func (l *localQuery) hasOtherPartitionKey(rangeKey []byte) bool {
	partitionKey, _, err := kv.ParseRangeKey(l.table.bucket.ID, rangeKey)
	return err == nil && !bytes.Equal(partitionKey, l.partitionKey)
}

func (l *localQuery) entryLimit() int {
	if l.limit > 0 && l.limit < maxCandidates {
		return l.limit + extraCandidates
	}
	return maxCandidates
}

// batchSize returns the number of candidates to read next, given the unread items that are in doubt.
func (l *localQuery) batchSize(numInDoubt int) int {
	size := firstCandidateBatch
	if l.maxItemBytes > 0 {
		size = min(maxCandidateBatch, 1+maxPageBytes/l.maxItemBytes)
	}
	if l.limit > 0 {
		size = min(size, l.limit+max(numInDoubt, 0))
	}
	return size
}

// endsBy reports whether the page is full and has no item beyond entry.
func (l *localQuery) endsBy(entry []byte) bool {
	return l.isFull && l.bounds.Compare(l.matches[len(l.matches)-1].entry, entry) <= 0
}

// readPartitionKey determines the page from all items of the partition key. This also repairs them.
//
// It is the fallback for three cases. No majority of the owners shares a recent leaf hash, as after an
// outage or while they purge many tombstones. Or no majority supplies its leaf history within
// maxCandidateWait: an owner has none if its list of unvoted items overflows, or if it is streaming or
// recounting its leaves. Or the index entries run out before the page is full, for example because more
// than extraCandidates of them are stale.
func (l *localQuery) readPartitionKey(ctx context.Context) error {
	l.matches = nil
	for native, err := range l.client.Query(ctx, l.table.Name, l.partitionKey, client.Range{}) {
		if err != nil {
			return err
		}
		if err := l.collect(ctx, native.Items); err != nil {
			return err
		}
	}
	return nil
}

// collect adds the matching items to l.matches, and drops the matches that no longer fit on the page.
func (l *localQuery) collect(ctx context.Context, items []client.Item) error {
	_, err := l.readItems(ctx, client.Page{Items: items}, func(stored client.Item, item partialItem) bool {
		l.maxItemBytes = max(l.maxItemBytes, len(stored.Versions[0].Value))
		entry, ok := l.entryOf(stored.Key, item.text)
		if !ok || !l.bounds.Contains(entry) || !l.index.Contains(item.attributes) {
			return true
		}
		// Keep only the projected attributes. The others do not count toward the page's size limit,
		// so that limit would not bound their memory.
		item = l.applyIndexProjection(item)
		if !l.fetchesWholeItems {
			stored.Versions[0].Value = item.attributes.Encode()
		}
		l.matches = append(l.matches, localMatch{stored, entry, item.size})
		return true
	})
	slices.SortFunc(l.matches, func(a, b localMatch) int { return l.bounds.Compare(a.entry, b.entry) })
	size := 0
	for i, m := range l.matches {
		size += m.size
		l.isFull = l.reachesLimit(i+1, size)
		if l.isFull {
			l.matches = slices.Delete(l.matches, i+1, len(l.matches))
			break
		}
	}
	return err
}

// parseRangeKeys converts the keys in index entries.
func (t *tableInfo) parseRangeKeys(rangeKeys [][]byte) ([]client.Key, error) {
	keys := make([]client.Key, len(rangeKeys))
	for i, rangeKey := range rangeKeys {
		partitionKey, sortKey, err := kv.ParseRangeKey(t.bucket.ID, rangeKey)
		if err != nil {
			return nil, err
		}
		keys[i] = client.Key{Partition: partitionKey, Sort: sortKey}
	}
	return keys, nil
}

// readRangeKeys reads the items whose keys come from index entries. An absent item has no versions.
func (a *api) readRangeKeys(ctx context.Context, t *tableInfo, rangeKeys [][]byte) ([]client.Item, error) {
	keys, err := t.parseRangeKeys(rangeKeys)
	if err != nil {
		return nil, err
	}
	items := make([]client.Item, len(keys))
	for i, outcome := range a.client.BatchGet(ctx, t.Name, keys) {
		if outcome.Err != nil {
			return nil, outcome.Err
		}
		items[i] = client.Item{Key: keys[i], Versions: outcome.Result.Versions}
	}
	return items, nil
}
