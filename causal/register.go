package causal

import (
	"slices"
	"time"
)

// A linearizable item remembers the IDs of applied and rejected requests, so that it can recognize
// retries. Each ID adds 16 bytes to every copy of the item, so these constants limit their number.
// The newest minRetainedRequestIDs are kept for the whole RetryWindow. Further IDs, up to
// maxRetainedRequestIDs in total, are kept only for requestIDBurstRetention, the period in which
// clients retry unanswered requests.
const (
	minRetainedRequestIDs   = 256
	maxRetainedRequestIDs   = 1024
	requestIDBurstRetention = time.Second
)

// RequestStatus is the outcome that a linearizable item has recorded for a request ID.
type RequestStatus uint8

const (
	// RequestUnseen means that the request has been neither applied nor rejected.
	RequestUnseen RequestStatus = iota
	// RequestApplied means that the write took effect.
	RequestApplied
	// RequestRejected means that a rejection was recorded for the request.
	RequestRejected
	// RequestEvicted means that the ID is so old that its outcome may have been evicted.
	RequestEvicted
)

// LookupRequest returns the outcome that the linearizable item s has recorded for a request ID. The
// zero ID is always RequestUnseen. isRetry indicates that the request may have been sent before.
//
// An ID that s does not hold may have been evicted. But a first attempt (isRetry is false) can
// already have an outcome only if its own retry overtook it. A first attempt therefore gets
// RequestEvicted in only two cases: its ID is older than RetryWindow, or the item has processed a
// retry whose ID is at least as new.
func (s State) LookupRequest(id RequestID, now HLC, isRetry bool) RequestStatus {
	if id.IsZero() {
		return RequestUnseen
	}
	var evictedUpTo int64
	if len(s.Versions) > 0 {
		v := &s.Versions[0]
		if v.RequestID == id || v.Past.HasRequestID(id) {
			return RequestApplied
		}
		if v.Paxos != nil {
			if _, found := slices.BinarySearchFunc(v.Paxos.RejectedIDs, id, RequestID.Compare); found {
				return RequestRejected
			}
			if evictedUpTo = v.Paxos.NewestEvictedMillis; !isRetry {
				evictedUpTo = min(evictedUpTo, v.Paxos.NewestRetriedMillis)
			}
		}
		now = max(now, v.Dot.HLC) // the last write evicted IDs by its own clock, which may be ahead of now
	}
	if id.Millis() < retryWindowStart(now) || evictedUpTo != 0 && id.Millis() <= evictedUpTo {
		return RequestEvicted
	}
	return RequestUnseen
}

// noValueDot is a sentinel dot that is older than every write. When a read finds no value in a
// linearizable item, the returned causal context includes this dot.
var noValueDot = Dot{HLC: 1}

// AbsentContext returns the context of a linearizable item without a version. It covers no write.
// Unlike an empty context, it lets a client require that the item still has no version.
func AbsentContext() Past { return NewPast([]Dot{noValueDot}, nil) }

// SawValue reports whether p, the context of a linearizable item, was returned by a read that found
// a value. This distinguishes two cases for an item that now has no version. If SawValue is true,
// the value was deleted or expired after the read, and was then purged. Otherwise, the reader saw
// no value either.
func (p Past) SawValue() bool { return !p.IsZero() && !p.Covers(noValueDot) }

// retryWindowStart returns the timestamp, in Unix milliseconds, of the oldest request ID that may
// still be retried at the given time.
func retryWindowStart(now HLC) int64 { return now.Millis() - RetryWindow.Milliseconds() }

// ApplyRegisterWrite returns the state of the linearizable item s after the write w with dot d. The
// write replaces the current version regardless of w.Context. The item's fencing token is raised to
// the fence argument, if that is higher.
//
// The caller must meet the preconditions of [Mint], using [State.LookupRequest] instead of
// FindRequest, and must assign a ballot with [State.WithBallot].
func ApplyRegisterWrite(s State, d Dot, w Write, fence HLC) State {
	v := Version{Dot: d, RequestID: w.RequestID, Tombstone: w.Tombstone, Paxos: &PaxosMeta{FencingToken: fence}}
	if !w.Tombstone {
		v.Value, v.ExpiresAt = w.Value, expirationTime(d.HLC, w.TTL)
	}
	if len(s.Versions) > 0 {
		last := &s.Versions[0]
		var order PaxosMeta
		if last.Paxos != nil {
			order = *last.Paxos
		}
		v.Paxos.FencingToken, v.Paxos.NewestEvictedMillis, v.Paxos.NewestRetriedMillis = max(fence,
			order.FencingToken), order.NewestEvictedMillis, order.NewestRetriedMillis
		v.keepNewestRequestIDs(insertRequestID(last.Past.requestIDs, last.RequestID), order.RejectedIDs, d.HLC)
	}
	return State{Versions: []Version{v}}
}

