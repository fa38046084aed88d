package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strconv"

	"github.com/google/uuid"

	"github.com/starling-db/starling/client"
)

// tallyParams are the query parameters with which a caller sends a writer's running total.
var tallyParams = []string{"writer", "sequence", "total", "bucket_id"}

// receiptVersion is the UUID version of a receipt, the request ID that a node gives to an increment.
const receiptVersion = 8

// blankReceipt matches no increment. A retry with it adds nothing, and has an unknown outcome.
const blankReceipt = "00000000-0000-8000-8000-000000000000"

// addToCounter adds a delta to a counter, or stores a writer's running total.
func (r *request) addToCounter(ctx context.Context) error {
	counter := r.client.Counter(r.bucket, r.key)
	if !slices.ContainsFunc(tallyParams, r.queryValues.Has) {
		written, err := counter.Add(ctx, r.delta, r.opts...)
		if err != nil {
			return r.withRetryKey(r.problemFor(err))
		}
		return r.sendIncrementResult(written, "")
	}
	tally, err := r.parseTally()
	if err != nil {
		return err
	}
	written, bucketID, err := counter.SendTally(ctx, tally, r.opts...)
	if err != nil {
		return err
	}
	return r.sendIncrementResult(written, strconv.FormatUint(bucketID, 16))
}

// withRetryKey gives a failed increment a request ID if it had none, because callers may retry with that
// ID as their Idempotency-Key. Any new ID is safe after a rejection. If the outcome is unknown and the node
// returned no receipt, the caller gets blankReceipt.
func (r *request) withRetryKey(p *problem) *problem {
	switch {
	case p.RequestID != "":
	case !r.requestID.IsZero():
		p.RequestID = r.requestID.String()
	case p.Outcome != "rejected":
		p.RequestID = blankReceipt
	default:
		if id, err := r.client.NewRequestID(); err == nil {
			p.RequestID = id.String()
		}
	}
	return p
}

type incrementResultJSON struct {
	*writeResultJSON
	// RequestID must be a UUID even for a writer's total, which has no ID. It is then the nil UUID, which
	// is invalid as an Idempotency-Key.
	RequestID uuid.UUID `json:"request_id"`
	BucketID  string    `json:"bucket_id,omitempty"`
}

func (r *request) sendIncrementResult(w *client.Written, bucketID string) error {
	r.setWriteResultHeaders(w)
	return r.sendJSON(http.StatusOK, incrementResultJSON{newWriteResultJSON(w), uuid.UUID(w.RequestID), bucketID})
}

// parseIdempotencyKey parses a request ID or the receipt of an increment. The client rejects a receipt in
// any other write.
func parseIdempotencyKey(text string) (client.RequestID, error) {
	if id, err := uuid.Parse(text); err == nil && id.Version() == receiptVersion {
		return client.RequestID(id), nil
	}
	return parseRequestID(text)
}

func (p *params) parseTally() (t client.CounterTally, err error) {
	query := p.queryValues
	if query.Has("delta") || !p.requestID.IsZero() {
		return t, invalidf("a writer's total cannot be combined with delta or Idempotency-Key")
	}
	if !query.Has("writer") || !query.Has("sequence") || !query.Has("total") {
		return t, invalidf("writer, sequence and total must be set together")
	}
	t.Writer, err = parseRequestID(query.Get("writer"))
	if err != nil {
		return t, invalidf("invalid writer: %v", err)
	}
	t.Sequence, err = strconv.ParseUint(query.Get("sequence"), 10, 64)
	if err != nil || t.Sequence == 0 {
		return t, invalidf("invalid sequence: must be a positive integer")
	}
	t.Total, err = strconv.ParseInt(query.Get("total"), 10, 64)
	if err != nil {
		return t, invalidf("invalid total: must be a 64-bit integer")
	}
	if query.Has("bucket_id") {
		t.BucketID, err = strconv.ParseUint(query.Get("bucket_id"), 16, 64)
		if err != nil {
			return t, invalidf("invalid bucket_id: must come from an earlier response")
		}
	}
	return t, nil
}
