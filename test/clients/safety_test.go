//go:build unix

package clients

import (
	"fmt"
	"net/http"
	"sync"
	"time"
)

// rejection answers like a node that rejects a request. Real overload would disturb other tests.
func rejection(status int, reason string) interceptor {
	return func(attempt) (*http.Response, error) {
		return respond(status, "application/problem+json", fmt.Sprintf(
			`{"status":%d,"reason":%q,"detail":"injected","outcome":"rejected","metadata":{"retry_after_ms":"200"}}`,
			status, reason))
	}
}

func testFailover(s scenario) {
	s.stop(0) // the only address that the client was given
	s.intercept(atFirst(1, attempt.stall))
	s.do("set", write(ann, "a", nil))
	s.wantValues(ann, "a")
	s.driver.open(s.T, nil, s.urls...).in(s.bucket).wantValues(ann, "a")
}

func testOneAddress(s scenario) {
	u := s.withoutFailover()
	s.intercept(atFirst(2, func(a attempt) (*http.Response, error) {
		if reply, err := a.forward(); err == nil {
			_ = reply.Body.Close()
		}
		return respond(http.StatusBadGateway, "text/html", "<h1>Bad Gateway</h1>")
	}))
	u.do("put", write(ann, "a", nil))
	s.equal("flag after a proxy's error", s.seen()[1].Header.Get("Starling-Attempt"), "retry")
	u.wantValues(ann, "a")
	for _, a := range s.seen() {
		s.equal("node", a.node, 0)
	}
}

// testRetries loses a reply to each kind of write.
func testRetries(s scenario) {
	linearizable, sets, counters := s.inNewBucket("linearizable"), s.inNewBucket("merge"), s.inNewBucket("counter")
	add := fields{"op": "add", "bucket": linearizable.bucket, "key": bob, "delta": "10"}
	for _, c := range []struct {
		user      user
		op, flag  string
		arguments fields
	}{
		{s.user, "set", "retry", write(ann, "a", nil)},
		{s.user, "delete", "retry", fields{"key": ann}},
		{s.user, "set_many", "retry", fields{"keys": []key{ann}, "values": [][]byte{{1}}}},
		{s.user, "delete_many", "retry", fields{"keys": []key{ann}}},
		{s.user, "put", "retry", write(ann, "once", nil)},
		{sets, "set_add", "retry", fields{"partition": ann[0], "name": "a"}},
		{sets, "set_remove", "retry", fields{"partition": ann[0], "name": "a"}},
		{counters, "counter_add", "", fields{"key": bob, "delta": "1"}},
		{linearizable, "set", "retry", write(ann, "a", fields{"if_absent": true})},
		{linearizable, "number_add", "retry", fields{"key": bob, "delta": "1"}},
		{linearizable, "transact", "retry", fields{"actions": []fields{add}}},
	} {
		s.intercept(afterLostReply(attempt.forward))
		c.user.do(c.op, c.arguments)
		sent := s.seen()
		must(s.T, atLeast("attempts of "+c.op, len(sent), 2))
		lost, last := sent[len(sent)-2], sent[len(sent)-1]
		if lost.identity() == "" {
			s.Errorf("%s has no request ID", c.op)
		}
		s.equal(c.op+": request ID of the retry", last.identity(), lost.identity())
		s.equal(c.op+": flag of the retry", last.Header.Get("Starling-Attempt"), c.flag)
	}
	s.wantValues(ann, "once")
	s.equal("counter", result[string](counters, "counter_get", fields{"key": bob}), "1")
	s.equal("number", result[string](linearizable, "number_get", fields{"key": bob}), "11")
}

func testRetryAfterDelete(s scenario) {
	s.equal("values", retryAfterDelete(s, attempt.forward), []string(nil))
}

// retryAfterDelete deletes an item between a put whose reply is lost and its retry, and returns the
// item's final values.
func retryAfterDelete(s scenario, retry interceptor) []string {
	other := s.driver.open(s.T, nil, "http://"+s.cluster.apis[0]).in(s.bucket)
	deleteOnce := sync.OnceValue(func() message { return other.start("delete", fields{"key": ann}).wait() })
	s.intercept(afterLostReply(func(a attempt) (*http.Response, error) {
		deleteOnce()
		return retry(a)
	}))
	s.do("put", write(ann, "a", nil))
	values := s.cluster.stored(s.user, ann)
	s.equal("error of the delete", deleteOnce().Error, (*libraryError)(nil))
	return values
}

