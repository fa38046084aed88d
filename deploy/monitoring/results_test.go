//go:build unix

package monitoring_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// clientErrors lists the error reasons that trigger no alert.
var clientErrors = strings.Fields(`
	INVALID_ARGUMENT INVALID_CONSISTENCY INVALID_CONTEXT INVALID_PAGE_TOKEN INVALID_SESSION VALUE_TOO_LARGE
	UNKNOWN_BUCKET UNKNOWN_INDEX UNKNOWN_NODE UNKNOWN_TASK BUCKET_EXISTS INDEX_EXISTS
	UNAUTHENTICATED FORBIDDEN WRONG_CLUSTER BUCKET_QUOTA RATE_QUOTA
	REQUEST_TOO_OLD WATCH_TOO_OLD TOO_MANY_SIBLINGS WRITER_CLOSED
	PRECONDITION_FAILED STALE_TOKEN TRANSACTION_CONFLICT IDEMPOTENCY_MISMATCH CANCELED`)

// TestRequestsFailForEachReason checks that StarlingRequestsFail fires for every error reason except
// the caller's faults, and that a flood of those does not hide an outage. Each case is its own job.
func TestRequestsFailForEachReason(t *testing.T) {
	long.Test(t)
	r := &replay{name: "reasons", alert: "StarlingRequestsFail", step: minute, samples: map[string][]float64{}}
	addRequests := func(job, verb, result string, perMinute float64) {
		series := fmt.Sprintf("starling_requests_total{job=%q,verb=%q,result=%q}", job, verb, result)
		r.samples[series] = ramp(0, perMinute, 10)
	}
	reasons := []string{"NOT_YET_INVENTED", "CANCELED"}
	for name := range pb.Reason_value {
		reasons = append(reasons, strings.TrimPrefix(name, "REASON_"))
	}
	var firing []string
	for _, reason := range reasons {
		addRequests(reason, "put", reason, 100)
		job := reason
		if slices.Contains(clientErrors, reason) {
			job = "outage with " + reason
			addRequests(job, "put", reason, 1e6)
			addRequests(job, "put", "INTERNAL", 100)
		}
		firing = append(firing, fmt.Sprintf(`{labels: '{job=%q}', value: 1}`, job))
	}
	for _, verb := range []string{"digest", "watch", "wait_change", "history"} {
		addRequests("canceled", verb, "INTERNAL", 100)
	}
	r.expectations = []string{fmt.Sprintf("  - {expr: %q, eval_time: 9m, exp_samples: [%s]}\n",
		`count by (job) (ALERTS{alertstate="firing"})`, strings.Join(firing, ", "))}
	runReplays(t, r)
}
