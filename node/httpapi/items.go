package httpapi

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
)

func (r *request) getItem(ctx context.Context) error {
	result, err := r.client.Get(ctx, r.bucket, r.key, r.opts...)
	if err != nil {
		return err
	}
	r.setCausalContextHeader(result.Context)
	r.setExplainHeader(result.Explain)
	if !result.Found() {
		return newProblem(http.StatusNotFound, reasonNotFound, "the item has no value")
	}
	first := result.Versions[slices.IndexFunc(result.Versions, func(v client.Version) bool { return !v.Tombstone })]
	r.setETag(first.Dot)
	if notModified, err := r.checkReadConditions(first.Dot); err != nil {
		return err
	} else if notModified {
		return r.sendStatus(http.StatusNotModified)
	}
	value, err := result.Value()
	if err != nil { // the item has several values
		return r.sendJSON(http.StatusMultipleChoices, newVersionsJSON(result.Versions, true))
	}
	if !first.Expires.IsZero() {
		r.w.Header().Set("Starling-Expires", first.Expires.UTC().Format(time.RFC3339Nano))
	}
	return r.sendValue(value)
}

func (r *request) putItem(ctx context.Context) error {
	if r.keepSiblings && r.causalContext != nil {
		return invalidf("siblings=keep cannot be combined with Starling-Context")
	}
	if err := r.addWriteCondition(); err != nil {
		return err
	}
	value, err := r.readValue(ctx)
	if err != nil {
		return err
	}
	if r.causalContext != nil && r.causalContext.IsZero() && r.contextIsCondition(ctx) {
		r.opts = append(r.opts, client.IfAbsent())
	}
	write := r.client.Set
	if r.keepSiblings || r.causalContext != nil {
		write = r.client.Put
	}
	written, err := write(ctx, r.bucket, r.key, value, r.opts...)
	if err == nil {
		r.setETag(written.Dot)
	}
	return r.sendWriteResult(written, err)
}

func (r *request) deleteItem(ctx context.Context) error {
	if err := r.addWriteCondition(); err != nil {
		return err
	}
	// An empty causal context covers no version, so nothing should be deleted. The Go client would
	// treat it as having no context, and delete all versions.
	if r.causalContext != nil && r.causalContext.IsZero() {
		return newProblem(http.StatusNotFound, reasonNotFound, "the context covers no version to delete")
	}
	return r.sendWriteResult(r.client.Delete(ctx, r.bucket, r.key, r.opts...))
}

// addToNumber atomically adds the delta parameter to an integer item in a linearizable bucket.
func (r *request) addToNumber(ctx context.Context) error {
	added, err := r.client.Add(ctx, r.bucket, r.key, r.delta, r.opts...)
	if err != nil {
		return err
	}
	r.setExplainHeader(added.Explain)
	body := jsonObject{"written": newWriteResultJSON(added.Written)}
	// A zero Dot means that the sum is unknown: the write was retried, and the item was overwritten
	// or expired in between.
	if added.Dot != (client.Dot{}) {
		body["value"] = added.Number
	}
	return r.sendJSON(http.StatusOK, body)
}
