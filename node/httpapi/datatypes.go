package httpapi

import (
	"context"
	"net/http"

	"github.com/starling-db/starling/client"
)

// requireCounterBucket and requireMergeBucket restrict a handler to buckets with the counter or the merge
// conflict policy, respectively. Under another policy, most calls would succeed but lack the
// guarantees of the data type.
func requireCounterBucket(next handler) handler {
	return requireConflictPolicy(client.ConflictCounter, next)
}
func requireMergeBucket(next handler) handler {
	return requireConflictPolicy(client.ConflictMerge, next)
}

func requireConflictPolicy(want client.Conflict, next handler) handler {
	return func(r *request, ctx context.Context) error {
		// If the bucket does not exist or is being restored (!ok), run next anyway. Its call to the
		// node returns the appropriate error.
		if got, ok := r.node.ConflictPolicy(ctx, r.bucket); ok && client.Conflict(got) != want {
			advice := ""
			if want == client.ConflictCounter && client.Conflict(got) == client.ConflictLinearizable {
				advice = "; for an atomic number in this bucket, use the /numbers route"
			}
			return invalidf("bucket %q has the conflict policy %s; this route requires the policy %s%s",
				r.bucket, client.Conflict(got), want, advice)
		}
		return next(r, ctx)
	}
}

// getCounter sends a counter's value. It reads with Get instead of client.Counter.Value, because
// the value can exceed 64 bits.
func (r *request) getCounter(ctx context.Context) error {
	result, err := r.client.Get(ctx, r.bucket, r.key, r.opts...)
	if err != nil {
		return err
	}
	r.setReadHeaders(result)
	sum := "0"
	if value, err := result.Value(); err == nil {
		sum = string(value)
	}
	body := jsonObject{"value": r.integer(sum)}
	if result.Stale {
		body["stale"] = true
	}
	return r.sendJSON(http.StatusOK, body)
}

// putCollectionEntry writes an element of a set or a field of a map. Unlike putItem, it does not
// need to read the item first. It avoids client.Collection, which would list the buckets to check
// the conflict policy; requireMergeBucket has already checked it.
func (r *request) putCollectionEntry(ctx context.Context) error {
	value, err := r.readValue(ctx)
	if err != nil {
		return err
	}
	return r.sendWriteResult(r.client.Put(ctx, r.bucket, r.key, value, r.opts...))
}

// entryJSON is an element of a set, which has no value, or a field of a map.
type entryJSON struct {
	Name       jsonText `json:"name,omitzero"`
	NameBase64 []byte   `json:"name_base64,omitzero"`
	valueJSON
}

func (r *request) listSetElements(ctx context.Context) error {
	r.keysOnly = true
	return r.listCollectionEntries(ctx, "elements")
}

func (r *request) listMapFields(ctx context.Context) error {
	return r.listCollectionEntries(ctx, "fields")
}

func (r *request) listCollectionEntries(ctx context.Context, listName string) error {
	page, err := r.queryPage(ctx)
	if err != nil {
		return err
	}
	r.setExplainHeader(page.Explain)
	return r.sendPage(listName, page.Resume, mapSlice(page.Items, func(item client.Item) (e entryJSON) {
		e.Name, e.NameBase64 = textOrBinary(item.Key.Sort)
		if !r.keysOnly {
			// The merge conflict policy resolves concurrent writes, so there is only one version.
			e.Value, e.ValueBase64 = textOrBinary(item.Versions[0].Value)
		}
		return e
	}))
}
