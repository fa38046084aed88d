//go:build unix

package clients

import (
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

var rejectWriter = rejection(http.StatusConflict, "TOO_MANY_SIBLINGS")

// asFullCounter rejects writers as an owner of a full counter does, and passes other attempts to next.
func asFullCounter(next interceptor) interceptor {
	return func(a attempt) (*http.Response, error) {
		if a.URL.Query().Has("writer") {
			return rejectWriter(a)
		}
		return next(a)
	}
}

func increment(k key, delta int) fields { return fields{"key": k, "delta": fmt.Sprint(delta)} }

func testFullCounter(s scenario) {
	u := s.withoutFailover()
	s.intercept(afterLostReply(asFullCounter(attempt.forward)))
	s.equal("outcome of a rejected retry", u.fail("counter_add", increment(ann, 1)).Outcome, "unknown")
	u.do("counter_add", increment(ann, 10))
	u.do("counter_add", increment(ann, 0))

	s.intercept(asFullCounter(afterLostReply(attempt.forward)))
	s.equal("outcome of a lost reply", u.fail("counter_add", increment(ann, 100)).Outcome, "unknown")

	s.intercept(attempt.forward)
	u.do("counter_add", increment(ann, 1000))
	s.equal("use of a writer after recovery", s.seen()[0].URL.Query().Has("writer"), true)
	s.equal("counter", result[string](u, "counter_get", fields{"key": ann}), "1111")
}

// The first total is rejected while the second, which includes its increment, is in flight.
func testFullCounterConcurrently(s scenario) {
	u := s.withoutFailover()
	for name, test := range map[string]struct {
		second      interceptor
		wantUnknown int
	}{
		"rejected":   {rejectWriter, 0},
		"applied":    {attempt.forward, 0},
		"reply lost": {afterLostReply(rejectWriter), 2},
	} {
		overlap := make(chan struct{})
		markOverlap := sync.OnceFunc(func() { close(overlap) })
		s.Cleanup(markOverlap)
		s.intercept(func(a attempt) (*http.Response, error) {
			switch a.URL.Query().Get("sequence") {
			case "1":
				<-overlap
				return rejectWriter(a)
			case "2":
				markOverlap()
				return test.second(a)
			}
			return a.forward()
		})
		k, unknown := newKey(name, ""), 0
		for _, c := range []*call{u.start("counter_add", increment(k, 1)), u.start("counter_add", increment(k, 10))} {
			if err := c.wait().Error; err != nil {
				s.equal(name+": outcome", err.Outcome, "unknown")
				unknown++
			}
		}
		s.equal(name+": unknown outcomes", unknown, test.wantUnknown)
		s.equal(name+": counter", result[string](u, "counter_get", fields{"key": k}), "11")
	}
}

// TestCounterOutage fills a counter while a node is down, and then increments it with the CLI and each library.
func TestCounterOutage(t *testing.T) {
	long.Test(t)
	c, apis := proctest.StartWithAPI(t, proctest.Options{Nodes: 3})
	c.WaitReady()
	cl := c.Client()
	_, _, err := cl.CreateBucket(t.Context(), client.Bucket{Name: "counters", Conflict: client.ConflictCounter})
	must(t, err)
	c.Kill9(2)
	counter, want := cl.Counter("counters", client.NewKey("home", "")), 5120
	for range want {
		id, err := cl.NewRequestID()
		must(t, err)
		tally := client.CounterTally{Writer: id.WithMillis(id.Millis() + 300_000), Sequence: 1, Total: 1}
		eventually(t, func() error {
			_, _, err := counter.SendTally(t.Context(), tally, client.WithDurability(client.DurabilityMemory))
			return err
		})
	}
	runCLI(t, t.TempDir(), "counter", "add", "home", "1", "--addr", c.Node(0).Client)
	want++
	var mu sync.Mutex
	eachLibrary(t, func(t *testing.T, d *driver) {
		mu.Lock()
		defer mu.Unlock()
		u, k := d.open(t, fields{"discover": false}, "http://"+apis[0]).in("counters"), newKey("home", "")
		u.concurrently(50, "counter_add", func(int) fields { return increment(k, 1) })
		want += 50
		u.equal("counter", result[string](u, "counter_get", fields{"key": k}), fmt.Sprint(want))
	})
}
