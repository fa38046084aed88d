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

// deleteRange deletes items of a partition key for up to half of the timeout. If items may remain, the
// status is 202 and the response has a token with which to continue.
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
			if time.Since(start) > r.timeout/2 {
				return errResponseDue
			}
			return nil
		},
	}, r.opts...)
	body := jsonObject{"deleted": deleted.Items, "spared": deleted.Spared}
	if err == nil {
		return r.sendJSON(http.StatusOK, body)
	}
	// After some progress, an error that persists is reported by the next request.
	if deleted.Items == 0 && !errors.Is(err, errResponseDue) {
		return err
	}
	body["next_page_token"] = base64.RawURLEncoding.EncodeToString(deleted.Resume)
	return r.sendJSON(http.StatusAccepted, body)
}

// countRange counts items of a partition key for up to half of the timeout.
func (r *request) countRange(ctx context.Context) error {
	selection := r.page
	selection.Limit = 0
	selection.CountOnly = true
	start := time.Now()
	count := 0
	var resume []byte
	for page, err := range r.client.Query(ctx, r.bucket, r.key.Partition, selection, r.opts...) {
		if len(resume) > 0 && errors.Is(err, client.ErrRateQuota) {
			break // the quota leaves no time for another page
		}
		if err != nil {
			return err
		}
		count += page.Count
		resume = page.Resume
		if time.Since(start) > r.timeout/2 {
			break
		}
	}
	body := jsonObject{"count": count, "complete": len(resume) == 0}
	if len(resume) > 0 {
		body["next_page_token"] = base64.RawURLEncoding.EncodeToString(resume)
	}
	return r.sendJSON(http.StatusOK, body)
}
