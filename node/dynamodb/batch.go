package dynamodb

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

const (
	maxBatchWrites = 25
	maxBatchReads  = 100
	// maxBatchGetBytes is the total item size above which BatchGetItem leaves keys unprocessed.
	maxBatchGetBytes = 16 << 20
	// maxBatchGetJSONBytes does the same for their JSON, to bound the memory of the response.
	maxBatchGetJSONBytes = 2 * maxBatchGetBytes
	// batchGetConcurrency is the number of items that BatchGetItem reads in parallel. Memory is
	// reserved only after an item is read, so this also limits the memory used without a
	// reservation. See also wideReads.
	batchGetConcurrency = 8
)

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

type batchGetItemInput struct {
	RequestItems map[string]keysAndAttributes `check:"required,min=1,max=100"`
	capacityParams
}

type keysAndAttributes struct {
	Keys []attr.Item `check:"required,min=1"`
	projectionParams
	ConsistentRead bool `json:",omitempty"`
}

// batchRead is one parsed read of a BatchGetItem request, with its result. It keeps the original
// key, because the response returns it in UnprocessedKeys if the client must retry the read.
type batchRead struct {
	itemRead
	tableName   string
	originalKey attr.Item
	item        json.RawMessage
	itemSize    int
}

func (r *request) parseBatchReads(ctx context.Context, in *batchGetItemInput) (reads []*batchRead, _ error) {
	for _, name := range slices.Sorted(maps.Keys(in.RequestItems)) {
		params := in.RequestItems[name]
		if len(reads)+len(params.Keys) > maxBatchReads {
			return nil, invalidf("Too many items requested for the BatchGetItem call (maximum %d)", maxBatchReads)
		}
		read, err := r.parseGet(ctx, &getParams{name, params.Keys[0], params.projectionParams})
		if err != nil {
			return nil, err
		}
		for _, key := range params.Keys {
			if read.key, err = read.table.ParseKey(key); err != nil {
				return nil, asValidationError(err)
			}
			reads = append(reads, &batchRead{itemRead: read, tableName: name, originalKey: key})
		}
	}
	return reads, checkDistinct(reads, attr.DuplicateKeys)
}

var errBatchFull = errorf(throttled, "the response has reached its size limit")

// executeBatchReads reads the items, stores each result in its batchRead, and returns one error per
// read. If the response becomes too large, the remaining reads get errBatchFull.
func (r *request) executeBatchReads(ctx context.Context, reads []*batchRead) []error {
	errs, size := slices.Repeat([]error{errBatchFull}, len(reads)), 0
	itemBytes := 0
	for start := 0; start < len(reads); {
		width, release := r.wideReads.acquire(start, size)
		chunk := reads[start:min(start+width, len(reads))]
		stored, readErrs := make([]*client.Result, len(chunk)), make([]error, len(chunk))
		workers.ParallelFor(len(chunk), func(i int) {
			stored[i], readErrs[i] = r.client.Get(ctx, chunk[i].table.Name, chunk[i].key)
		})
		release()
		for i, read := range chunk {
			if readErrs[i] == nil {
				size += storedBytes(stored[i].Versions)
				if size > maxBatchGetJSONBytes || r.reserveResponseMemory(ctx, size) != nil {
					return errs
				}
				read.item, read.itemSize, readErrs[i] = read.project(stored[i])
			}
			itemBytes += read.itemSize
			if itemBytes > maxBatchGetBytes {
				return errs
			}
			errs[start+i] = readErrs[i]
		}
		start += len(chunk)
	}
	return errs
}

func (r *request) batchGetItem(ctx context.Context, in *batchGetItemInput) (any, error) {
	reads, err := r.parseBatchReads(ctx, in)
	if err != nil {
		return nil, err
	}
	errs := r.executeBatchReads(ctx, reads)
	r.closeIfUnhealthy(errs...)
	meter, responses, unprocessed := in.newMeter(), map[string][]json.RawMessage{}, map[string]keysAndAttributes{}
	for name := range in.RequestItems {
		responses[name] = []json.RawMessage{}
	}
	for i, read := range reads {
		params := in.RequestItems[read.tableName]
		if errs[i] != nil {
			params.Keys = append(unprocessed[read.tableName].Keys, read.originalKey)
			unprocessed[read.tableName] = params
			continue
		}
		meter.addRead(read.table, nil, read.itemSize, params.ConsistentRead)
		if read.item != nil {
			responses[read.tableName] = append(responses[read.tableName], read.item)
		}
	}
	return meter.addTo(jsonObject{"Responses": responses, "UnprocessedKeys": unprocessed}), batchError(errs)
}
