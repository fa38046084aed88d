package consensus

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/ring"
)

// acceptorRecordName is the name of the acceptor's durable record in the store.
const acceptorRecordName = "cluster/decision"

// EpochPaxos is a node's Paxos acceptor and proposer for ring epochs. It is safe for concurrent use.
type EpochPaxos struct {
	opts Options

	// acceptorLock is held across the fsync of a record, so that records are written in order. It
	// is a channel rather than a mutex so that waiting can be canceled through a context.
	acceptorLock chan struct{}
	acceptor     *paxos.Acceptor // guarded by acceptorLock; nil until loaded from the store
	// incarnation is the value of metadata.Snapshot.Incarnation when acceptor was created. It
	// changes when an operator forces recovery after a majority of voters is lost. Such a recovery
	// changes who votes on the next epoch, so the acceptor must then be recreated.
	incarnation uint64 // guarded by acceptorLock
	stopErr     error  // guarded by acceptorLock; set when a failed disk write stops voting

	proposeLock chan struct{} // serializes local proposals, which would preempt each other

	// announceWG tracks the goroutines that send a chosen epoch to other nodes, which outlive
	// the proposal. Close cancels them through baseCtx and waits for them.
	announceWG sync.WaitGroup
	baseCtx    context.Context
	cancel     context.CancelFunc
}

// New returns an EpochPaxos with the acceptor's state loaded from the store. It fails on invalid
// options, a store error or paxos.ErrMalformedRecord.
//
// Call New before the node serves peers. A node that has accepted an epoch must not help create
// buckets until the epoch is decided. This state is held only in memory, so New restores it after a
// restart (see Catalog.BlockBucketChanges).
func New(o Options) (*EpochPaxos, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	d := &EpochPaxos{opts: o, acceptorLock: make(chan struct{}, 1), proposeLock: make(chan struct{}, 1)}
	d.baseCtx, d.cancel = context.WithCancel(context.Background())
	if d.epoch() == nil {
		return d, nil
	}
	if _, err := d.syncAcceptorToEpoch(d.baseCtx); err != nil && !errors.Is(err, paxos.ErrInvalidConfig) {
		d.cancel()
		return nil, fmt.Errorf("failed to read this node's Paxos state for the next ring epoch: %w", err)
	}
	return d, nil
}

// Close cancels the goroutines that send chosen epochs to other nodes, and waits for them. All
// proposals must have returned or be about to return.
func (d *EpochPaxos) Close() {
	d.cancel()
	d.announceWG.Wait()
}

// epoch returns the newest epoch known to be decided, or nil before bootstrap.
func (d *EpochPaxos) epoch() *ring.Epoch { return d.opts.Metadata.Snapshot().Epoch }

// nextInstance returns the Paxos instance that decides the epoch after the snapshot's epoch.
func nextInstance(s *metadata.Snapshot) (paxos.Instance, error) {
	return paxos.NewInstance(s.Epoch.Number+1, s.Voters())
}

// decodeEpoch decodes an epoch received from a peer. Errors wrap ErrInvalidRequest.
func decodeEpoch(b []byte) (*ring.Epoch, error) {
	if len(b) > paxos.MaxValueBytes {
		return nil, invalidRequestf("the encoded ring epoch is too large: %d bytes (maximum %d)",
			len(b), paxos.MaxValueBytes)
	}
	e, err := ring.DecodeEpoch(b)
	if err != nil {
		return nil, invalidRequestf("%v", err)
	}
	return e, nil
}

// decodeSuccessor decodes an epoch and checks that it can follow cur. It also returns a fresh
// encoding, because the message buffer b may be reused.
func decodeSuccessor(cur *ring.Epoch, b []byte) (*ring.Epoch, []byte, error) {
	e, err := decodeEpoch(b)
	if err != nil {
		return nil, nil, err
	}
	if err := cur.Follows(e); err != nil {
		return nil, nil, invalidRequestf("%v", err)
	}
	return e, ring.AppendEpoch(nil, e), nil
}
