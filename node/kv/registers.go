package kv

import (
	"context"
	"strconv"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/replica"
	"github.com/starling-db/starling/node/transaction"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// registers implements transaction.Registers, through which a transaction reads and writes
// linearizable items. It routes each write to an owner of the item in the same way as a client's
// conditional write.
type registers struct{ s *Service }

// NewRegisters returns the transaction.Registers of a node.
func NewRegisters(s *Service) transaction.Registers { return registers{s} }

// bucket looks up a bucket by ID. If the ID is unknown, it fetches the metadata of other nodes and
// looks again.
func (r registers) bucket(ctx context.Context, id uint64) (*metadata.Bucket, error) {
	if err := r.s.learnBucket(ctx, id); err != nil {
		return nil, err
	}
	b, ok := r.s.clusterMetadata.Snapshot().BucketByID(id)
	if !ok || b.Policy != causal.Linear {
		return nil, rpcerr.NotReady("node %s knows no linearizable bucket with the ID %x", r.s.cfg.Name, id)
	}
	return b, nil
}

// CheckSpace implements transaction.Registers.
func (r registers) CheckSpace(ctx context.Context, item causal.ItemKey, ch *coordinator.Change) error {
	b, err := r.bucket(ctx, item.Bucket)
	if err != nil {
		return err
	}
	return r.s.coordinator.CheckSpace(item, b.ReplicationGroup, ch)
}

// TxnRecordBucketID returns the ID of the bucket that stores transaction records.
func (r registers) TxnRecordBucketID(ctx context.Context) (uint64, error) {
	if err := r.s.buckets.RefreshUnless(ctx, hasTxnRecordBucket); err != nil {
		return 0, err
	}
	b, ok := r.s.clusterMetadata.Snapshot().TxnRecordBucket()
	if !ok {
		return 0, rpcerr.NotReady("node %s does not know the bucket of transaction records yet", r.s.cfg.Name)
	}
	return b.ID, nil
}

func hasTxnRecordBucket(snap *metadata.Snapshot) bool {
	_, ok := snap.TxnRecordBucket()
	return ok
}

// Read returns the item's committed state, including any transaction's lock.
func (r registers) Read(ctx context.Context, item causal.ItemKey) (causal.State, error) {
	b, err := r.bucket(ctx, item.Bucket)
	if err != nil {
		return causal.State{}, err
	}
	result, err := r.s.coordinator.GetChosenState(ctx, coordinator.GetRequest{Item: item, Group: b.ReplicationGroup})
	return result.State, err
}

// Change commits a transaction's lock, unlock or record update through an owner of the item.
func (r registers) Change(
	ctx context.Context, item causal.ItemKey, change coordinator.Change,
) (none transaction.ChangeResult, _ error) {
	b, err := r.bucket(ctx, item.Bucket)
	if err != nil {
		return none, err
	}
	f := &transactionStepForwarder{
		forwarder: forwarder(r),
		request:   coordinator.ChangeRequest{Item: item, Group: b.ReplicationGroup, Change: change},
	}
	release, err := r.reserveMemory(ctx, &f.request, 0)
	if err != nil {
		return none, err
	}
	defer release()
	local, err := workers.Await(func(done func(coordinator.ChangeResult, error)) {
		r.s.coordinator.DispatchChange(ctx, f.request, b.N, f, done)
	})
	switch {
	case err != nil:
		return none, err
	case f.reply == nil:
		recordLockRead(ctx, &change, local.State)
		f.reply = encodeTransactionStepReply(&change, local) // unlike local, it does not keep the item in memory
	}
	blocker := new(causal.Lock)
	copy(blocker.Record[:], f.reply.GetBlockingRecord())
	copy(blocker.Attempt[:], f.reply.GetBlockingAttempt())
	return transaction.ChangeResult{
		Refusal: coordinator.Refusal(f.reply.GetRefusal()), BlockingLock: blocker, Number: f.reply.Number,
	}, nil
}

// reserveMemory blocks until the node has memory for the local replica of the item that req locks or
// unlocks. See admission.Gate.ReserveTransactionStep.
func (r registers) reserveMemory(
	ctx context.Context, req *coordinator.ChangeRequest, forwardedBytes int,
) (release func(), _ error) {
	if req.TxnStep.Kind == coordinator.NoTransactionStep { // a commit must not wait behind large items
		return func() {}, nil
	}
	return r.s.gate.ReserveTransactionStep(ctx, r.s.storedBytes(req.Item, req.Group), forwardedBytes)
}

// transactionStepForwarder implements coordinator.Forwarder for one of a transaction's internal
// writes: locking an item, unlocking it, or updating the transaction record.
type transactionStepForwarder struct {
	forwarder
	request coordinator.ChangeRequest
	reply   *peerpb.TransactionStepReply // set when Forward succeeds
}

func (f *transactionStepForwarder) Forward(ctx context.Context, to ring.NodeID, timeout time.Duration, isRetry bool) error {
	f.request.IsRetry = isRetry
	step := &peerpb.Forward_TransactionStep{TransactionStep: encodeTransactionStep(&f.request)}
	reply, err := f.s.forward(ctx, to, &peerpb.Forward{Request: step}, timeout)
	if err != nil {
		return err
	}
	if f.reply = reply.GetTransactionStep(); f.reply == nil {
		return rpcerr.MalformedReply(f.s.cluster.Name(to), "an empty reply to a forwarded transaction step")
	}
	return nil
}

// coordinateForwarded runs a transaction's lock, unlock or record update that another node
// forwarded.
func (r registers) coordinateForwarded(ctx context.Context, m *peerpb.TransactionStep) (*peerpb.ForwardReply, error) {
	b, err := r.bucket(ctx, m.GetItem().GetBucketId())
	if err != nil {
		return nil, err
	}
	req, err := decodeTransactionStep(b, m)
	if err != nil {
		return nil, err
	}
	release, err := r.reserveMemory(ctx, &req, len(m.GetValue()))
	if err != nil {
		return nil, err
	}
	defer release()
	result, err := r.s.coordinator.Change(ctx, req)
	recordLockRead(ctx, &req.Change, result.State)
	reply := encodeTransactionStepReply(&req.Change, result)
	return &peerpb.ForwardReply{Response: &peerpb.ForwardReply_TransactionStep{TransactionStep: reply}}, err
}

func encodeTransactionStepReply(
	change *coordinator.Change, result coordinator.ChangeResult,
) *peerpb.TransactionStepReply {
	reply := &peerpb.TransactionStepReply{Refusal: uint32(result.RefusalReason)}
	l := result.State.Lock()
	if result.RefusalReason == coordinator.LockedByOtherTxn {
		reply.BlockingRecord, reply.BlockingAttempt = l.Record[:], l.Attempt[:]
	}
	holdsLock := l != nil && l.Attempt == change.TxnStep.AttemptID
	if change.IsIncrement && holdsLock && l.Pending != nil {
		if number, err := strconv.ParseInt(string(l.Pending.Value), 10, 64); err == nil {
			reply.Number = &number
		}
	}
	return reply
}

// encodeTransactionStep encodes a transaction's lock, unlock or record update for forwarding.
func encodeTransactionStep(r *coordinator.ChangeRequest) *peerpb.TransactionStep {
	m := &peerpb.TransactionStep{
		Item: replica.ItemAddress(r.Item), Again: r.IsRetry,
		Kind: uint32(r.TxnStep.Kind), Record: r.TxnStep.RecordKey[:], Attempt: r.TxnStep.AttemptID[:],
		RequestId: r.Write.RequestID[:], Value: r.Write.Value, Tombstone: r.Write.Tombstone,
		TtlNs: int64(r.Write.TTL), KeepsTtl: r.KeepsTTL, Touch: r.IsTouch, Fence: uint64(r.FencingToken),
		ConditionKind: uint32(r.If.Kind), ConditionVersion: dotProto(r.If.Version), ConditionValue: r.If.Value,
		ConditionMin: r.If.Min, ConditionHistory: causal.AppendPast(nil, r.Write.Context),
	}
	if r.IsIncrement {
		m.Delta = new(r.Delta)
	}
	return m
}

// decodeTransactionStep validates and decodes a forwarded lock, unlock or record update.
func decodeTransactionStep(b *metadata.Bucket, m *peerpb.TransactionStep) (r coordinator.ChangeRequest, err error) {
	history, rest, err := causal.DecodePast(m.GetConditionHistory())
	if err != nil || len(rest) > 0 || m.GetKind() > uint32(coordinator.ReleaseLock) ||
		m.GetConditionKind() > uint32(coordinator.IfAtLeast) || len(m.GetRecord()) != len(r.TxnStep.RecordKey) ||
		len(m.GetAttempt()) != len(r.TxnStep.AttemptID) || len(m.GetRequestId()) != len(r.Write.RequestID) {
		return r, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "the forwarded transaction step is malformed")
	}
	version := m.GetConditionVersion()
	r = coordinator.ChangeRequest{Group: b.ReplicationGroup, IsRetry: m.GetAgain(), Change: coordinator.Change{
		TxnStep: coordinator.TransactionStep{
			Kind: coordinator.TransactionStepKind(m.GetKind()), RecordKey: [16]byte(m.GetRecord()),
			AttemptID: causal.RequestID(m.GetAttempt()),
		},
		Write: causal.Write{
			RequestID: causal.RequestID(m.GetRequestId()), Value: m.GetValue(), Tombstone: m.GetTombstone(),
			TTL: time.Duration(m.GetTtlNs()), Context: history,
		},
		If: coordinator.Condition{
			Kind: coordinator.ConditionKind(m.GetConditionKind()), Value: m.GetConditionValue(), Min: m.GetConditionMin(),
			Version: causal.Dot{Actor: causal.Actor(version.GetActor()), HLC: causal.HLC(version.GetHlc())},
		},
		IsIncrement: m.Delta != nil, Delta: m.GetDelta(), IsTouch: m.GetTouch(), KeepsTTL: m.GetKeepsTtl(),
		FencingToken: causal.HLC(m.GetFence()),
	}}
	r.Item, err = ParseItemKey(b, &pb.ItemKey{PartitionKey: m.GetItem().GetPartitionKey(), SortKey: m.GetItem().GetSortKey()})
	return r, err
}