func testOutcomes(s scenario) {
	s.intercept(rejection(http.StatusForbidden, "FORBIDDEN"))
	rejected := s.withoutFailover().rejected("FORBIDDEN", "set", write(ann, "a", nil))
	s.equal("attempts after a final rejection", len(s.seen()), 1)

	s.intercept(afterLostReply(rejection(http.StatusForbidden, "FORBIDDEN")))
	unknown := s.fail("set", write(ann, "a", nil))
	s.equal("outcome if only the retry is rejected", unknown.Outcome, "unknown")
	if unknown.Type == rejected.Type {
		s.Errorf("a rejection and an unknown outcome both cause a %s", unknown.Type)
	}

	// A repeated drop could remove a bucket that was created in the meantime.
	s.intercept(afterLostReply(attempt.forward))
	s.equal("outcome of a drop without a reply", s.fail("drop_bucket", nil).Outcome, "unknown")

	// Only the call's own deadline can end these calls in time.
	patient := s.driver.open(s.T, fields{"timeout_ms": 3_600_000}, s.urls[0])
	brief := fields{"timeout_ms": 500}
	eventually(s.T, func() error {
		s.intercept(attempt.stall)
		unknown = patient.fail("set", write(ann, "a", brief))
		return atLeast("attempts before the deadline", len(s.seen()), 1)
	})
	s.equal("outcome at the deadline", unknown.Outcome, "unknown")
	patient.fail("get", fields{"key": ann, "options": brief})

	s.stop(0)
	s.equal("outcome without a connection", s.withoutFailover().fail("set", write(ann, "a", brief)).Outcome, "rejected")
}

// The limits on time are lower bounds, which a busy machine cannot violate.
func testOverload(s scenario) {
	u := s.withoutFailover()
	for _, c := range []struct {
		reason     string
		rejections int64
		pause      time.Duration
	}{{"OVERLOADED", 6, 200 * time.Millisecond}, {"RATE_QUOTA", 2, 390 * time.Millisecond}} {
		s.intercept(atFirst(c.rejections, rejection(http.StatusTooManyRequests, c.reason)))
		u.do("set", write(ann, c.reason, nil))
		if sent := s.seen(); sent[c.rejections].arrived.Sub(sent[0].arrived) < c.pause {
			s.Errorf("%d rejections with %s delayed the write by less than %v", c.rejections, c.reason, c.pause)
		}
		u.wantValues(ann, c.reason)
	}
}

func testWrongClock(s scenario) {
	counters := s.inNewBucket("counter")
	for _, skew := range []time.Duration{-48 * time.Hour, 48 * time.Hour} {
		d := startDriver(s.T, s.driver.sources, s.driver.library, fmt.Sprint("CLOCK_SKEW_MS=", skew.Milliseconds()))
		u, k := d.open(s.T, nil, s.urls[0]).in(s.bucket), newKey("skew", skew.String())
		s.intercept(attempt.forward)
		feed := u.start("watch", nil)
		eventually(s.T, func() error { return atLeast("connections of the feed", len(s.seen()), 1) })
		s.intercept(afterLostReply(attempt.forward))
		u.do("put", write(k, "a", fields{"ttl_ms": 3_600_000}))
		u.wantValues(k, "a")
		u.in(counters.bucket).do("counter_add", fields{"key": ann, "delta": "1"})
		feed.await(s.T, "change", skew.String())
	}
	s.equal("counter", result[string](counters, "counter_get", fields{"key": ann}), "2")
}

func testConnectionReuse(s scenario) {
	const rounds = 30
	before := s.connections.Load()
	sent := s.during(func() {
		for range rounds {
			s.do("set", write(ann, "a", nil))
			s.wantValues(ann, "a")
			s.wantValues(bob) // an error status must not cost the connection
		}
	})
	// Each node may need a connection for calls and one for discovery, and again after a timeout.
	timeouts := len(sent) - 3*rounds
	if got, limit := int(s.connections.Load()-before), 2*(len(s.urls)+timeouts); got > limit {
		s.Errorf("%d requests opened %d connections, want at most %d", len(sent), got, limit)
	}
}

func testAttemptHook(s scenario) {
	const parent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
	s.intercept(afterLostReply(attempt.forward))
	s.driver.open(s.T, fields{"traceparent": parent}, s.urls[0]).in(s.bucket).do("set", write(ann, "a", nil))
	must(s.T, atLeast("attempts", len(s.seen()), 2))
	for _, a := range s.seen() {
		s.equal("traceparent", a.Header.Get("Traceparent"), parent)
	}
}
