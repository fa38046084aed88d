package consensus

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/ring"
)

// syncAcceptorToEpoch advances the acceptor to the Paxos instance that decides the next epoch, loading
// its durable state if necessary, and returns the current epoch. The caller must hold acceptorLock,
// unless d is still being constructed.
//
// A node votes on epoch e+1 only after it has persisted epoch e, so it stores the state of just one instance.
func (d *EpochPaxos) syncAcceptorToEpoch(ctx context.Context) (*ring.Epoch, error) {
	snap := d.opts.Metadata.Snapshot()
	cur := snap.Epoch
	if d.incarnation != snap.Incarnation {
		d.acceptor, d.incarnation = nil, snap.Incarnation
	}
	switch {
	case d.stopErr != nil:
		return nil, d.stopErr
	case cur == nil:
		return nil, metadata.ErrNotBootstrapped
	case d.acceptor != nil && d.acceptor.OpenInstance().Number() > cur.Number:
		return cur, nil
	}
	instance, err := nextInstance(snap)
	if err != nil {
		return nil, err
	}
	// Paxos has decided the current epoch. Pass nil as the decided value: the cluster metadata
	// holds the epoch, so the acceptor does not need a copy.
	if d.acceptor != nil {
		d.acceptor.RecordDecision(instance, nil)
		return cur, nil
	}
	raw, err := d.opts.Store.Meta(acceptorRecordName)
	if err != nil {
		return nil, err
	}
	var record paxos.Record
	if raw != nil {
		if record, err = paxos.DecodeRecord(raw); err != nil {
			return nil, err
		}
	}
	a, err := paxos.NewAcceptor(d.opts.ID, instance, nil, record)
	if err != nil {
		return nil, err
	}
	if record.Instance == instance.Number() && !record.Accepted.IsZero() {
		e, _, err := decodeSuccessor(cur, record.Value)
		if err != nil {
			return nil, err
		}
		if err := d.opts.Metadata.Catalog().BlockBucketChanges(ctx, e, true); err != nil {
			return nil, err
		}
	}
	d.acceptor = a
	return cur, nil
}

// HandleAcceptorRequest processes a Paxos prepare or accept request from a peer or from this node.
// It persists the acceptor's state before replying. Errors include ErrInvalidRequest,
// paxos.ErrInvalidRequest, paxos.ErrInvalidConfig, ErrAbstains, ErrAcceptorStopped,
// metadata.ErrNotBootstrapped and context errors.
func (d *EpochPaxos) HandleAcceptorRequest(
	ctx context.Context, from ring.NodeID, req *peerpb.Decide,
) (*peerpb.DecideReply, error) {
	if from.IsZero() {
		return nil, invalidRequestf("the request has no sender")
	}
	if d.opts.Abstainer.ShouldAbstain() {
		return nil, ErrAbstains
	}
	release, err := workers.Acquire(ctx, d.acceptorLock)
	if err != nil {
		return nil, err
	}
	defer release()
	cur, err := d.syncAcceptorToEpoch(ctx)
	if err != nil {
		return nil, err
	}
	b := paxos.Ballot{Counter: req.GetCounter(), Node: from}
	switch req.GetStep() {
	case peerpb.Decide_STEP_PREPARE:
		return d.prepare(ctx, b, req)
	case peerpb.Decide_STEP_ACCEPT:
		return d.accept(ctx, cur, b, req)
	}
	return nil, invalidRequestf("unknown step %d", req.GetStep())
}

// prepare handles a Paxos prepare request. If the reply is a promise, its Claims field lists this
// node's unfinished bucket creations. The proposer should complete them before the epoch changes.
func (d *EpochPaxos) prepare(ctx context.Context, b paxos.Ballot, req *peerpb.Decide) (*peerpb.DecideReply, error) {
	reply, err := d.persistAndBuildReply(d.acceptor.Prepare(req.GetInstance(), b))
	if err == nil && reply.GetKind() == peerpb.DecideReply_KIND_PROMISED {
		reply.Claims, err = d.opts.Metadata.Catalog().PendingReservations(ctx)
	}
	return reply, err
}