// RecordRejection returns s with id added to its rejected request IDs. The caller must assign a
// ballot with [State.WithBallot]. The value and dot are unchanged, so conditions that refer to the
// current version still hold. If s has no version, a tombstone with dot d records the ID. A value
// that has expired by d.HLC becomes a tombstone, so that a node with a slower clock cannot return
// it again.
func RecordRejection(s State, d Dot, id RequestID) State {
	v := Version{Dot: d, Tombstone: true}
	if len(s.Versions) > 0 {
		v = s.Versions[0]
	}
	if v.Expired(d.HLC) {
		v.Tombstone, v.Value, v.ExpiresAt = true, nil, 0
		v.ValueDiscarded = false
	}
	var order PaxosMeta
	if v.Paxos != nil {
		order = *v.Paxos
	}
	v.Paxos = &order
	v.keepNewestRequestIDs(v.Past.requestIDs, insertRequestID(order.RejectedIDs, id), d.HLC)
	return State{Versions: []Version{v}}
}

// MarkRetried records that a request was applied or rejected on a retry, and returns the new state.
// If the request's first attempt arrives late, the record prevents a second evaluation. s must be
// the result of [ApplyRegisterWrite] or [RecordRejection] for the retry.
func (s State) MarkRetried(id RequestID) State {
	return s.updatePaxosMeta(func(o *PaxosMeta) { o.NewestRetriedMillis = max(o.NewestRetriedMillis, id.Millis()) })
}

// MaybeRetried reports whether a request may have been applied or rejected on a retry, rather than
// on its first attempt. s must still hold the request's ID. The item records only the timestamp of
// the newest retried ID, so the result is also true for all older IDs.
func (s State) MaybeRetried(id RequestID) bool {
	return len(s.Versions) > 0 && s.Versions[0].Paxos != nil && s.Versions[0].Paxos.NewestRetriedMillis >= id.Millis()
}

// WithBallot returns the linearizable item s with its version's ballot set to b.
func (s State) WithBallot(b Ballot) State {
	if s.Ballot() == b {
		return s
	}
	return s.updatePaxosMeta(func(o *PaxosMeta) { o.Ballot = b })
}

// updatePaxosMeta returns s with update applied to a copy of its version's PaxosMeta.
func (s State) updatePaxosMeta(update func(*PaxosMeta)) State {
	if len(s.Versions) == 0 {
		return s
	}
	v := s.Versions[0]
	var order PaxosMeta
	if v.Paxos != nil {
		order = *v.Paxos
	}
	update(&order)
	v.Paxos = &order
	s.Versions = []Version{v}
	return s
}

// keepNewestRequestIDs stores the IDs of applied and rejected requests in v. It evicts IDs that are
// older than RetryWindow, and then the oldest IDs that exceed the size limits (see minRetainedRequestIDs).
// Both lists must be sorted.
func (v *Version) keepNewestRequestIDs(applied, rejected []RequestID, now HLC) {
	o := v.Paxos
	for len(applied)+len(rejected) > 0 {
		oldest := &applied
		if len(applied) == 0 || len(rejected) > 0 && rejected[0].Compare(applied[0]) < 0 {
			oldest = &rejected
		}
		oldestMillis := (*oldest)[0].Millis()
		n := len(applied) + len(rejected)
		if oldestMillis >= retryWindowStart(now) &&
			(n <= minRetainedRequestIDs ||
				n <= maxRetainedRequestIDs && oldestMillis >= now.Millis()-requestIDBurstRetention.Milliseconds()) {
			break
		}
		*oldest, o.NewestEvictedMillis = (*oldest)[1:], max(o.NewestEvictedMillis, oldestMillis)
	}
	if o.NewestEvictedMillis < retryWindowStart(v.Dot.HLC) {
		o.NewestEvictedMillis = 0 // the evicted IDs can no longer be retried
	}
	if o.NewestRetriedMillis < retryWindowStart(v.Dot.HLC) {
		o.NewestRetriedMillis = 0
	}
	v.Past, o.RejectedIDs = Past{requestIDs: applied}, rejected
}

// insertRequestID returns the sorted list ids with id added, without modifying ids. It ignores
// duplicates and the zero ID.
func insertRequestID(ids []RequestID, id RequestID) []RequestID {
	i, found := slices.BinarySearchFunc(ids, id, RequestID.Compare)
	if found || id.IsZero() {
		return ids
	}
	out := make([]RequestID, 0, len(ids)+1)
	return append(append(append(out, ids[:i]...), id), ids[i:]...)
}
