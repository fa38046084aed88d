package dynamodb

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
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
	// A global index can have the table's partition key at any position in its own key.
	if i := slices.Index(q.index.Key.Attributes(), q.table.Key.Partition[0]); i >= 0 && i < len(q.keys.equalityValues) {
		ctx = kv.WithIndexPartitionKey(ctx, q.keys.equalityValues[i].KeyBytes())
	}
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

var errStartKeyOutOfRange = invalidf(
	"%s: ExclusiveStartKey is incomplete, or lies outside the requested range or segment", attr.InvalidStartKey)

// queryTable reads the items of one partition key that follow ExclusiveStartKey.
func (q *queryPage) queryTable(ctx context.Context) clientPageSeq {
	ctx = q.withWantedBytes(ctx)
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
	pages := beyondLimit(bounds.Limit, nil, func(limit int, resume []byte) clientPageSeq {
		bounds.Limit = limit
		bounds.Resume = resume
		return q.client.Query(ctx, q.table.Name, q.keys.equalityValues[0].KeyBytes(), bounds)
	})
	return func(yield func(client.Page, error) bool) {
		for native, err := range pages {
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
		entries, err := entryRange(native, bounds)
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
	ctx = p.withWantedBytes(ctx)
	if !p.index.Local { // DynamoDB's global indexes are only eventually consistent
		ctx = kv.WithDegradedIndexReads(ctx)
	}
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

// entryRange returns the ascending range of the entries of ix within bounds.
func entryRange(ix *metadata.Index, bounds client.IndexRange) (index.Range, error) {
	return ix.Definition.Range(index.Condition{
		Equal: bounds.Equal, From: (*index.Bound)(bounds.From), To: (*index.Bound)(bounds.To), Prefix: bounds.Prefix,
	})
}
