package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/starling-db/starling/client"
)

// integer returns the JSON form of a decimal integer. JavaScript rounds numbers above 2^53, so a caller
// can ask for a string.
func (p *params) integer(decimal string) any {
	if p.queryValues.Has("int64") {
		return decimal
	}
	return json.Number(decimal)
}

// getNumber reads an integer item in a linearizable bucket. An absent item counts as 0.
func (r *request) getNumber(ctx context.Context) error {
	result, err := r.client.Get(ctx, r.bucket, r.key, r.opts...)
	if err != nil {
		return err
	}
	r.setExplainHeader(result.Explain)
	var number int64
	if result.Found() {
		r.setETag(result.Versions[0].Dot)
		number, err = strconv.ParseInt(string(result.Versions[0].Value), 10, 64)
		if err != nil {
			return newProblem(http.StatusPreconditionFailed, "PRECONDITION_FAILED", "the item's value is not a 64-bit integer")
		}
	}
	return r.sendJSON(http.StatusOK, jsonObject{"value": r.integer(strconv.FormatInt(number, 10))})
}

// addToNumber atomically adds the delta parameter to an integer item in a linearizable bucket.
func (r *request) addToNumber(ctx context.Context) error {
	if err := r.addWriteCondition(); err != nil {
		return err
	}
	if r.causalContext != nil && r.causalContext.IsZero() {
		r.opts = append(r.opts, client.IfAbsent())
	}
	added, err := r.client.Add(ctx, r.bucket, r.key, r.delta, r.opts...)
	if err != nil {
		return err
	}
	r.setExplainHeader(added.Explain)
	body := jsonObject{"written": newWriteResultJSON(added.Written)}
	// A zero Dot means that the sum is unknown: the write was retried, and the item was overwritten
	// or expired in between.
	if added.Dot != (client.Dot{}) {
		body["value"] = r.integer(strconv.FormatInt(added.Number, 10))
	}
	return r.sendJSON(http.StatusOK, body)
}
