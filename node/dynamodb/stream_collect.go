package dynamodb

import (
	"context"
	"iter"
	"slices"
	"strconv"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/node/dynamodb/stream"
	"github.com/starling-db/starling/node/kv"
)

// A publisher reads the entries of the stream index and then their items. An index query would omit an item
// whose entry moves in between, as it does when the item's first records are removed.

// maxCollectedBytes limits the stored values of a page, which can be far larger than their records.
const maxCollectedBytes = 2 * maxBatchBytes

// pendingItem is an item with pending records.
type pendingItem struct {
	key client.Key
	// stored and backlog hold the result of a read, if there was one.
	stored  []client.Version
	backlog stream.Backlog
	// mark is the ID of the last record that the item must lose, or "".
	mark string
}

// pendingPage is a part of a pass.
type pendingPage struct {
	items []pendingItem
	// last is the last index entry that the page covers, or nil if none follows.
	last []byte
}

// shardEntries returns the index entries of a shard's items whose first record is no later than limit.
//
// The entries are sorted by the time of that record. Pages thus begin with the oldest records, and the
// backlog of a partition key need not fit in memory.
func shardEntries(t *tableInfo, shard int, limit causal.HLC) index.Range {
	bounds := client.IndexRange{
		From: &client.IndexBound{Value: strconv.Itoa(shard)}, To: &client.IndexBound{Value: stream.IndexTerm(shard, limit)},
	}
	if limit == causal.MaxHLC && shard == t.Stream.NumShards()-1 {
		bounds.To = nil // an earlier stream of the table may have had more shards
	}
	entries, _ := entryRange(t.bucket.StreamIndex, bounds) // both bounds are numbers
	return entries
}

// collect reads the next page of the pass: the items whose unpublished records fit in one batch.
func (p *publisher) collect(ctx context.Context, t *tableInfo, head stream.Head) (page pendingPage, _ error) {
	entries := shardEntries(t, p.shard, causal.MaxHLC)
	if p.pass.resume != nil {
		entries = entries.After(p.pass.resume)
	}
	found, err := p.node.StreamCandidates(ctx, t.bucket, entries, maxBatchItems)
	if err != nil {
		return page, err
	}
	candidates, err := distinctCandidates(t, found.Entries)
	if err != nil {
		return page, err
	}
	room, memory := p.batchRoom(), maxCollectedBytes
	for c, err := range p.readCandidates(ctx, t, candidates, func(streamCandidate) bool { return false }) {
		if err != nil {
			return page, err
		}
		b, invalid := stream.ParseValue(storedValue(c.stored)) // an invalid value is not the adapter's
		if invalid == nil && p.mustHandle(b) {
			room -= batchBytes(p.unpublished(b, head))
			memory -= storedBytes(c.stored)
			if len(page.items) > 0 && (room < 0 || memory < 0) {
				return page, nil
			}
			page.items = append(page.items, pendingItem{key: c.key, stored: c.stored, backlog: b})
		}
		page.last = c.entry
	}
	page.last = nil
	if !found.Exhausted {
		page.last = found.Entries[len(found.Entries)-1]
	}
	return page, nil
}

// mustHandle reports whether b has records that this shard must publish, or discard because their stream
// has ended. An entry that such a stream has left can lead to an item whose new records are in another shard.
func (p *publisher) mustHandle(b stream.Backlog) bool {
	if b.Stream == p.log.Stream.ID {
		return len(b.Records) > 0 && b.Shard == p.shard
	}
	return len(b.Records) > 0 && b.Stream < p.log.Stream.ID
}

// streamCandidate is an entry of the stream index, which may be stale.
type streamCandidate struct {
	entry  []byte
	key    client.Key
	stored []client.Version // set by readCandidates
}

// distinctCandidates returns the first entry of each item. An item has several if its replicas differ, or if
// a transaction has locked it.
func distinctCandidates(t *tableInfo, entries [][]byte) (candidates []streamCandidate, _ error) {
	seen := map[string]bool{}
	for _, entry := range entries {
		_, rangeKey, _ := t.bucket.StreamIndex.Definition.SplitEntry(entry)
		if seen[string(rangeKey)] {
			continue
		}
		seen[string(rangeKey)] = true
		partitionKey, sortKey, err := kv.ParseRangeKey(t.bucket.ID, rangeKey)
		if err != nil {
			return nil, err
		}
		candidates = append(candidates, streamCandidate{entry: entry, key: client.Key{Partition: partitionKey, Sort: sortKey}})
	}
	return candidates, nil
}

// readCandidates yields the candidates in order, each with the result of a linearizable read. Before each
// call to the node, it drops the remaining candidates for which skip is true.
func (p *publisher) readCandidates(
	ctx context.Context, t *tableInfo, rest []streamCandidate, skip func(streamCandidate) bool,
) iter.Seq2[streamCandidate, error] {
	return func(yield func(streamCandidate, error) bool) {
		size, maxItemBytes := firstCandidateBatch, 1
		for {
			if rest = slices.DeleteFunc(rest, skip); len(rest) == 0 {
				return
			}
			results, err := p.readPrefix(ctx, t, rest[:min(size, len(rest))])
			if err != nil {
				yield(streamCandidate{}, err)
				return
			}
			p.noteProgress()
			for i, stored := range results {
				c := rest[i]
				c.stored = stored
				maxItemBytes = max(maxItemBytes, storedBytes(stored))
				if !yield(c, nil) {
					return
				}
			}
			rest = rest[len(results):]
			size = min(maxCandidateBatch, 1+maxBatchBytes/maxItemBytes)
		}
	}
}

// readPrefix reads at least the first candidate.
func (p *publisher) readPrefix(ctx context.Context, t *tableInfo, candidates []streamCandidate) (results [][]client.Version, _ error) {
	keys := make([]client.Key, len(candidates))
	for i, c := range candidates {
		keys[i] = c.key
	}
	batchCtx, cancel := context.WithTimeout(ctx, p.node.Config.RequestTimeout)
	defer cancel()
	batch, _ := p.tryBatchGet(batchCtx, t, keys, maxCollectedBytes) // Get reports an error that persists
	for _, stored := range batch {
		if stored == nil {
			break
		}
		results = append(results, stored.Versions)
	}
	if len(results) > 0 {
		return results, nil
	}
	first, err := p.client.Get(ctx, t.Name, candidates[0].key)
	if err != nil {
		return nil, err
	}
	return [][]client.Version{first.Versions}, nil
}
