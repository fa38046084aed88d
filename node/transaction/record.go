package transaction

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
)

// The phases of a transaction record. A pending attempt becomes aborted or committed. A committed
// attempt becomes done once its writes have been applied to all items.
const (
	phaseAborted   = peerpb.TransactionRecord_PHASE_ABORTED
	phasePending   = peerpb.TransactionRecord_PHASE_PENDING
	phaseCommitted = peerpb.TransactionRecord_PHASE_COMMITTED
	phaseDone      = peerpb.TransactionRecord_PHASE_DONE
)

// record is an immutable copy of a transaction record, the item that stores whether a transaction
// has committed. If that item does not exist, only key is set, and GetPhase returns phaseAborted.
type record struct {
	*peerpb.TransactionRecord
	key     [16]byte
	encoded []byte // the stored value, which compareAndSwapRecord uses as its compare-and-set condition
}

// decodeRecord decodes a transaction record from s, the state of the item that stores it.
func decodeRecord(key [16]byte, s causal.State) (record, error) {
	if !s.Live() {
		return record{key: key}, nil
	}
	r := record{TransactionRecord: new(peerpb.TransactionRecord), key: key, encoded: s.Versions[0].Value}
	if err := proto.Unmarshal(r.encoded, r.TransactionRecord); err != nil || r.GetPhase() > phaseDone ||
		len(r.GetAttempt()) != len(causal.RequestID{}) {
		return record{}, fmt.Errorf("transaction record %x is malformed", key)
	}
	return r, nil
}

func (r record) attemptID() (id causal.RequestID) {
	copy(id[:], r.GetAttempt())
	return id
}

func (r record) hasCommitted() bool {
	return r.GetPhase() == phaseCommitted || r.GetPhase() == phaseDone
}

func (r record) isUnfinished() bool {
	return r.GetPhase() == phasePending || r.GetPhase() == phaseCommitted
}

// attemptAge returns the time since a transaction attempt began.
func attemptAge(attempt causal.RequestID, now causal.HLC) time.Duration {
	return time.Duration(now.Millis()-attempt.Millis()) * time.Millisecond
}

// withPhase returns a copy of the transaction record in the given phase, with add appended to its
// list of rejected requests. It returns nil for an aborted record with an empty list, because an
// absent record means the same.
func (r record) withPhase(phase peerpb.TransactionRecord_Phase, add ...*peerpb.TransactionRecord_Rejection) *peerpb.TransactionRecord {
	next := &peerpb.TransactionRecord{
		Phase: phase, Attempt: r.GetAttempt(), Fingerprint: r.GetFingerprint(),
		Rejections: slices.Concat(r.GetRejections(), add), Numbers: r.GetNumbers(),
	}
	switch {
	case phase == phaseCommitted:
		next.Items = r.GetItems()
	case phase == phaseAborted && len(next.GetRejections()) == 0:
		return nil
	}
	return next
}

// recentRejections returns the rejected requests that the transaction record must still list. An
// entry stops a delayed duplicate of the request from starting a new attempt.
//
// Entries are kept for three times causal.RetryWindow: one window in which the duplicate is
// accepted, one in which its write to the record can still take effect, and one as a margin.
func (r record) recentRejections(now causal.HLC) []*peerpb.TransactionRecord_Rejection {
	return slices.DeleteFunc(slices.Clone(r.GetRejections()), func(x *peerpb.TransactionRecord_Rejection) bool {
		id, err := causal.ParseRequestID(x.GetRequestId())
		return err != nil || now.Millis()-id.Millis() > 3*causal.RetryWindow.Milliseconds()
	})
}

func itemKey(item *peerpb.TransactionRecord_Item) causal.ItemKey {
	a := item.GetAddress()
	return causal.ItemKey{Bucket: a.GetBucketId(), Partition: a.GetPartitionKey(), Sort: a.GetSortKey()}
}

func (m *Manager) readRecord(ctx context.Context, key [16]byte) (record, error) {
	bucket, err := m.opts.Registers.TxnRecordBucketID(ctx)
	if err != nil {
		return record{}, err
	}
	state, err := m.opts.Registers.Read(ctx, causal.ItemKey{Bucket: bucket, Partition: key[:]})
	if err != nil {
		return record{}, err
	}
	return decodeRecord(key, state)
}

// compareAndSwapRecord replaces the record old with value, by compare-and-set. A nil value deletes the
// record. Comparing values is safe from the ABA problem, because a value includes the attempt ID
// and phase and so never recurs. Only finished records get a TTL.
func (m *Manager) compareAndSwapRecord(
	ctx context.Context, old record, value *peerpb.TransactionRecord,
) (next record, swapped bool, err error) {
	next = record{TransactionRecord: value, key: old.key}
	if next.encoded, err = (proto.MarshalOptions{Deterministic: true}).Marshal(value); err != nil {
		return next, false, err
	}
	change := coordinator.Change{
		If:    coordinator.Condition{Kind: coordinator.IfValue, Value: old.encoded},
		Write: causal.Write{Value: next.encoded, Tombstone: value == nil},
	}
	if old.TransactionRecord == nil {
		change.If.Kind = coordinator.IfAbsent
	}
	if !next.isUnfinished() {
		change.Write.TTL = recordRetention
	}
	if change.Write.RequestID, err = m.newID(); err != nil {
		return next, false, err
	}
	bucket, err := m.opts.Registers.TxnRecordBucketID(ctx)
	if err != nil {
		return next, false, err
	}
	result, err := m.opts.Registers.Change(ctx, causal.ItemKey{Bucket: bucket, Partition: old.key[:]}, change)
	return next, err == nil && result.Refusal == coordinator.NotRefused, err
}
