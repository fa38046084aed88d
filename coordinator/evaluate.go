package coordinator

import (
	"bytes"
	"math"
	"slices"
	"strconv"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/encoding/mergepatch"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/internal/protocol/tableitem"
)

// Change describes a write to an item in a linearizable bucket.
type Change struct {
	// Write is the new value or tombstone. Its causal context is used only by the condition
	// IfLatestSeen.
	Write causal.Write
	If    Condition
	// IsIncrement makes the change an increment: Delta is added to the current number, and
	// Write.Value is ignored. Numbers are stored as decimal text. An absent item counts as 0.
	IsIncrement bool
	Delta       int64
	// IsTouch makes the change a touch, which rewrites the current value with a new TTL and ignores
	// Write.Value. The item must be present.
	IsTouch bool
	// Patch, if not nil, makes Write.Value a JSON merge patch for the current value. The caller must have
	// checked its syntax. A transaction cannot have a patch.
	Patch *PatchOptions
	// KeepsTTL preserves the expiration time of a present value. If the item is absent, Write.TTL
	// applies.
	KeepsTTL bool
	// FencingToken is the fencing token of the writer's lease, or 0 for none. An item rejects
	// tokens below the highest token that it was written with.
	FencingToken causal.HLC
	// LeaseHolder is the holder for which the change acquires a lease, or zero.
	LeaseHolder causal.RequestID
	// TxnStep is set if the change locks or unlocks the item for a transaction.
	TxnStep TransactionStep
	// SkipsStream lets the change bypass a table's stream. Only an erasure sets it.
	SkipsStream bool

	// stream is the bucket's DynamoDB stream, as the proposer knows it when it evaluates the change.
	stream tableitem.Stream
}

// PatchOptions limits what a JSON merge patch may produce.
type PatchOptions struct {
	MayCreate     bool // the item may be absent
	MaxValueBytes int
}

// DerivesValue reports whether the change computes its value from the current one. Its caller learns
// that value only from the result.
func (ch *Change) DerivesValue() bool { return ch.IsIncrement || ch.Patch != nil }

// Condition is the precondition of a change. A deleted or expired value counts as absent.
type Condition struct {
	Kind    ConditionKind
	Version causal.Dot // the expected version, if Kind is IfVersion
	Value   []byte     // the expected value, if Kind is IfValue
	Min     int64      // the lowest allowed number, if Kind is IfAtLeast
}

// ConditionKind selects the test that a Condition applies. Its values are part of the peer protocol.
type ConditionKind uint8

const (
	// Unconditional holds unconditionally.
	Unconditional ConditionKind = 0
	IfAbsent      ConditionKind = 1
	IfPresent     ConditionKind = 2
	// IfVersion holds if the item is present and its dot (version ID) equals Condition.Version.
	IfVersion ConditionKind = 3
	// IfValue holds if the item is present and its value equals Condition.Value.
	IfValue ConditionKind = 4
	// IfLatestSeen holds if the write's causal context includes the item's latest version, even if
	// that is a tombstone. If the item has no version at all, the condition holds only if the
	// context comes from a read that found no value.
	IfLatestSeen ConditionKind = 5
	// IfAtLeast holds if the current number, before any increment, is at least Condition.Min. An
	// absent item counts as 0.
	IfAtLeast ConditionKind = 6
	// alwaysFalse never holds. Reads use it to force a Paxos round without writing a new value. The
	// round commits the current state, or a tombstone if the value has expired. It is never sent.
	alwaysFalse ConditionKind = math.MaxUint8
)

// Refusal is the reason why a change was refused. Its values are stored in transaction records.
type Refusal uint8

const (
	// NotRefused means that the change took effect.
	NotRefused Refusal = 0
	// ConditionFalse means that the condition was not met.
	ConditionFalse Refusal = 1
	// StaleFencingToken means that the item was written with a higher fencing token.
	StaleFencingToken Refusal = 2
	// NotANumber means that the current value is not a decimal 64-bit integer.
	NotANumber Refusal = 3
	// IncrementOverflow means that the sum overflows a 64-bit integer.
	IncrementOverflow Refusal = 4
	// PreviouslyRefused means that an earlier attempt with the same request ID was refused.
	PreviouslyRefused Refusal = 5
	// LockedByOtherTxn means that another transaction holds the item's lock. Only a transaction's lock
	// request gets this result; ordinary writes wait for the unlock.
	LockedByOtherTxn Refusal = 6
	// StaleTxnAttempt means that a transaction's lock request was refused as a possible delayed
	// duplicate: the transaction may already have committed and written the item.
	StaleTxnAttempt Refusal = 7
	// LeaseReleased means that Change.LeaseHolder has released the lease. No transaction gets this result.
	LeaseReleased Refusal = 8
	// NothingToPatch means that the item is absent, and that the patch may not create it.
	NothingToPatch Refusal = 9
	// NotJSON means that the current value is not JSON, or that a name in the patch is ambiguous in it.
	NotJSON Refusal = 10
	// PatchedValueTooLarge means that the result of a patch exceeds PatchOptions.MaxValueBytes.
	PatchedValueTooLarge Refusal = 11
)