// accept validates the proposed epoch, blocks bucket changes until the epoch is decided (see
// Catalog.BlockBucketChanges), and passes the request to the acceptor. The reply includes this
// node's metadata if it differs from the proposer's, because the proposer must learn every bucket
// that the acceptors know before it installs the epoch.
func (d *EpochPaxos) accept(
	ctx context.Context, cur *ring.Epoch, b paxos.Ballot, req *peerpb.Decide,
) (*peerpb.DecideReply, error) {
	instance := d.acceptor.OpenInstance()
	if req.GetInstance() != instance.Number() || !instance.HasAcceptor(d.opts.ID) || !instance.HasAcceptor(b.Node) {
		return d.persistAndBuildReply(d.acceptor.Accept(req.GetInstance(), b, req.GetValue()))
	}
	e, encoded, err := decodeSuccessor(cur, req.GetValue())
	if err != nil {
		return nil, err
	}
	err = d.opts.Metadata.Catalog().BlockBucketChanges(ctx, e, req.GetUnsettled())
	if pending, ok := errors.AsType[*metadata.PendingReservationsError](err); ok {
		return &peerpb.DecideReply{Kind: peerpb.DecideReply_KIND_UNSETTLED, Claims: pending.Reservations}, nil
	}
	if err != nil {
		return nil, err
	}
	reply, err := d.persistAndBuildReply(d.acceptor.Accept(req.GetInstance(), b, encoded))
	if reply.GetKind() == peerpb.DecideReply_KIND_ACCEPTED && req.GetDocument() != d.opts.Metadata.Fingerprint() {
		reply.Document = d.opts.Metadata.EncodedDocument()
	}
	return reply, err
}

// persistAndBuildReply persists the acceptor's record, if any, and converts its reply to a message.
func (d *EpochPaxos) persistAndBuildReply(r paxos.Reply, record *paxos.Record, err error) (*peerpb.DecideReply, error) {
	if err != nil {
		return nil, err
	}
	if record != nil {
		if err := d.opts.Store.SetMeta(acceptorRecordName, paxos.AppendRecord(nil, *record)); err != nil {
			// The state on disk is now unknown and may be behind the state in memory, so stop
			// voting.
			d.stopErr = fmt.Errorf("%w: failed to save a Paxos promise: %w", ErrAcceptorStopped, err)
			return nil, d.stopErr
		}
	}
	reply := &peerpb.DecideReply{}
	switch r.Kind {
	case paxos.Promised:
		reply.Kind, reply.Value = peerpb.DecideReply_KIND_PROMISED, r.Value
		reply.AcceptedCounter, reply.AcceptedNodeId = ballotProto(r.AcceptedBallot)
	case paxos.Accepted:
		reply.Kind = peerpb.DecideReply_KIND_ACCEPTED
	case paxos.Rejected:
		reply.Kind = peerpb.DecideReply_KIND_REFUSED
	case paxos.Decided, paxos.InstanceObsolete:
		reply.Kind, reply.Document = peerpb.DecideReply_KIND_DECIDED, d.opts.Metadata.EncodedDocument()
	case paxos.AcceptorBehind:
		reply.Kind = peerpb.DecideReply_KIND_BEHIND
	}
	reply.Counter, reply.NodeId = ballotProto(r.Ballot)
	return reply, nil
}

// ballotProto splits a Paxos ballot into its two protobuf fields.
func ballotProto(b paxos.Ballot) (counter uint64, node []byte) {
	if b.IsZero() {
		return 0, nil
	}
	return b.Counter, b.Node[:]
}

// UndecidedEpoch returns the epoch that this node has accepted but does not know to be decided, or
// nil. Its proposer may have failed. Proposing the epoch again makes Paxos reach a decision, either
// for this epoch or for a competing one.
func (d *EpochPaxos) UndecidedEpoch(ctx context.Context) *ring.Epoch {
	release, err := workers.Acquire(ctx, d.acceptorLock)
	if err != nil {
		return nil
	}
	defer release()
	cur, err := d.syncAcceptorToEpoch(ctx)
	if err != nil {
		return nil
	}
	raw := d.acceptor.AcceptedValue()
	if raw == nil {
		return nil
	}
	e, _, err := decodeSuccessor(cur, raw)
	if err != nil {
		return nil
	}
	return e
}
