//go:build unix

package proctest

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

const (
	// maxDetectionTime is the time limit for detecting killed nodes. Gossip takes two to four seconds
	// by design.
	maxDetectionTime = 8 * time.Second
	// maxHintDrainTime is the time limit for delivering hints after their target nodes return.
	maxHintDrainTime = 30 * time.Second
	// loadTimeAroundFault is how long a load runs before and after a fault.
	loadTimeAroundFault = 3 * time.Second
)

// TestSloppyWritesWithTwoNodesDown kills two of five nodes under load. Sloppy writes must keep
// succeeding, no acknowledged write may be lost, and the replicas must converge after the nodes
// restart.
func TestSloppyWritesWithTwoNodesDown(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	cl := c.Client()
	quorum := []client.CallOption{client.Consistency(client.Quorum), client.Sloppy()}
	l := startLoad(c, loadOptions{
		putOpts: quorum, getOpts: quorum, retryUntilAcked: true, pause: 10 * time.Millisecond,
	})
	time.Sleep(loadTimeAroundFault)

	killed := time.Now()
	c.Kill9(1, 3)
	d := awaitFailureDetection(c, 2, []int{0, 2, 4}, WaitTimeout)
	sleepUntil(t, killed.Add(*downtimeFlag))
	returned := time.Now()
	c.Restart(1, 3)
	time.Sleep(loadTimeAroundFault)
	records := l.finish()

	if d.declaredDeadAt.IsZero() {
		t.Fatalf("the survivors did not detect the dead nodes within %v", WaitTimeout)
	}
	found := d.declaredDeadAt.Sub(killed)
	t.Logf("killed nodes were avoided after %v", d.avoidedAt.Sub(killed))
	checkDuration(t, "all survivors had declared the killed nodes dead", found, maxDetectionTime)
	t.Logf("before: %s", summary(startedBetween(records, time.Time{}, killed)))
	t.Logf("away:   %s", summary(startedBetween(records, killed, returned)))
	t.Logf("after:  %s", summary(startedBetween(records, returned, time.Now())))
	for _, r := range slowestFirst(records)[:5] {
		t.Logf("took %v in %d tries, begun %v after the kill: %v", r.latency(), r.Attempts, r.start.Sub(killed), r.err)
	}
	for _, r := range records {
		if r.Outcome != history.Done {
			t.Errorf("%s: a sloppy write was %v after %d tries in %v: %v",
				r.key, r.Outcome, r.Attempts, r.latency(), r.err)
		}
	}
	checkDuration(t, "the slowest write was acknowledged", slowestFirst(records)[0].latency(), found)

	awaitNoHints(c, cl, returned)
	c.WaitReady()
	checkHistory(t, buildHistory(t, cl, records, quorum...))
	forceReadRepair(t, c, cl, startedBetween(records, killed.Add(-time.Second), killed))
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, c, cl))
}
