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
	// detectionBound is the time limit for detecting killed nodes. Gossip takes two to four seconds
	// by design.
	detectionBound = 8 * time.Second
	// drainBound is the time limit for delivering hints after their target nodes return.
	drainBound = 30 * time.Second
	// around is how long a load runs before and after a fault.
	around = 3 * time.Second
)

// TestSloppy kills two of five nodes under load. Sloppy writes must keep succeeding, no
// acknowledged write may be lost, and the replicas must converge after the nodes restart.
func TestSloppy(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	cl := c.Client()
	quorum := []client.CallOption{client.Consistency(client.Quorum), client.Sloppy()}
	l := startLoad(c, loadOptions{put: quorum, get: quorum, insist: true, pause: 10 * time.Millisecond})
	time.Sleep(around)

	killed := time.Now()
	c.Kill9(1, 3)
	d := detect(c, 2, []int{0, 2, 4}, WaitTimeout)
	sleepUntil(t, killed.Add(*awayFlag))
	returned := time.Now()
	c.Restart(1, 3)
	time.Sleep(around)
	records := l.finish()

	if d.confirmed.IsZero() {
		t.Fatalf("the survivors have not found the dead nodes within %v", WaitTimeout)
	}
	found := d.confirmed.Sub(killed)
	t.Logf("killed nodes were avoided after %v", d.avoided.Sub(killed))
	inBound(t, "all had declared them dead", found, detectionBound)
	t.Logf("before: %s", summary(among(records, time.Time{}, killed)))
	t.Logf("away:   %s", summary(among(records, killed, returned)))
	t.Logf("after:  %s", summary(among(records, returned, time.Now())))
	for _, r := range longest(records)[:5] {
		t.Logf("took %v in %d tries, begun %v after the kill: %v", r.took(), r.Attempts, r.start.Sub(killed), r.err)
	}
	for _, r := range records {
		if r.Outcome != history.Done {
			t.Errorf("%s: a sloppy write was %v after %d tries in %v: %v", r.key, r.Outcome, r.Attempts, r.took(), r.err)
		}
	}
	inBound(t, "the slowest write was acknowledged", longest(records)[0].took(), found)

	awaitNoHints(c, cl, returned)
	c.WaitReady()
	checkHistory(t, readAll(t, cl, records, quorum...))
	mendByReading(t, c, cl, among(records, killed.Add(-time.Second), killed))
	t.Logf("every owner holds the same versions of %d items", compareDisks(t, c, cl))
}
