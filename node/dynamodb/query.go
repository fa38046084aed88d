package dynamodb

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/index"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/expr"
	"github.com/starling-db/starling/node/kv"
)

type queryInput struct {
	pageParams
	KeyConditionExpression     *string
	KeyConditions, QueryFilter map[string]expr.Comparison
	ScanIndexForward           *bool
}

// queryPage builds the response to one Query request.
type queryPage struct {
	*page
	keyCondition *expr.Condition
	keys         keyRange
	reverse      bool
}

func (r *request) query(ctx context.Context, in *queryInput) (any, error) {
	q, err := r.parseQuery(ctx, in)
	switch {
	case err != nil:
		return nil, err
	case q.index == nil:
		return q.fill(ctx, q.queryTable(ctx), q.keyCondition)
	case in.ConsistentRead:
		return q.fill(ctx, func(yield func(client.Page, error) bool) { yield(q.readLocalIndexConsistently(ctx)) }, nil)
	}
	bounds := q.keys.indexRange()
	bounds.Reverse = q.reverse
	return q.fillFromIndex(ctx, bounds)
}

func (r *request) parseQuery(ctx context.Context, in *queryInput) (q *queryPage, err error) {
	p := expr.NewParser(in.ExpressionAttributeNames, in.ExpressionAttributeValues)
	q = &queryPage{
		reverse: in.ScanIndexForward != nil && !*in.ScanIndexForward,
		keyCondition: cmp.Or(p.Condition("KeyConditionExpression", in.KeyConditionExpression),
			p.LegacyConditions("KeyConditions", in.KeyConditions, "")),
	}
	legacyFilter := p.LegacyConditions("QueryFilter", in.QueryFilter, in.ConditionalOperator)
	if q.page, err = r.newPage(ctx, &in.pageParams, p, legacyFilter); err != nil {
		return nil, err
	}
	if q.keyCondition == nil {
		return nil, invalidf("either KeyConditionExpression or KeyConditions is required")
	}
	key := q.table.Key
	if q.index != nil {
		key = q.index.Key
	}
	if q.keys, err = parseKeyCondition(q.keyCondition, key); err != nil {
		return nil, asValidationError(err)
	}
	if slices.ContainsFunc(q.filter.Attributes(), key.HasAttribute) {
		return nil, invalidf("the filter of a query cannot use key attributes; use the key condition instead")
	}
	if start := in.ExclusiveStartKey; start != nil && !(key.IsPresentIn(start) && q.keyCondition.Matches(start)) {
		return nil, errStartKeyOutOfRange
	}
	return q, nil
}

var errStartKeyOutOfRange = invalidf("ExclusiveStartKey is incomplete, or lies outside the requested range or segment")

// queryTable reads the items of one partition key that follow ExclusiveStartKey.
func (q *queryPage) queryTable(ctx context.Context) clientPageSeq {
	bounds, resumes := q.keys.sortKeyRange(), q.in.ExclusiveStartKey != nil
	if bounds.Reverse = q.reverse; resumes && q.reverse {
		bounds.To = q.startKey.Sort
	} else if resumes {
		bounds.From = q.startKey.Sort
	}
	if q.limit > 0 {
		// Read one extra item. The range is inclusive, so its first item may have to be discarded:
		// it may equal ExclusiveStartKey or the bound of a < or > condition.
		bounds.Limit = min(q.limit, maxPageBytes) + 1
	}
	isStartKey := func(item client.Item) bool { return resumes && bytes.Equal(item.Key.Sort, q.startKey.Sort) }
	return func(yield func(client.Page, error) bool) {
		for native, err := range q.client.Query(ctx, q.table.Name, q.keys.equalityValues[0].KeyBytes(), bounds) {
			if native.Items = slices.DeleteFunc(native.Items, isStartKey); !yield(native, err) {
				return
			}
		}
	}
}

