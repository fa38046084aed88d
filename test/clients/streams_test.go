//go:build unix

package clients

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/test/proctest"
)

func testLease(s scenario) {
	const hour = 3_600_000
	lease := func(u user, ttl int) *call {
		return u.start("lease", fields{"name": s.bucket, "options": fields{"ttl_ms": ttl}})
	}
	// On a busy machine, a short lease can expire before its first renewal.
	var holder *call
	for ttl := 3000; holder == nil || holder.ended(); ttl *= 2 {
		s.intercept(attempt.forward)
		holder = lease(s.user, ttl)
		holder.await(s.T, "held", "")
		outlived := time.Now().Add(time.Duration(ttl) * time.Millisecond)
		eventually(s.T, func() error {
			if holder.ended() && ttl < 20_000 {
				return nil
			}
			renewals := slices.DeleteFunc(s.seen(), func(a attempt) bool {
				return a.Method != http.MethodPut || a.arrived.Before(outlived)
			})
			return atLeast("renewals after the first TTL", len(renewals), 1)
		})
	}
	stale := holder.await(s.T, "held", "").Token

	// The holder gets no answers, so it must notice the loss by itself. The successor's reply is lost,
	// and it must not wait for its own lease to expire.
	s.intercept(attempt.stall)
	other := startProxies(s.T, s.cluster.apis[1])
	other.intercept(afterLostReply(attempt.forward))
	rival := s.driver.open(s.T, fields{"discover": false}, other.urls...).in(s.bucket)
	successor := lease(rival, hour)
	holder.await(s.T, "lost", "")
	rival.do("set", write(ann, "new", fields{"fence": successor.await(s.T, "held", "").Token}))
	rival.rejected("STALE_TOKEN", "set", write(ann, "old", fields{"fence": stale}))

	other.intercept(attempt.forward)
	waiter := lease(rival, hour)
	eventually(s.T, func() error { return atLeast("attempts to acquire", len(other.seen()), 2) })
	s.equal("events while another holder has the lease", len(waiter.eventsSoFar()), 0)
	for _, c := range []*call{successor, waiter} {
		c.await(s.T, "held", "")
		rival.do("release", fields{"target": c.id})
		s.equal("error after a release", c.wait().Error, (*libraryError)(nil))
	}
}

// testCanceledAcquire cancels a call after the cluster has granted its lease, but before the reply arrives.
func testCanceledAcquire(s scenario) {
	if s.driver.library == "python" {
		s.Skip("a blocking call cannot be canceled")
	}
	lease := fields{"name": s.bucket, "options": fields{"ttl_ms": 3_600_000}}
	var granted atomic.Bool
	canceled := make(chan struct{})
	s.intercept(func(a attempt) (*http.Response, error) {
		reply, err := a.forward()
		if err == nil && reply.StatusCode < 300 {
			granted.Store(true)
			select {
			case <-canceled:
			case <-a.Context().Done():
			}
		}
		return reply, err
	})
	abandoned := s.start("lease", lease)
	s.cluster.Within(proctest.WaitTimeout, "the lease is granted", granted.Load)
	s.do("cancel", fields{"target": abandoned.id})
	close(canceled)
	if abandoned.wait().Error == nil {
		s.Error("the canceled call succeeded")
	}
	next := s.withoutFailover().start("lease", lease)
	next.await(s.T, "held", "")
	s.do("release", fields{"target": next.id})
	s.equal("error after a release", next.wait().Error, (*libraryError)(nil))
}

func testHistory(s scenario) {
	type change struct {
		Time string
		item
	}
	var changes []change
	// The archive may merge the changes of one second, so each write waits for the previous one.
	for i, value := range []string{"a", "\xff"} {
		s.do("set", write(ann, value, nil))
		eventually(s.T, func() error {
			reply := s.start("history", fields{"key": ann}).wait()
			if reply.Error != nil {
				return fmt.Errorf("%+v", *reply.Error)
			}
			changes = nil
			must(s.T, json.Unmarshal(reply.Result, &changes))
			changes = slices.DeleteFunc(changes, func(c change) bool { return len(c.Values) == 0 })
			return atLeast("changes", len(changes), i+1)
		})
	}
	for i, want := range []string{"a", "\xff"} {
		s.equal("change", changes[i].texts(), []string{want})
		var past item
		eventually(s.T, func() error {
			reply := s.start("get", fields{"key": ann, "options": fields{"at": changes[i].Time}}).wait()
			if reply.Error != nil {
				return fmt.Errorf("%+v", *reply.Error)
			}
			return json.Unmarshal(reply.Result, &past)
		})
		s.equal("value at "+changes[i].Time, past.texts(), []string{want})
	}
}

func testFeed(s scenario) {
	writer := s.driver.open(s.T, nil, "http://"+s.cluster.apis[0]).in(s.bucket)
	writer.do("set", write(ann, "\xff", nil))
	all := writer.start("watch", fields{"options": fields{"since": "beginning"}})
	s.equal("existing item", all.await(s.T, "change", "ann").Item.texts(), []string{"\xff"})
	s.equal("first event", all.eventsSoFar()[0].Type, "reset")
	checkpoint := all.await(s.T, "checkpoint", "").Checkpoint

	// The first connection falls silent inside an event, before any checkpoint.
	s.intercept(atFirst(1, func(a attempt) (*http.Response, error) {
		reply, err := respond(http.StatusOK, "text/event-stream", "")
		reply.ContentLength = -1
		reply.Body = io.NopCloser(io.MultiReader(strings.NewReader("id: invalid\nevent: change\ndata: {"), silence{a}))
		return reply, err
	}))
	fromNow := s.start("watch", nil)
	eventually(s.T, func() error { return atLeast("connections of the feed", len(s.seen()), 1) })
	writer.do("set", write(bob, "b", nil))
	fromNow.await(s.T, "change", "bob")

	resumed := writer.start("watch", fields{"options": fields{"since": checkpoint}})
	resumed.await(s.T, "change", "bob")
	if resumed.eventsSoFar()[0].Type == "reset" {
		s.Error("the feed started again instead of resuming")
	}
	tooOld := writer.fail("watch", fields{"options": fields{"since": "2001-01-01T00:00:00Z"}})
	s.equal("an old checkpoint", tooOld.Reason, "WATCH_TOO_OLD")
}

// silence is a response body that blocks until the library disconnects.
type silence struct{ attempt }

func (s silence) Read([]byte) (int, error) {
	_, err := s.stall()
	return 0, err
}
