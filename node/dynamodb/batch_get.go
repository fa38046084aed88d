package dynamodb

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/transport/inprocess"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/kv"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	maxBatchReads = 100
	// maxBatchGetBytes is the total item size above which BatchGetItem leaves keys unprocessed.
	maxBatchGetBytes = 16 << 20
	// maxBatchGetJSONBytes does the same for their JSON, to bound the memory of the response.
	maxBatchGetJSONBytes = 2 * maxBatchGetBytes
	// Memory is reserved only after items are read, so two limits bound the memory that has no reservation.
	// batchGetConcurrency is the number of calls that a request makes in parallel, and maxUnreservedBatchBytes
	// is the total size of the responses of parallel BatchGet calls.
	batchGetConcurrency     = 8
	maxUnreservedBatchBytes = 4 << 20
	// maxBatchGetWait limits the time for BatchGet calls, in which a slow item can hold up the others. It leaves
	// time to read the items singly.
	maxBatchGetWait = 2 * time.Second
)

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
	err         error
	isCharged   bool // a BatchGet call has charged the key to the user's rate quota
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

type batchGetItemOutput struct {
	Responses        map[string][]json.RawMessage `json:",omitzero"`
	UnprocessedKeys  map[string]keysAndAttributes
	ConsumedCapacity []*consumedCapacity `json:",omitempty"`
}

func (r *request) batchGetItem(ctx context.Context, in *batchGetItemInput) (any, error) {
	reads, err := r.parseBatchReads(ctx, in)
	if err != nil {
		return nil, err
	}
	r.executeBatchReads(ctx, reads)
	out := batchGetItemOutput{Responses: map[string][]json.RawMessage{}, UnprocessedKeys: map[string]keysAndAttributes{}}
	for name := range in.RequestItems {
		out.Responses[name] = []json.RawMessage{}
	}
	meter, errs := in.newMeter(), make([]error, len(reads))
	for i, read := range reads {
		params := in.RequestItems[read.tableName]
		if errs[i] = read.err; read.err != nil {
			params.Keys = append(out.UnprocessedKeys[read.tableName].Keys, read.originalKey)
			out.UnprocessedKeys[read.tableName] = params
			continue
		}
		meter.addRead(read.table, nil, read.itemSize, params.ConsistentRead)
		if read.item != nil {
			out.Responses[read.tableName] = append(out.Responses[read.tableName], read.item)
		}
	}
	out.ConsumedCapacity = meter.tables
	r.closeIfUnhealthy(errs...)
	return out, batchError(errs)
}

var errBatchFull = errorf(throttled, "the response has reached its size limit")

// executeBatchReads stores the result of each read in it. If the response becomes too large, the remaining
// reads fail with errBatchFull.
//
// It reads each table with one BatchGet call, and then uses Get for every item that those calls have not
// returned. An item's errors and retries are therefore those of GetItem, even though a BatchGet call fails as a
// whole if one of its keys is forbidden.
func (r *request) executeBatchReads(ctx context.Context, reads []*batchRead) {
	for _, read := range reads {
		read.err = errBatchFull
	}
	b := batchReader{request: r}
	if b.readTables(ctx, groupByTable(reads)) {
		b.readSingly(ctx, slices.DeleteFunc(slices.Clone(reads), func(read *batchRead) bool {
			return !errors.Is(read.err, errBatchFull)
		}))
	}
}

// groupByTable returns the reads of each table that has more than one.
func groupByTable(reads []*batchRead) (groups [][]*batchRead) {
	for _, read := range reads {
		i := slices.IndexFunc(groups, func(g []*batchRead) bool { return g[0].table == read.table })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], read)
	}
	return slices.DeleteFunc(groups, func(g []*batchRead) bool { return len(g) == 1 })
}

// batchReader applies the size limits of a response to the reads of a batch.
type batchReader struct {
	*request
	jsonBytes, itemBytes int // of the items read so far
}