// fillFromIndex fills the page from the part of the secondary index that follows ExclusiveStartKey.
func (p *page) fillFromIndex(ctx context.Context, bounds client.IndexRange) (any, error) {
	if bounds.Limit = p.limit; p.in.ExclusiveStartKey != nil {
		native, _ := p.table.bucket.Index(p.index.Name) // newTableInfo has checked that it exists
		entries, err := native.Definition.Range(index.Condition{
			Equal: bounds.Equal, From: (*index.Bound)(bounds.From), To: (*index.Bound)(bounds.To), Prefix: bounds.Prefix,
		})
		if err != nil {
			return nil, asValidationError(err)
		}
		entries.Reverse = bounds.Reverse
		token, ok := kv.IndexTokenAfter(p.table.bucket.ID, native, entries,
			p.startKey.Partition, p.startKey.Sort, p.in.ExclusiveStartKey.Encode())
		if !ok {
			return nil, errStartKeyOutOfRange
		}
		bounds.Resume = token
	}
	return p.fill(ctx, p.readIndex(ctx, bounds), nil)
}

// readIndex reads the bucket's secondary index in batches of bounds.Limit items. One batch may not
// fill the page, because the caller skips items whose index key Starling accepts but DynamoDB does
// not, such as an empty string.
func (p *page) readIndex(ctx context.Context, bounds client.IndexRange) clientPageSeq {
	return func(yield func(client.Page, error) bool) {
		for {
			for native, err := range p.client.Indexes(p.table.Name).Query(ctx, p.index.Name, bounds) {
				if bounds.Resume = native.Resume; !yield(native, err) || len(native.Resume) == 0 {
					return
				}
			}
		}
	}
}

// localIndexEntry is an item together with its sort key in a local secondary index.
type localIndexEntry struct {
	client.Item
	indexKey []byte
	size     int // the bytes that the item counts toward maxPageBytes
}

// compareEntries orders entries by index sort key and then by table sort key, as the bucket's index
// does, in the direction of the query.
func (q *queryPage) compareEntries(a, b localIndexEntry) int {
	if q.reverse {
		a, b = b, a
	}
	return cmp.Or(bytes.Compare(a.indexKey, b.indexKey), bytes.Compare(a.Key.Sort, b.Key.Sort))
}

// readLocalIndexConsistently implements ConsistentRead for a local secondary index. A query on the
// bucket's index can miss an item that is being written, so this function instead reads all items
// with the partition key and sorts them by index key. It keeps only the matches that fit on this
// page.
func (q *queryPage) readLocalIndexConsistently(ctx context.Context) (sorted client.Page, _ error) {
	var entries []localIndexEntry
	name, start := q.index.Key.Sort[0].Name, q.in.ExclusiveStartKey
	collect := func(stored client.Item, item attr.Item) bool {
		if !q.index.Contains(item) || !q.keyCondition.Matches(item) {
			return true
		}
		// Keep only the projected attributes. The others do not count toward the page's size limit,
		// so that limit would not bound their memory.
		if item = q.fetchedAttributes(item); !q.fetchesWholeItems {
			stored.Versions[0].Value = item.Encode()
		}
		e := localIndexEntry{stored, item[name].KeyBytes(), item.Size()}
		if start == nil || q.compareEntries(e, localIndexEntry{client.Item{Key: q.startKey}, start[name].KeyBytes(), 0}) > 0 {
			entries = append(entries, e)
		}
		return true
	}
	for native, err := range q.client.Query(ctx, q.table.Name, q.keys.equalityValues[0].KeyBytes(), client.Range{}) {
		if err == nil {
			_, err = q.readItems(ctx, native, collect)
		}
		if err != nil {
			return sorted, err
		}
		entries = q.firstPageOf(entries)
	}
	for _, e := range entries {
		sorted.Items = append(sorted.Items, e.Item)
	}
	return sorted, nil
}

// firstPageOf sorts entries and drops those that do not fit on one page.
func (q *queryPage) firstPageOf(entries []localIndexEntry) []localIndexEntry {
	slices.SortFunc(entries, q.compareEntries)
	size := 0
	for i, e := range entries {
		if size += e.size; q.reachesLimit(i+1, size) {
			return slices.Delete(entries, i+1, len(entries))
		}
	}
	return entries
}