// evaluation is the result of checking a linearizable write against the item's current state.
type evaluation struct {
	decision register.Decision // whether the write is applied, refused or a duplicate
	reason   Refusal           // why the write was refused, or NotRefused
	// requestIDExpired reports that the request ID is too old to be deduplicated. The change is not
	// applied.
	requestIDExpired bool
	// state is the item after the change.
	state causal.State
}

// evaluate applies the change to base, the item's current state, without side effects. dot
// identifies the new version, and its HLC serves as the current time. isRetry reports that an
// earlier attempt may still take effect.
func (ch *Change) evaluate(base causal.State, dot causal.Dot, isRetry bool) evaluation {
	if ch.TxnStep.Kind != NoTransactionStep {
		return ch.evaluateTransactionStep(base, dot)
	}
	last, present := lastVersion(base, dot.HLC)
	switch base.LookupRequest(ch.Write.RequestID, dot.HLC, isRetry) {
	case causal.RequestApplied:
		return evaluation{decision: register.AlreadyApplied, state: base}
	case causal.RequestRejected:
		// An earlier attempt was refused. If the fencing token is stale, report that instead of
		// PreviouslyRefused. The writer may have missed the earlier reply, and must learn that it
		// has lost its lease.
		if ch.checkCondition(last, present) == StaleFencingToken {
			return evaluation{decision: register.AlreadyRefused, reason: StaleFencingToken, state: base}
		}
		return evaluation{decision: register.AlreadyRefused, reason: PreviouslyRefused, state: base}
	case causal.RequestEvicted:
		return evaluation{decision: register.Refuse, requestIDExpired: true, state: base}
	}
	// Check for a lock before checking the condition. The transaction that holds the lock may
	// already have committed a new value, which base does not show yet.
	if base.Lock() != nil && ch.If.Kind != alwaysFalse {
		return evaluation{decision: register.Refuse, reason: LockedByOtherTxn, state: base}
	}
	write, reason := ch.Write, ch.checkCondition(last, present)
	if reason == NotRefused && ch.IsIncrement {
		write.Value, reason = ch.incrementedValue(last, present)
	}
	if reason == NotRefused && ch.Patch != nil {
		write.Value, reason = ch.patchedValue(last, present)
	}
	if reason == NotRefused && ch.IsTouch {
		write.Value = last.Value
	}
	if reason == NotRefused && ch.bypassesStream(last, present, write) {
		reason = ConditionFalse
	}
	if ch.KeepsTTL {
		write.TTL = base.RemainingTTL(dot.HLC, write.TTL)
	}
	switch {
	case reason == NotRefused:
		return evaluation{decision: register.Apply, state: causal.ApplyRegisterWrite(base, dot, write, ch.FencingToken)}
	case isRetry || last != nil && last.Expired(dot.HLC):
		// Commit the refusal through Paxos. For a retry, this stops a delayed earlier attempt from
		// taking effect after the client was told that the write failed. For an expired value, it
		// stops a node with a slower clock from returning that value later.
		return evaluation{
			decision: register.RecordRefusal, reason: reason,
			state: causal.RecordRejection(base, dot, ch.Write.RequestID),
		}
	}
	return evaluation{decision: register.Refuse, reason: reason, state: base}
}

// bypassesStream reports whether write would change a table without a record for its stream. Its sender
// did not know of the stream, or sent it before the stream existed.
func (ch *Change) bypassesStream(last *causal.Version, present bool, write causal.Write) bool {
	var stored []byte
	if present {
		stored = last.Value
	}
	return !ch.SkipsStream && !ch.stream.Allows(stored, write.Value, ch.If.Kind == IfVersion)
}

