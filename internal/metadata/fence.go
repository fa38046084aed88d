package metadata

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// Fencing bucket changes at epoch boundaries
//
// Invariant: a node that knows an epoch also knows every bucket change that was acknowledged in an
// earlier epoch.
//
// Two things depend on this. First, a bucket is created once a majority of the current members have
// granted a reservation of its name (see reservation.go). After the membership changes, a new
// majority must not create the bucket again with different settings. Second, the node that commits
// a rebalance checks the quorums of every bucket, so it must know all buckets that existed before
// the rebalance began.
//
// Epochs are chosen through Paxos. Three rules maintain the invariant:
//
//   - A member that has accepted an epoch grants no reservations until that epoch number is
//     decided (see BlockBucketChanges). Meanwhile, it does not count toward the majority for a
//     bucket change.
//   - A member grants a reservation, or counts toward a majority, only if it is at the same epoch
//     as the requester.
//   - An epoch's proposer merges the documents of the acceptors that it counts before it installs
//     the chosen epoch. An epoch is always distributed as part of a whole document.
//
// An acknowledged change was therefore stored by a majority of members before any of them accepted
// the next epoch. That majority intersects the majority that accepted the epoch, so every document
// that contains the epoch also contains the change.
//
// If the epoch changes while a bucket change is in flight, the bucket change is not acknowledged
// and must be retried in the new epoch. To make this rare, acceptors report pending reservations in
// their Paxos promises, and the proposer resolves them before the accept phase. If the outcome of a
// reservation depends on members that are down, the reservation is abandoned. That is safe because
// no client was told that it succeeded.

// checkReservable returns an error unless this node may vote to reserve a name for a new bucket.
// The node must be at the requester's ring epoch, with no later epoch pending in Paxos. The caller
// must hold stateLock.
func (c *Catalog) checkReservable(epoch uint64) error {
	e := c.meta.current.Load().doc.epoch
	switch {
	case e == nil:
		return ErrNotBootstrapped
	case e.Number < c.blockedUntilEpoch.Load():
		return fmt.Errorf("ring epoch %d is pending: %w", e.Number+1, ErrEpochPending)
	case e.Number != epoch:
		return fmt.Errorf("this node is at ring epoch %d, but the request expects epoch %d: %w",
			e.Number, epoch, ErrEpochPending)
	}
	return nil
}

// epochState returns this node's epoch number. changing is true if the node has accepted a Paxos
// proposal for a later epoch but has not installed that epoch yet.
func (c *Catalog) epochState() (epoch uint64, changing bool) {
	// The order of these loads matters. Bucket changes are unblocked only by installing the pending
	// epoch. The epoch is loaded last, so a caller that finds them unblocked also gets the new
	// epoch number.
	fenceEpoch, e := c.blockedUntilEpoch.Load(), c.meta.Snapshot().Epoch
	if e == nil {
		return 0, false
	}
	return e.Number, e.Number < fenceEpoch
}

// BlockBucketChanges must be called before this node accepts epoch e in Paxos. Creating a bucket
// requires a majority of the members to reserve its name, and a new epoch can change the members.
// The node therefore grants no name reservations until an epoch with e's number is decided.
//
// If reservations are pending, it returns a *PendingReservationsError unless force is true. The
// block is not durable: after a restart, call it again before serving reservation requests.
func (c *Catalog) BlockBucketChanges(ctx context.Context, e *ring.Epoch, force bool) error {
	release, err := workers.Acquire(ctx, c.meta.stateLock)
	if err != nil {
		return err
	}
	defer release()
	cur := c.meta.current.Load().doc.epoch
	if cur == nil {
		return ErrNotBootstrapped
	}
	if e.Number <= cur.Number {
		return nil
	}
	pending := c.pendingReservationsLocked()
	if len(pending) == 0 || force {
		c.blockedUntilEpoch.Store(max(c.blockedUntilEpoch.Load(), e.Number))
		return nil
	}
	raw, err := c.encodeReservations(pending)
	if err != nil {
		return err
	}
	return &PendingReservationsError{Buckets: slices.Sorted(maps.Keys(pending)), Reservations: raw}
}

// PendingReservations returns the bucket name reservations that this node has granted and whose
// outcome is still unknown, or nil if there are none. Such reservations make BlockBucketChanges
// fail. The result is encoded, and can be passed to ResolveReservations.
func (c *Catalog) PendingReservations(ctx context.Context) ([]byte, error) {
	release, err := workers.Acquire(ctx, c.meta.stateLock)
	if err != nil {
		return nil, err
	}
	defer release()
	pending := c.pendingReservationsLocked()
	if len(pending) == 0 {
		return nil, nil
	}
	return c.encodeReservations(pending)
}

