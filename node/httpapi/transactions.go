package httpapi

import (
	"context"
	"net/http"

	"github.com/starling-db/starling/internal/tools/txnjson"
)

// maxTransactionBytes limits the request body of a transaction. The keys and values may total 4
// MiB, which base64 expands to about 5.3 MiB.
const maxTransactionBytes = 6 << 20

type snapshotItemJSON struct {
	Bucket string `json:"bucket"`
	itemJSON
}

func (r *request) writeTransaction(ctx context.Context) error {
	body, err := r.readBody(ctx, maxTransactionBytes, jsonMemoryFactor)
	if err != nil {
		return err
	}
	w, err := txnjson.ParseWrite(body)
	if err != nil {
		return invalidf("invalid JSON body: %.300v", err)
	}
	commit, err := r.client.Transactions().WithToken(w.IdempotencyToken).Write(ctx, w.Actions, r.opts...)
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, txnjson.NewResult(commit, len(w.Actions), r.queryValues.Has("int64")))
}

// getSnapshot reads several items as of one instant.
func (r *request) getSnapshot(ctx context.Context) error {
	body, err := r.readBody(ctx, maxTransactionBytes, jsonMemoryFactor)
	if err != nil {
		return err
	}
	refs, err := txnjson.ParseGet(body)
	if err != nil {
		return invalidf("invalid JSON body: %.300v", err)
	}
	results, err := r.client.Transactions().Get(ctx, refs)
	if err != nil {
		return err
	}
	items := make([]snapshotItemJSON, len(refs))
	for i, result := range results {
		items[i] = snapshotItemJSON{refs[i].Bucket, newItemJSON(refs[i].Key, result)}
	}
	return r.sendJSON(http.StatusOK, jsonObject{"items": items})
}

// getTransactionStatus reports whether the transaction with the given idempotency token has committed.
func (r *request) getTransactionStatus(ctx context.Context) error {
	committed, err := r.client.Transactions().WithToken(string(r.idempotencyToken)).Committed(ctx)
	if err != nil {
		return err
	}
	return r.sendJSON(http.StatusOK, jsonObject{"committed": committed})
}