// lastVersion returns the item's latest version, or nil, and whether it is a live value at now.
func lastVersion(s causal.State, now causal.HLC) (last *causal.Version, present bool) {
	if len(s.Versions) == 0 {
		return nil, false
	}
	last = &s.Versions[0]
	return last, !last.Tombstone && !last.Expired(now)
}

// checkCondition checks the write's fencing token and condition against the item's latest version,
// which may be nil. It returns NotRefused if the write may proceed.
func (ch *Change) checkCondition(last *causal.Version, present bool) Refusal {
	// The item's highest fencing token is purged with its tombstone, because every deleted item would
	// otherwise leave a permanent record. A stale holder can then recreate the item. Rejecting all
	// tokens older than the tombstone GC threshold would prevent that, but would also stop the holder of
	// a long-lived lease from creating items.
	if last != nil && last.Paxos != nil && ch.FencingToken != 0 && ch.FencingToken < last.Paxos.FencingToken {
		return StaleFencingToken
	}
	if last != nil && !ch.LeaseHolder.IsZero() && remembersRelease(last, ch.LeaseHolder) {
		return LeaseReleased
	}
	holds := true
	switch ch.If.Kind {
	case Unconditional:
	case IfAbsent:
		holds = !present
	case IfPresent:
		holds = present
	case IfVersion:
		holds = present && last.Dot == ch.If.Version
	case IfValue:
		holds = present && bytes.Equal(last.Value, ch.If.Value)
	case IfLatestSeen:
		// The context must cover even a tombstone, or an update could undo another client's delete. If
		// the item has no version, a context that saw a value refers to one that has since been deleted
		// and purged.
		if seen := ch.Write.Context; last == nil || last.IsPlaceholder() {
			holds = !seen.SawValue()
		} else {
			holds = seen.Covers(last.Dot) || seen.HasRequestID(last.RequestID)
		}
		// If the value that was read has expired since, there is no TTL to keep. The write would revive
		// the value, and usually for good.
		if ch.KeepsTTL && !present && ch.Write.Context.SawValue() {
			holds = false
		}
	case IfAtLeast:
		n, ok := parseNumber(last, present)
		if !ok {
			return NotANumber
		}
		holds = n >= ch.If.Min
	default: // alwaysFalse
		holds = false
	}
	if !holds || ch.IsTouch && !present {
		return ConditionFalse
	}
	return NotRefused
}

// remembersRelease reports whether last, or a write that it remembers, has released the lease of holder.
//
// A client sends one holder ID for as long as it waits for a lease, which can be longer than a request ID is valid.
// Its attempts therefore have request IDs of their own, and the item cannot recognize a late one as a duplicate. The
// request ID of a release is instead the holder's ID with another timestamp.
func remembersRelease(last *causal.Version, holder causal.RequestID) bool {
	isRelease := func(id causal.RequestID) bool { return id.WithMillis(holder.Millis()) == holder }
	return isRelease(last.RequestID) || slices.ContainsFunc(last.Past.Replaced(), isRelease)
}

// incrementedValue returns the current number plus ch.Delta, as decimal text.
func (ch *Change) incrementedValue(last *causal.Version, present bool) ([]byte, Refusal) {
	n, ok := parseNumber(last, present)
	switch {
	case !ok:
		return nil, NotANumber
	case ch.Delta > 0 && n > math.MaxInt64-ch.Delta, ch.Delta < 0 && n < math.MinInt64-ch.Delta:
		return nil, IncrementOverflow
	}
	return strconv.AppendInt(nil, n+ch.Delta, 10), NotRefused
}

// patchedValue returns the current value with the patch in ch.Write.Value applied.
func (ch *Change) patchedValue(last *causal.Version, present bool) ([]byte, Refusal) {
	current := []byte("null")
	if present {
		current = last.Value
	} else if !ch.Patch.MayCreate {
		return nil, NothingToPatch
	}
	value, err := mergepatch.Apply(current, ch.Write.Value)
	switch {
	case err != nil:
		return nil, NotJSON
	case len(value) > ch.Patch.MaxValueBytes:
		return nil, PatchedValueTooLarge
	}
	return value, NotRefused
}

// parseNumber parses the current value as a decimal integer. An absent item counts as 0.
func parseNumber(last *causal.Version, present bool) (n int64, ok bool) {
	if !present {
		return 0, true
	}
	if len(last.Value) > len("-9223372036854775808") {
		return 0, false
	}
	n, err := strconv.ParseInt(string(last.Value), 10, 64)
	return n, err == nil
}
