package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/callopts"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// An attempt that the network has delayed must not undo a write that began after its call returned. Each attempt
// therefore carries an expiry, until which a node may apply it without asking other nodes. In return, the call
// promises to report no success until all of its unanswered attempts have expired on every node.

const (
	// maxPromiseLifetime is the minute that a node accepts, less an allowance for the error of the Client's clock.
	maxPromiseLifetime = 55 * time.Second
	// lifetimePerItem is the time that a batch or a page of a range delete gets for each of its items.
	lifetimePerItem = 500 * time.Microsecond
	// impliedExpirySlackMillis is how much of its lifetime an attempt gives up to send no expiry.
	impliedExpirySlackMillis = 50
)

// promiseKind says who chooses the expiries of a call's attempts.
type promiseKind uint8

const (
	// promiseAdaptive is for request IDs that only this call uses. The lifetime is as long as necessary.
	promiseAdaptive promiseKind = iota
	// promiseFixed is for a caller's ID with WithAttempt. The lifetime is always causal.PromiseLifetime, because
	// another process may repeat the call, and must know how long to wait for this one.
	promiseFixed
	// promiseOfCaller sends only the expiry of a gateway's caller, if there is one. A gateway cannot wait for the
	// attempts that its caller sends elsewhere. Without WithAttempt, any call would have to wait for an earlier one.
	promiseOfCaller
)

// promise holds the expiries of a write's attempts. Like retryState, it is used by one goroutine at a time.
type promise struct {
	client *Client
	kind   promiseKind
	// followsEarlierCall is true if the caller has declared a retry.
	followsEarlierCall bool
	// namesExpiry is true for a write that replaces all versions. A node skips its read only if the attempt names an expiry.
	namesExpiry bool
	// numUnproven counts the attempts that have expired before a node could apply them.
	numUnproven uint8
	// baseLifetime is the lifetime that the request's size and distance need. margin adds to it.
	baseLifetime time.Duration
	margin       *lifetimeMargin
	// relay is nil unless a gateway makes the call for a remote caller.
	relay *callopts.Relay
	// options, if not nil, belongs to the request that the first attempt sends without copying it.
	options *pb.WriteOptions
	// lostUntil is the latest expiry of the attempts that were neither rejected nor chosen as the call's result.
	lostUntil int64
}

// newPromise returns the promise of a write of the given size. declared applies only to a caller's request ID.
func (c *Client) newPromise(ctx context.Context, size requestSize, hasCallerRequestID bool, declared Attempt) promise {
	pr := promise{
		client: c, margin: &c.singleMargin,
		baseLifetime: causal.PromiseLifetime + uploadTime(size.bytes) + time.Duration(size.items)*lifetimePerItem,
	}
	if size.items > 1 {
		pr.margin = &c.batchMargin
	}
	if c.isGateway {
		pr.relay = callopts.From(ctx).Relay
	}
	switch {
	case !hasCallerRequestID:
	case c.isGateway || declared == 0:
		pr.kind = promiseOfCaller
	default:
		pr.kind, pr.followsEarlierCall = promiseFixed, declared == RetryAttempt
	}
	return pr
}

// attemptTimes describes an attempt in the cluster's time, in Unix milliseconds.
type attemptTimes struct {
	sent    int64 // 0 unless the promise is adaptive
	expires int64 // 0 if the attempt promises nothing
}

// promiseAttempt chooses the expiry of an attempt that is about to be sent, and stores it where the attempt's request
// will take it from.
func (p *retryState) promiseAttempt(ctx context.Context, h *attemptHistory, now time.Time) (t attemptTimes) {
	pr, w := p.call.promise, p.call.identity
	if pr == nil {
		return t
	}
	switch pr.kind {
	case promiseAdaptive:
		t.sent = p.client.clock.nowMillis()
		t.expires = t.sent + pr.lifetime(ctx, p.allowance, now).Milliseconds()
		if w != nil && !h.isRepeat {
			w.id = w.id.WithMillis(t.sent) // the wait for a concurrency slot must not use up the ID's implied promise
		}
	case promiseFixed:
		// A later call waits for one lifetime by a node's clock, which covers this expiry only if the clock that
		// it comes from is not ahead of all nodes.
		t.expires = p.client.clock.lowerBoundMillis() + causal.PromiseLifetime.Milliseconds()
	case promiseOfCaller:
		if pr.relay != nil {
			t.expires = pr.relay.ExpiresMillis
		}
	}
	isFirst := w != nil && !h.maybeApplied && !p.call.maybeSentBefore()
	isImplied := isFirst && pr.kind != promiseOfCaller && t.expires <= w.id.DefaultExpiry()+impliedExpirySlackMillis
	if isImplied {
		t.expires = w.id.DefaultExpiry()
	}
	switch {
	case isImplied && !pr.namesExpiry: // ATTEMPT_FIRST implies it, and empty options are cheaper to encode
	case pr.options != nil && !h.isRepeat:
		pr.options.ExpiresMs = t.expires
	default:
		h.expiresMillis = t.expires
	}
	return t
}

// lifetime returns how long an attempt of an adaptive promise may take effect. allowance is the time for the distance.
func (pr *promise) lifetime(ctx context.Context, allowance time.Duration, now time.Time) time.Duration {
	lifetime := min((pr.baseLifetime+allowance+pr.margin.get())<<pr.numUnproven, maxPromiseLifetime)
	if deadline, ok := ctx.Deadline(); ok { // a longer promise would only delay the calls that must outwait it
		lifetime = min(lifetime, max(deadline.Sub(now), causal.PromiseLifetime))
	}
	return lifetime
}

// isRenewable reports whether another attempt would carry a later expiry. pr may be nil.
func (pr *promise) isRenewable() bool { return pr != nil && pr.kind != promiseOfCaller }

