package lease

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/client"
)

func TestRetryAfterUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const unknown = "OUTCOME_UNKNOWN"
		for reason, want := range map[string]string{
			"FORBIDDEN": unknown, "UNAUTHENTICATED": unknown, "PRECONDITION_FAILED": "PRECONDITION_FAILED",
		} {
			next, retryErr := &client.Error{Reason: unknown}, &client.Error{Reason: reason}
			_, _, err := writeUntilOutcomeKnown(t.Context(), func(...client.CallOption) (_ *client.Written, err error) {
				err, next = next, retryErr
				return nil, err
			})
			if e, _ := errors.AsType[*client.Error](err); e.Reason != want || !errors.Is(err, retryErr) {
				t.Errorf("%s: got %s, want %s and the error of the retry", reason, e.Reason, want)
			}
		}
	})
}
