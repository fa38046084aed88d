package causal

import "time"

// A late attempt of a write must not undo a write that began after its call had returned. One invariant ensures that:
//
//	An attempt takes effect only if a node has proven that it fixed that effect before its call returned success.
//
// A write that begins after the return then has a higher timestamp, and is not among the versions that the attempt has
// read. The node first fixes the effect, and then obtains one of two proofs:
//
//   - A promise that has not expired. The sender of the attempt withholds the call's success until the promise has
//     expired on every node's clock.
//   - A lookup, which shows that too few nodes have the write for any attempt to have been acknowledged.
//
// See docs/internals/retries.md.

// PromiseLifetime is how long after it was sent an attempt normally may take effect without a lookup.
const PromiseLifetime = 500 * time.Millisecond

// DefaultExpiry returns the end of the promise of a first attempt that names none, in Unix milliseconds.
func (r RequestID) DefaultExpiry() int64 { return r.Millis() + PromiseLifetime.Milliseconds() }

// Effect is the part of an attempt that could undo a later write.
type Effect uint8

const (
	// NoEffect is that of a write that is harmless however late it arrives, such as an increment or a sibling.
	NoEffect Effect = iota
	// TimestampEffect is that of a write that wins by its timestamp. The replica chooses it after any read, so its
	// proof covers that read too.
	TimestampEffect
	// ReadEffect is that of a write that replaces, cancels or copies whatever its node has read.
	ReadEffect
)

// Promise says who keeps the call open while an attempt may take effect.
type Promise uint8

const (
	// Unpromised is a retry whose client does not wait. It needs a lookup. Its first attempt may have promised the
	// default expiry, so the node withholds the success until that has passed.
	Unpromised Promise = iota
	// Undeclared is an attempt that may be a copy of another, such as a proxy's repeat. It needs a lookup. Until the
	// default expiry, nodes withhold a success that a majority of the owners lacks, so only the owners need to be asked.
	Undeclared
	// Promised is an attempt that needs a lookup only after its expiry.
	Promised
	// OnlyPromised is like Promised, but no lookup can replace the promise, because the other attempts have other IDs.
	OnlyPromised
	// OwnPromise is an attempt whose request ID this node has generated. The node itself answers the call, so its promise
	// does not expire.
	OwnPromise
)

// Proof says how an attempt proves that its call is open. The zero value needs no proof.
type Proof struct {
	Effect  Effect
	Promise Promise
	// ExpiresMillis is the Unix time at which the promise ends, or the default expiry if there is no promise.
	ExpiresMillis int64
	// Timestamp, if not zero, was chosen before a lookup that ruled out an acknowledged attempt.
	Timestamp HLC
}

// Holds reports whether an effect that was fixed before the given wall time needs no lookup.
func (p *Proof) Holds(now time.Time) bool {
	return p.Promise == OwnPromise || (p.Promise == Promised || p.Promise == OnlyPromised) && p.IsFresh(now)
}

// IsFresh reports whether the attempt has not expired at the given wall time.
func (p *Proof) IsFresh(now time.Time) bool { return now.UnixMilli() <= p.ExpiresMillis }

// UnprovenError means that a write has had no effect, and may use Timestamp after a lookup.
type UnprovenError struct{ Timestamp HLC }

// Error implements the error interface.
func (e *UnprovenError) Error() string { return "causal: the call of this write may have returned" }

// ChangedSince reports whether a version of s was written or touched at or after the given Unix time.
func (s State) ChangedSince(millis int64) bool {
	for i := range s.Versions {
		if max(s.Versions[i].Dot.HLC, s.Versions[i].Touched).Millis() >= millis {
			return true
		}
	}
	return false
}

// Overwritten returns the state that acknowledges a write with the timestamp h, if a version of s wins over that write.
// The write is then equivalent to one that was stored just before the winner replaced it. s must not have the request ID.
func (p Policy) Overwritten(s State, h HLC, id RequestID) (_ State, ok bool) {
	last := len(s.Versions) - 1
	// Under AddWins, a put wins over a concurrent delete, whatever their timestamps.
	if last < 0 || s.Versions[last].Dot.HLC <= h || p != LastWriteWins && (p != AddWins || s.Versions[last].Tombstone) {
		return s, false
	}
	return s.withReplacedByLast(id)
}
