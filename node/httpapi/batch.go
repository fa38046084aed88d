package httpapi

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/jsonscan"
	"github.com/starling-db/starling/internal/encoding/timespan"
)

const (
	maxBatchItems = jsonscan.MaxObjects // enforced by readJSON
	// maxBatchBytes limits the body of a batch request. It is small enough that the Go client
	// passes the batch to the node in one call.
	maxBatchBytes = 4 << 20
)

// overwriteAllContext is the causal context that replaces all versions of an item, as Client.Set does.
var overwriteAllContext = client.ContextFromBytes([]byte("*"))

type putItemJSON struct {
	keyJSON
	valueJSON
	Context   *string `json:"context"`
	RequestID *string `json:"request_id"`
	TTL       *string `json:"ttl"`
}

type deleteItemJSON struct {
	keyJSON
	RequestID *string `json:"request_id"`
}

// batchResultJSON is the result for one item. Exactly one field is set.
type batchResultJSON struct {
	Item    *itemJSON        `json:"item,omitempty"`
	Written *writeResultJSON `json:"written,omitempty"`
	Error   *problem         `json:"error,omitempty"`
}

// decodeBatchItems decodes the items of a batch request and converts them with parse.
func decodeBatchItems[J, T any](ctx context.Context, r *request, parse func(*J) (T, error)) ([]T, error) {
	var body struct {
		Items []*J `json:"items"`
	}
	if err := r.readJSON(ctx, maxBatchBytes, &body); err != nil {
		return nil, err
	}
	count := slices.Index(append(body.Items, nil), nil) // trailing nulls are ignored
	if count < 1 || slices.ContainsFunc(body.Items[count:], func(item *J) bool { return item != nil }) {
		return nil, invalidf("items must be a list of 1 to %d objects", maxBatchItems)
	}
	items := make([]T, count)
	for i := range items {
		var err error
		if items[i], err = parse(body.Items[i]); err != nil {
			return nil, invalidf("items[%d]: %v", i, err)
		}
	}
	return items, nil
}

func (r *request) batchGet(ctx context.Context) error {
	keys, err := decodeBatchItems(ctx, r, (*keyJSON).parse)
	if err != nil {
		return err
	}
	results := make([]batchResultJSON, len(keys))
	for i, o := range r.client.BatchGet(ctx, r.bucket, keys, r.opts...) {
		if o.Err != nil {
			results[i].Error = r.problemFor(o.Err)
			continue
		}
		results[i].Item = new(newItemJSON(keys[i], o.Result))
	}
	return r.sendBatch(results)
}

func (r *request) batchPut(ctx context.Context) error {
	var sawNothing []bool
	items, err := decodeBatchItems(ctx, r, func(in *putItemJSON) (client.PutItem, error) {
		sawNothing = append(sawNothing, in.Context != nil && *in.Context == emptyCausalContext)
		return r.parsePutItem(in)
	})
	if err != nil {
		return err
	}
	if r.expiresMillis != 0 && slices.ContainsFunc(items, func(i client.PutItem) bool { return i.RequestID.IsZero() }) {
		return promiseWithoutID("a request_id in every item")
	}
	if r.queryValues.Has("r") {
		return r.sendBatch(mapSlice(r.client.BatchSet(ctx, r.bucket, items, r.opts...), r.batchWriteResult))
	}
	if slices.Contains(sawNothing, true) && r.contextIsCondition(ctx) {
		return r.sendBatch(r.putSomeIfAbsent(ctx, items, sawNothing))
	}
	return r.sendBatch(mapSlice(r.client.BatchPut(ctx, r.bucket, items, r.opts...), r.batchWriteResult))
}

// putSomeIfAbsent writes items, of which those marked in ifAbsent must not replace a value. They run
// first, so an unconditional write to the same key wins, as it would in either order.
func (r *request) putSomeIfAbsent(ctx context.Context, items []client.PutItem, ifAbsent []bool) []batchResultJSON {
	results := make([]batchResultJSON, len(items))
	put := func(conditional bool, opts ...client.CallOption) {
		var positions []int
		for i := range items {
			if ifAbsent[i] == conditional {
				positions = append(positions, i)
			}
		}
		selected := mapSlice(positions, func(i int) client.PutItem { return items[i] })
		for i, outcome := range r.client.BatchPut(ctx, r.bucket, selected, slices.Concat(r.opts, opts)...) {
			results[positions[i]] = r.batchWriteResult(outcome)
		}
	}
	put(true, client.IfAbsent())
	put(false)
	return results
}

func (r *request) batchDelete(ctx context.Context) error {
	items, err := decodeBatchItems(ctx, r, parseDeleteItem)
	if err != nil {
		return err
	}
	if r.expiresMillis != 0 && slices.ContainsFunc(items, func(i client.DeleteItem) bool { return i.RequestID.IsZero() }) {
		return promiseWithoutID("a request_id in every item")
	}
	return r.sendBatch(mapSlice(r.client.BatchDeleteItems(ctx, r.bucket, items, r.opts...), r.batchWriteResult))
}

func parseDeleteItem(in *deleteItemJSON) (item client.DeleteItem, err error) {
	if item.Key, err = in.parse(); err != nil || in.RequestID == nil {
		return item, err
	}
	if item.RequestID, err = parseRequestID(*in.RequestID); err != nil {
		return item, fmt.Errorf("invalid request_id: %w", err)
	}
	return item, nil
}

func (r *request) parsePutItem(in *putItemJSON) (item client.PutItem, err error) {
	if item.Key, err = in.parse(); err != nil {
		return item, err
	}
	if item.Value, err = textOrBase64Field("value", in.Value, in.ValueBase64); err != nil {
		return item, err
	} else if item.Value == nil {
		return item, errors.New("value is required")
	}
	if r.queryValues.Has("r") {
		if in.Context != nil || r.keepSiblings {
			return item, errors.New("r applies only to puts that replace all versions")
		}
	} else if in.Context != nil {
		if item.Context, err = parseContext(*in.Context); err != nil {
			return item, fmt.Errorf("invalid context: %w", err)
		}
	} else if !r.keepSiblings {
		item.Context = overwriteAllContext
	}
	if in.RequestID != nil {
		if item.RequestID, err = parseRequestID(*in.RequestID); err != nil {
			return item, fmt.Errorf("invalid request_id: %w", err)
		}
	}
	if in.TTL != nil {
		if item.TTL, err = timespan.Parse(*in.TTL); err != nil || item.TTL <= 0 {
			return item, errors.New("invalid ttl: must be a positive duration, such as 90s or 7d")
		}
	}
	return item, nil
}

// batchWriteResult converts the outcome of one put or delete in a batch to JSON.
func (r *request) batchWriteResult(o client.PutOutcome) batchResultJSON {
	if o.Err != nil {
		return batchResultJSON{Error: r.problemFor(o.Err)}
	}
	return batchResultJSON{Written: newWriteResultJSON(o.Written)}
}

// sendBatch sends the results of a batch. If all items were rejected with the same client error, such
// as an unknown bucket, it returns that error instead.
func (r *request) sendBatch(results []batchResultJSON) error {
	first, failed, sameReason := results[0].Error, 0, true
	for _, result := range results {
		if result.Error != nil {
			failed++
			r.node.CloseIfUnhealthy(r.w, result.Error.Status)
			sameReason = sameReason && first != nil && result.Error.Reason == first.Reason
		}
	}
	if failed == len(results) && sameReason && first.Status < http.StatusInternalServerError {
		first.RequestID = ""
		return first
	}
	return r.sendJSON(http.StatusOK, jsonObject{"failed": failed, "results": results})
}