// encodeReservations encodes the entries of unfinished bucket creations, keyed by bucket name, in
// the format that ResolveReservations accepts.
func (c *Catalog) encodeReservations(pending map[string]*peerpb.BucketEntry) ([]byte, error) {
	raw, err := proto.Marshal(&peerpb.ClusterDocument{Name: c.meta.opts.Cluster, Buckets: pending})
	if err != nil {
		return nil, fmt.Errorf("failed to encode pending bucket reservations: %w", err)
	}
	return raw, nil
}

// pendingReservationsLocked returns the unfinished bucket creations that this node has voted for,
// keyed by bucket name. A creation is finished once the cluster metadata shows its outcome. The
// caller must hold stateLock.
func (c *Catalog) pendingReservationsLocked() map[string]*peerpb.BucketEntry {
	pending := maps.Clone(c.reservations)
	doc := c.meta.current.Load().doc
	maps.DeleteFunc(pending, func(name string, e *peerpb.BucketEntry) bool {
		return doc.resolvesReservation(name, e) || doc.supersedesReservation(name, e)
	})
	return pending
}

// ResolveReservations completes unfinished bucket creations, as reported by BlockBucketChanges or
// PendingReservations. This can create a bucket whose creation was never acknowledged, which is
// allowed because the outcome of that request was unknown.
func (c *Catalog) ResolveReservations(ctx context.Context, reservations []byte) error {
	list, err := decodeWire(reservations)
	if err != nil {
		return fmt.Errorf("failed to decode pending bucket reservations: %w", err)
	}
	if n := len(list.GetBuckets()); n > MaxBuckets {
		return malformedErrorf("too many pending bucket reservations: %d (maximum %d)", n, MaxBuckets)
	}
	return c.resolveReservationEntries(ctx, list.GetBuckets())
}

// resolveReservationEntries completes unfinished bucket creations. The map holds the proposed entry
// for each bucket name.
func (c *Catalog) resolveReservationEntries(ctx context.Context, reservations map[string]*peerpb.BucketEntry) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(reservations)) {
		e := reservations[name]
		if err := checkEntry(name, e); err != nil {
			return err
		}
		if err := c.resolveReservation(ctx, name, e); err != nil {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// resolveReservation completes one unfinished bucket creation.
func (c *Catalog) resolveReservation(ctx context.Context, name string, requested *peerpb.BucketEntry) error {
	release, err := c.beginBucketOp(ctx, opCreate, name)
	if err != nil {
		return err
	}
	defer release()
	for attempt := range maxConflictRetries {
		if requested, err = c.tryResolveReservation(ctx, name, requested); requested == nil || err != nil {
			return err
		}
		if err := backOff(ctx, attempt); err != nil {
			return err
		}
	}
	return fmt.Errorf("failed to create bucket %q: %w", name, ErrContended)
}

// tryResolveReservation makes one attempt to complete an unfinished bucket creation. The requested
// argument is the proposed bucket entry (the reservation). The result is the entry to propose next,
// or nil if no further attempt is needed.
func (c *Catalog) tryResolveReservation(
	ctx context.Context, name string, requested *peerpb.BucketEntry,
) (next *peerpb.BucketEntry, err error) {
	state, epoch := c.meta.current.Load(), c.meta.Snapshot().Epoch
	existing := state.entry(name)
	if existing.GetGeneration() < requested.GetGeneration() &&
		(state.doc.resolvesReservation(name, requested) || state.doc.supersedesReservation(name, requested)) {
		return nil, nil
	}
	if existing.GetGeneration() < requested.GetGeneration() {
		result, other, err := c.reserveBucketName(ctx, requested, epoch)
		undecided, ok := errors.AsType[*MajorityError](err)
		switch {
		case ok && ctx.Err() == nil && undecided.numReplies >= undecided.RequiredAcks:
			// A majority replied, but the vote on the bucket name depends on unreachable members.
			// Some create request may have won the vote. However, an acknowledged bucket is stored
			// on a majority, so one of the replies would have contained it. No client was therefore
			// told of a success, and it is safe to act as if no request had won. Retry with the
			// next Bucket.Generation, which overrides this one when metadata is merged.
			result = reserveSplitVote
		case err != nil:
			return nil, err
		}
		switch {
		case result == reserveWon:
			existing = toCommitted(requested)
		case result == reserveLost:
			existing = toCommitted(other)
		case result == reserveSuperseded && isReservation(other):
			return other, nil
		case result == reserveSuperseded:
			existing = other
		default:
			return c.newReservation(state, requested.GetBucket(), requested.GetGeneration()+1)
		}
	}
	if _, err := c.commitAtEpoch(ctx, opCreate, existing, epoch); !errors.Is(err, errSuperseded) {
		return nil, err
	}
	return requested, nil // retry with the newer entry that this node has merged
}
