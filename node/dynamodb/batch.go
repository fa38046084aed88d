package dynamodb

import (
	"context"
	"maps"
	"slices"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

const maxBatchWrites = 25

// isRetryable reports whether err is a transient failure that had no effect. A batch returns the
// affected item as unprocessed.
func isRetryable(err error) bool {
	return hasErrorType(err, throttled) || hasErrorType(err, serviceUnavailable) ||
		hasErrorType(err, transactionConflict)
}

// batchError returns the error of a whole batch, given the error of each item. As in DynamoDB,
// retryable errors fail the batch only if no item was processed. So does a full table.
func batchError(errs []error) error {
	anyProcessed := slices.Contains(errs, nil)
	isFatal := func(err error) bool {
		return err != nil && !isRetryable(err) && !(anyProcessed && toAPIError(err).isBucketQuota)
	}
	if i := slices.IndexFunc(errs, isFatal); i >= 0 {
		return errs[i]
	}
	if anyProcessed {
		return nil
	}
	return replaceErrorType(errs[0], transactionConflict, throttled)
}

type batchWriteItemInput struct {
	RequestItems map[string][]batchWriteRequest `check:"required,min=1,max=25"`
	writeStatsParams
}

type batchWriteRequest struct {
	PutRequest *struct {
		Item attr.Item `check:"required"`
	} `json:",omitempty"`
	DeleteRequest *struct {
		Key attr.Item `check:"required"`
	} `json:",omitempty"`
}

// batchWrite is one parsed write of a BatchWriteItem request. It keeps the original parameters,
// because the response returns them in UnprocessedItems if the client must retry the write.
type batchWrite struct {
	*itemWrite
	tableName string
	original  batchWriteRequest
}

func (r *request) parseBatchWrites(ctx context.Context, in *batchWriteItemInput) (writes []batchWrite, _ error) {
	for _, name := range slices.Sorted(maps.Keys(in.RequestItems)) {
		if n := len(in.RequestItems[name]); n == 0 || len(writes)+n > maxBatchWrites {
			return nil, invalidf("RequestItems must have at least one write per table, and at most %d in total", maxBatchWrites)
		}
		for _, original := range in.RequestItems[name] {
			spec := writeSpec{writeParams: writeParams{TableName: name}}
			switch {
			case !exactlyOne(original.PutRequest != nil, original.DeleteRequest != nil):
				return nil, invalidf("each write must have either PutRequest or DeleteRequest")
			case original.PutRequest != nil:
				spec.kind, spec.itemOrKey = kindPut, original.PutRequest.Item
			default:
				spec.kind, spec.itemOrKey = kindDelete, original.DeleteRequest.Key
			}
			w, err := r.parseWrite(ctx, spec, in.writeStatsParams)
			if err != nil {
				return nil, err
			}
			writes = append(writes, batchWrite{w, name, original})
		}
	}
	return writes, checkDistinct(writes, attr.DuplicateKeys)
}

func (r *request) batchWriteItem(ctx context.Context, in *batchWriteItemInput) (any, error) {
	writes, err := r.parseBatchWrites(ctx, in)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(writes, func(w batchWrite) bool { return w.kind != kindDelete }) {
		ctx = r.node.WithPacing(ctx)
	}
	changes, errs := make([]itemChange, len(writes)), make([]error, len(writes))
	workers.ParallelFor(len(writes), func(i int) { changes[i], errs[i] = r.blindWrite(ctx, writes[i].itemWrite) })
	if err := batchError(errs); err != nil {
		if slices.ContainsFunc(errs, func(err error) bool {
			return err == nil || hasErrorType(err, internalServerError)
		}) {
			return nil, internalf("the batch may have been written in part: %s", toAPIError(err).Message)
		}
		return nil, err
	}
	r.closeIfUnhealthy(errs...)
	meter, unprocessed := in.newMeter(), map[string][]batchWriteRequest{}
	var processed []*itemWrite
	for i, w := range writes {
		if errs[i] != nil {
			unprocessed[w.tableName] = append(unprocessed[w.tableName], w.original)
		} else {
			meter.addWrite(w.table, changes[i])
			processed = append(processed, w.itemWrite)
		}
	}
	return meter.addTo(addCollectionMetrics(jsonObject{"UnprocessedItems": unprocessed}, processed)), nil
}
