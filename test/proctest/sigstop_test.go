//go:build unix

package proctest

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestSloppyWritesWithSuspendedNode sends SIGSTOP to one node under load, so that its connections
// stay open but silent. Sloppy writes must keep succeeding, and the replicas must converge after
// the node resumes.
func TestSloppyWritesWithSuspendedNode(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	cl := c.Client()
	opts := []client.CallOption{client.Consistency(client.Quorum), client.Sloppy(), client.Timeout(2 * time.Second)}
	l := startLoad(c, loadOptions{putOpts: opts, getOpts: opts, retryUntilAcked: true, pause: 10 * time.Millisecond})
	time.Sleep(loadTimeAroundFault)

	stopped := time.Now()
	c.Suspend(2)
	d := awaitFailureDetection(c, 1, []int{0, 1, 3, 4}, WaitTimeout)
	sleepUntil(t, stopped.Add(*downtimeFlag))
	returned := time.Now()
	c.Resume(2)
	time.Sleep(loadTimeAroundFault)
	records := l.finish()

	if d.avoidedAt.IsZero() {
		t.Fatalf("the other nodes did not detect the stopped node within %v", WaitTimeout)
	}
	t.Logf("the stopped node was avoided after %v", d.avoidedAt.Sub(stopped))
	t.Logf("before: %s", summary(startedBetween(records, time.Time{}, stopped)))
	t.Logf("stop:   %s", summary(startedBetween(records, stopped, d.avoidedAt)))
	t.Logf("away:   %s", summary(startedBetween(records, d.avoidedAt, returned)))
	t.Logf("after:  %s", summary(startedBetween(records, returned, time.Now())))
	for _, r := range records {
		if r.Outcome != history.Done {
			t.Errorf("%s: a sloppy write was %v after %d tries in %v: %v",
				r.key, r.Outcome, r.Attempts, r.latency(), r.err)
		}
	}
	checkDuration(t, "the slowest write was acknowledged", slowestFirst(records)[0].latency(), maxDetectionTime)

	awaitNoHints(c, cl, returned)
	c.WaitReady()
	checkHistory(t, buildHistory(t, cl, records, opts...))
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, c, cl))
}