// isRelayed reports whether the attempts carry the expiry of a gateway's caller. pr may be nil.
func (pr *promise) isRelayed() bool {
	return pr != nil && pr.kind == promiseOfCaller && pr.relay != nil && pr.relay.ExpiresMillis != 0
}

// recordUnproven doubles the lifetime of later attempts. pr may be nil.
func (pr *promise) recordUnproven() {
	const maxDoublings = 7 // enough to reach maxPromiseLifetime
	if pr != nil {
		pr.numUnproven = min(pr.numUnproven+1, maxDoublings)
	}
}

// recordLost records an attempt that a success must outwait. pr may be nil.
func (pr *promise) recordLost(t attemptTimes) {
	if pr != nil {
		pr.lostUntil = max(pr.lostUntil, t.expires)
	}
}

// abandon leaves the lost attempts of a failed call to the call that repeats it. pr may be nil.
func (pr *promise) abandon() {
	if pr != nil {
		storeMax(&pr.client.abandonedUntil, pr.lostUntil)
	}
}

// recordSuccess learns from the attempt whose reply the call uses. settle is nil if the write needs no proof, and
// written is the timestamp that the write got.
func (p *retryState) recordSuccess(t attemptTimes, settle *pb.Settle, written causal.HLC) {
	pr := p.call.promise
	if settle == nil {
		return
	}
	if pr.relay != nil {
		pr.relay.RecordSettle(settle.GetTimeMs(), int64(settle.GetClockOffsetMs()))
	}
	// The timestamp shows how much of the lifetime the attempt has used. Its latency would not: a node may withhold
	// a reply until the expiry, and each longer lifetime would then cause a still longer one.
	if t.sent != 0 && pr.lostUntil == 0 && written != 0 {
		pr.margin.adjust(2*durationFromMillis(written.Millis()-t.sent) - pr.baseLifetime - p.allowance)
	}
}

// waitAfter returns how long to withhold the success of the write with the given ID, whose reply has just arrived.
func (pr *promise) waitAfter(settle *pb.Settle, id RequestID) time.Duration {
	if settle == nil {
		return 0
	}
	latest := pr.lostUntil
	if pr.followsEarlierCall {
		// The earlier call may have run in another process, with a fixed lifetime or the one that its ID implies.
		// If this Client generated the ID, the lifetime may have been longer.
		latest = max(latest, settle.GetTimeMs()+causal.PromiseLifetime.Milliseconds(), id.DefaultExpiry(),
			pr.client.abandonedUntil.Load())
	}
	if latest == 0 {
		return 0
	}
	// The slowest clock is at most the offset behind the node's, and a promise includes its last millisecond.
	return max(durationFromMillis(latest-settle.GetTimeMs()+int64(settle.GetClockOffsetMs())+1), 0)
}

// keepPromise withholds a successful reply until the call's other attempts have expired. It returns an error if ctx ends
// first. All attempts have ended by now, so it holds no concurrency slot, and no node's latency includes the wait.
func keepPromise[T any](ctx context.Context, p *retryState, r attemptResult[T]) *Error {
	pr := p.call.promise
	if pr == nil {
		return nil
	}
	var settle *pb.Settle
	var written uint64
	switch reply := any(r.reply).(type) {
	case *pb.PutResponse:
		settle, written = reply.GetSettle(), reply.GetDot().GetHlc()
	case *pb.DeleteResponse:
		settle, written = reply.GetSettle(), reply.GetDot().GetHlc()
	case *pb.DeleteRangeResponse:
		settle, written = reply.GetSettle(), reply.GetHlc()
	}
	p.recordSuccess(r.times, settle, causal.HLC(written))
	if wait := pr.waitAfter(settle, p.requestID()); wait > 0 && !outwait(ctx, wait) {
		pr.abandon()
		unknown := unsettledError(ctx, p.call.opName)
		unknown.Tries, unknown.RequestID = p.numAttempts, p.requestID()
		return unknown
	}
	return nil
}

// outwait sleeps while a call's lost attempts expire. It returns false if ctx ends first.
func outwait(ctx context.Context, d time.Duration) bool {
	if relay := callopts.From(ctx).Relay; relay != nil && relay.BeforeWait != nil {
		relay.BeforeWait()
	}
	return workers.Sleep(ctx, d)
}

// unsettledError returns the error of a write whose context has ended while the call withheld its success.
func unsettledError(ctx context.Context, op string) *Error {
	e := contextError(ctx, op).asOutcomeUnknown()
	e.Message = "the write was applied, but the call ended while another of its attempts could still apply it again: " +
		ctx.Err().Error()
	return e
}

// lifetimeMargin is the time that a Client adds to its promises while the cluster is slow. Otherwise every attempt would
// expire in a queue, and its lookup would add to the load. It is 0 on a healthy cluster.
type lifetimeMargin struct{ nanos atomic.Int64 }

func (m *lifetimeMargin) get() time.Duration { return time.Duration(m.nanos.Load()) }

// adjust moves the margin toward the one that an attempt needed. The steps are limited, so that it settles where it
// suffices for three attempts in four, and a few slow ones do not lengthen the waits of other calls.
func (m *lifetimeMargin) adjust(needed time.Duration) {
	have := m.get()
	next := min(max(needed, have*7/8-time.Millisecond, 0), have*3/2+50*time.Millisecond, maxPromiseLifetime)
	if next != have {
		m.nanos.Store(int64(next)) // a concurrent update may be lost
	}
}

func storeMax(v *atomic.Int64, n int64) {
	for have := v.Load(); n > have && !v.CompareAndSwap(have, n); {
		have = v.Load()
	}
}
