package httpapi

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"time"

	"github.com/starling-db/starling/client"
)

// errResponseDue interrupts a range delete, so that the caller gets its progress before the timeout.
var errResponseDue = errors.New("the response is due")

// isPartialResultDue reports whether a request that began at start should respond with its progress.
func (r *request) isPartialResultDue(start time.Time) bool {
	return r.acceptsPartial && time.Since(start) > r.timeout/2
}

// deleteRange deletes items of a partition key. If items may remain, the response has a token with which
// to continue. It is then an error, or has the status 202 if the caller accepts partial results.
func (r *request) deleteRange(ctx context.Context) error {
	// The client refuses a bound that is present but empty.
	isBounded := r.page.Prefix != nil || r.page.From != nil || r.page.To != nil
	if r.all == isBounded {
		return invalidf("specify either all=true, or a range with a nonempty prefix, from or to")
	}
	start := time.Now()
	deleted, err := r.client.DeleteRange(ctx, r.bucket, r.key.Partition, client.RangeDelete{
		From: r.page.From, To: r.page.To, Prefix: r.page.Prefix, Resume: r.page.Resume,
		Progress: func(client.Deleted) error {
			if r.isPartialResultDue(start) {
				return errResponseDue
			}
			return nil
		},
	}, r.opts...)
	body := jsonObject{"deleted": deleted.Items, "spared": deleted.Spared}
	if err == nil {
		return r.sendJSON(http.StatusOK, body)
	}
	if deleted.Items == 0 && !errors.Is(err, errResponseDue) {
		return err
	}
	token := base64.RawURLEncoding.EncodeToString(deleted.Resume)
	if !r.acceptsPartial {
		p := newProblem(http.StatusGatewayTimeout, reasonOutcomeUnknown, "items may remain after %d were deleted; "+
			"to continue, repeat the request with next_page_token as page_token: %s", deleted.Items, toProblem(err).Detail)
		p.Metadata = map[string]string{"next_page_token": token}
		return p
	}
	// After some progress, an error that persists is reported by the next request.
	body["next_page_token"] = token
	return r.sendJSON(http.StatusAccepted, body)
}

// countRange counts items of a partition key.
func (r *request) countRange(ctx context.Context) error {
	selection := r.page
	selection.Limit = 0
	selection.CountOnly = true
	start := time.Now()
	count := 0
	var resume []byte
	for page, err := range r.client.Query(ctx, r.bucket, r.key.Partition, selection, r.opts...) {
		if len(resume) > 0 && err != nil && !r.acceptsPartial {
			p := toProblem(err)
			p.Detail += "; to count in several requests, send the header Starling-Partial: true"
			return p
		}
		if len(resume) > 0 && errors.Is(err, client.ErrRateQuota) {
			break // the quota leaves no time for another page
		}
		if err != nil {
			return err
		}
		count += page.Count
		resume = page.Resume
		if r.isPartialResultDue(start) {
			break
		}
	}
	body := jsonObject{"count": count, "complete": len(resume) == 0}
	if len(resume) > 0 {
		body["next_page_token"] = base64.RawURLEncoding.EncodeToString(resume)
	}
	return r.sendJSON(http.StatusOK, body)
}