// readTables makes one BatchGet call for each group of reads. It returns false if the response is full.
func (b *batchReader) readTables(ctx context.Context, groups [][]*batchRead) bool {
	batchCtx, cancel := context.WithTimeout(ctx, maxBatchGetWait)
	defer cancel()
	for chunk := range slices.Chunk(groups, batchGetConcurrency) {
		stored := make([][]*client.Result, len(chunk))
		workers.ParallelFor(len(chunk), func(i int) {
			keys := make([]client.Key, len(chunk[i]))
			for k, read := range chunk[i] {
				keys[k] = read.key
			}
			var err error
			stored[i], err = b.tryBatchGet(batchCtx, chunk[i][0].table, keys, maxUnreservedBatchBytes/len(chunk))
			for _, read := range chunk[i] {
				read.isCharged = err == nil
			}
		})
		for i, group := range chunk {
			for k, result := range stored[i] {
				if result != nil && !b.add(ctx, group[k], result) {
					return false
				}
			}
		}
	}
	return true
}

// readSingly makes one Get call for each read, until the response is full.
func (b *batchReader) readSingly(ctx context.Context, reads []*batchRead) {
	for chunk := range slices.Chunk(reads, batchGetConcurrency) {
		stored, errs := make([]*client.Result, len(chunk)), make([]error, len(chunk))
		workers.ParallelFor(len(chunk), func(i int) { stored[i], errs[i] = b.get(ctx, chunk[i]) })
		for i, read := range chunk {
			if errs[i] != nil {
				read.err = errs[i]
			} else if !b.add(ctx, read, stored[i]) {
				return
			}
		}
	}
}

// get reads one item. If a BatchGet call has paid for its key, it charges the user's rate quota only for the value.
func (b *batchReader) get(ctx context.Context, read *batchRead) (*client.Result, error) {
	if !read.isCharged {
		return b.client.Get(ctx, read.table.Name, read.key)
	}
	stored, err := b.client.Get(admission.WithoutRateQuota(ctx), read.table.Name, read.key)
	if err == nil {
		b.node.ChargeBytes(ctx, storedBytes(stored.Versions))
	}
	return stored, err
}

// add completes a read with its stored item. It returns false if the item does not fit in the response.
func (b *batchReader) add(ctx context.Context, read *batchRead, stored *client.Result) bool {
	b.jsonBytes += storedBytes(stored.Versions)
	if b.jsonBytes > maxBatchGetJSONBytes || b.reserveResponseMemory(ctx, b.jsonBytes) != nil {
		return false
	}
	item, size, err := read.project(stored)
	if b.itemBytes += size; b.itemBytes > maxBatchGetBytes {
		return false
	}
	read.item, read.itemSize, read.err = item, size, err
	return true
}

// tryBatchGet makes one BatchGet call whose response has about limitBytes at most. It bypasses the client, which
// would go on to fetch the remaining items. Unless the whole call fails, it returns one result per key, which is nil
// if the item did not fit or could not be read. The results have only the values and dots of their versions, and
// the caller must not modify the bytes of a value.
func (a *api) tryBatchGet(ctx context.Context, t *tableInfo, keys []client.Key, limitBytes int) ([]*client.Result, error) {
	request := &pb.BatchGetRequest{Bucket: t.Name, Keys: make([]*pb.ItemKey, len(keys))}
	for i, key := range keys {
		request.Keys[i] = &pb.ItemKey{PartitionKey: key.Partition, SortKey: key.Sort}
	}
	ctx = kv.WithBatchReadLimit(ctx, limitBytes)
	reply, err := pb.NewKVClient(adapterConn{a.node.Conn}).BatchGet(ctx, request, inprocess.ShareItems{})
	if err != nil {
		return nil, err
	}
	results := make([]*client.Result, len(keys))
	for i, result := range reply.GetResults() {
		if result.GetOk() == nil {
			continue
		}
		results[i] = new(client.Result)
		for _, v := range result.GetOk().GetVersions() {
			dot := client.Dot{Actor: client.Actor(v.GetDot().GetActor()), HLC: client.HLC(v.GetDot().GetHlc())}
			results[i].Versions = append(results[i].Versions, client.Version{Value: v.GetValue(), Dot: dot})
		}
	}
	return results, nil
}
