//go:build unix

package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
	"github.com/starling-db/starling/test/workload"
)

// loseReplies drops the first successful reply to every nth write, and passes its retries to retry.
func loseReplies(n int64, retry interceptor) interceptor {
	var writes atomic.Int64
	var lost sync.Map
	return func(a attempt) (*http.Response, error) {
		if _, ok := lost.Load(a.identity()); ok {
			return retry(a)
		}
		if a.Method == http.MethodGet || writes.Add(1)%n != 0 {
			return a.forward()
		}
		reply, err := a.forwardAndDrop()
		if err == errDropped {
			lost.Store(a.identity(), true)
		}
		return reply, err
	}
}

// TestFaults runs a load and a feed through every library while nodes fail and replies are lost.
func TestFaults(t *testing.T) {
	long.Test(t)
	c := startCluster(t)
	var loads []*load
	var feeds []*call
	for library := range driverCommands {
		l := newLoad(t, startDriver(t, root, library), c)
		l.intercept(loseReplies(3, attempt.forward))
		loads = append(loads, l)
		feeds = append(feeds, l.start("watch", fields{"options": fields{"since": "beginning"}}))
	}
	for _, feed := range feeds {
		feed.await(t, "checkpoint", "")
	}
	runWithFaults(t, c, loads)
	_, err := workload.WaitForHandoff(t.Context(), c.reference, 2*proctest.WaitTimeout)
	must(t, err)
	for i, l := range loads {
		t.Logf("%s: %d of %d rounds acknowledged, %d attempts", l.driver.library, l.acknowledged.Load(),
			len(l.items)/2, len(l.seen()))
		for _, violation := range l.violations() {
			t.Errorf("%s: %s", l.driver.library, violation)
		}
		eventually(t, func() error {
			if feeds[i].ended() {
				t.Fatalf("%s: the feed ended: %+v", l.driver.library, feeds[i].reply.Error)
			}
			return checkFeed(l.items, feeds[i].eventsSoFar())
		})
	}
}

func runWithFaults(t *testing.T, c *cluster, loads []*load) {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for _, l := range loads {
		running.Go(func() {
			for workers.Sleep(ctx, 100*time.Millisecond) {
				l.round()
			}
		})
	}
	// A phase lasts until every library has made progress, however slow the machine is. Only the
	// isolation ends by itself.
	const minPhase = 4 * time.Second
	phase := func(name string) {
		var before []int64
		for _, l := range loads {
			before = append(before, l.acknowledged.Load())
		}
		time.Sleep(minPhase)
		for i, l := range loads {
			eventually(t, func() error {
				return atLeast(l.driver.library+": rounds "+name, int(l.acknowledged.Load()-before[i]), 3)
			})
			l.breakConnections() // every feed must resume, whichever node serves it
		}
	}
	first := c.ClientFor([]string{c.Node(0).Client})
	eventually(t, func() error { return first.Disturb(ctx, c.Node(0).Name, client.Isolate, minPhase) })
	phase("with a node cut off")
	c.WaitReady()
	c.Suspend(1)
	phase("with a node paused")
	c.Resume(1)
	c.WaitReady()
	c.Kill9(2)
	phase("with a node killed")
	c.Restart(2)
	c.WaitReady()
	phase("after the recovery")
}

// withNewID forwards a retry as a faulty library would send it: with a new request ID or counter writer.
func withNewID(a attempt) (*http.Response, error) {
	renew := func(id string) string { return fmt.Sprintf("%s%08x", id[:len(id)-8], rand.Uint32()) }
	a.Request = a.Clone(a.Context())
	if query := a.URL.Query(); query.Has("writer") {
		query.Set("writer", renew(query.Get("writer")))
		a.URL.RawQuery = query.Encode()
	} else {
		a.Header.Set("Idempotency-Key", renew(a.Header.Get("Idempotency-Key")))
	}
	return a.forward()
}

// TestNewIDsAreDetected shows that the checks fail a library that sends a new ID with a retry.
func TestNewIDsAreDetected(t *testing.T) {
	long.Test(t)
	c := startCluster(t)
	eachLibrary(t, func(t *testing.T, d *driver) {
		l := newLoad(t, d, c)
		runRound := func(retry interceptor) []string {
			l.intercept(loseReplies(1, retry))
			before := l.acknowledged.Load()
			eventually(t, func() error {
				l.round()
				return atLeast("acknowledged rounds", int(l.acknowledged.Load()-before), 1)
			})
			return l.violations()
		}
		l.equal("violations with the library's IDs", runRound(attempt.forward), []string(nil))
		violations := runRound(withNewID)
		for _, kind := range []string{"counter", "number", "item"} {
			if !slices.ContainsFunc(violations, func(v string) bool { return strings.HasPrefix(v, kind) }) {
				t.Errorf("new IDs caused no violation for any %s: %q", kind, violations)
			}
		}
		must(t, atLeast("values that return after a delete", len(retryAfterDelete(l.scenario, withNewID)), 1))
	})
}
