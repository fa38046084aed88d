package metadata

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Unsafe recovery
//
// A cluster that has lost a majority of its members cannot commit any change, including the removal
// of the lost members. If those members will never return, an operator can force the survivors to
// continue alone. This starts a new incarnation of the cluster, in which only the survivors vote.
// The cluster metadata stores the incarnation number.
//
// Incarnation numbers are unique, and nodes with different incarnations reject each other. A lost
// node that returns can therefore never merge into this cluster. Neither can a group of nodes that
// was recovered separately during a network partition. If the same survivors run two recoveries,
// they all adopt the higher incarnation number.

// ErrRecoveryRejected means that a recovery request was rejected.
var ErrRecoveryRejected = errors.New("cannot recover the cluster")

// voters returns the members that vote on epochs and bucket changes, sorted by ID. These are the
// members of e.Base, except for nodes that Manager.UnsafeRecover has excluded.
func (d *Document) voters(e *ring.Epoch) (out []ring.NodeID) {
	if e == nil {
		return nil
	}
	for _, m := range e.Base.Members() {
		if !d.wire.GetDeparted()[hex.EncodeToString(m.ID[:])].GetVoteless() {
			out = append(out, m.ID)
		}
	}
	return out
}

// UnsafeRecover forces the cluster to continue with only the given survivors, which must include
// this node. It declares the other members' data lost, records the loss and stages their removal. It
// returns the new document, which the other survivors must pass to AdoptRecovery. Repeating the call
// with the same survivors has no effect. Errors include ErrNotBootstrapped, ErrRecoveryRejected and
// store errors.
func (m *Manager) UnsafeRecover(ctx context.Context, survivors []ring.NodeID, facts LossContext) ([]byte, error) {
	if !slices.Contains(survivors, m.opts.ID) {
		return nil, fmt.Errorf(
			"%w: this node is not one of the surviving nodes named in the request; send the request to one of them",
			ErrRecoveryRejected)
	}
	_, err := m.update(ctx, func(cur *Document) (*Document, error) {
		if !cur.Bootstrapped() {
			return nil, ErrNotBootstrapped
		}
		for _, id := range survivors {
			if !cur.HasMember(id) {
				return nil, fmt.Errorf("%w: node %s is not a member", ErrRecoveryRejected, m.Snapshot().NodeName(id))
			}
		}
		var lost []ring.NodeID
		for _, id := range cur.voters(cur.epoch) {
			if !slices.Contains(survivors, id) {
				lost = append(lost, id)
			}
		}
		if len(lost) == 0 {
			return cur, nil
		}
		return m.newIncarnation(cur, lost, facts)
	})
	if err != nil {
		return nil, err
	}
	return m.EncodedDocument(), nil
}

// newIncarnation returns the cluster metadata after a forced recovery. It is a copy of cur in which
// the lost members no longer vote, are declared dead and are staged for removal. Its new
// incarnation number makes the survivors reject nodes that did not take part in the recovery.
func (m *Manager) newIncarnation(cur *Document, lost []ring.NodeID, facts LossContext) (*Document, error) {
	var incarnation [4]byte
	if _, err := io.ReadFull(m.opts.Rand, incarnation[:]); err != nil {
		return nil, fmt.Errorf("failed to generate an incarnation number: %w", err)
	}
	at, err := m.opts.Clock.NowAfter(causal.HLC(0))
	if err != nil {
		return nil, err
	}
	loss := m.newLoss(pb.AcceptedLoss_KIND_RECOVER, at, lost, facts)
	return cur.withChange(func(w *peerpb.ClusterDocument) {
		if loss != nil {
			addLoss(w, loss)
		}
		w.Incarnation = (w.GetIncarnation()>>32+1)<<32 | uint64(binary.BigEndian.Uint32(incarnation[:]))
		w.Departed = mergeDepartures(w.GetDeparted(), cur.deadNodeDepartures(true, true, lost))
		w.Staged = cloneMap(w.GetStaged())
		for _, id := range lost {
			c := &pb.RingChange{
				Kind: pb.RingChange_KIND_REMOVE, NodeId: id[:],
				Node: w.GetNodes()[hex.EncodeToString(id[:])].GetName(), Gone: true, Forced: true,
			}
			w.Staged[StagedChangeKey(c)] = &peerpb.StagedChange{
				Change: c, BaseVersion: cur.epoch.Base.Version(), StagedHlc: uint64(at),
			}
		}
	})
}

// AdoptRecovery makes this node take part in a forced recovery that another surviving node started.
// doc is the encoded metadata that UnsafeRecover or AdoptRecovery returned on another survivor.
// AdoptRecovery merges doc and returns the resulting metadata. Errors include ErrRecoveryRejected,
// ErrMalformed, *ConflictError and store errors.
func (m *Manager) AdoptRecovery(ctx context.Context, doc []byte) ([]byte, error) {
	d, err := DecodeDocument(doc)
	if err != nil {
		return nil, err
	}
	_, err = m.update(ctx, func(cur *Document) (*Document, error) {
		key := hex.EncodeToString(m.opts.ID[:])
		switch {
		case !cur.Bootstrapped() || !bytes.Equal(cur.wire.GetClusterId(), d.wire.GetClusterId()):
			return nil, fmt.Errorf("%w: this node belongs to another cluster", ErrRecoveryRejected)
		case !d.HasMember(m.opts.ID) || d.wire.GetDeparted()[key].GetVoteless():
			return nil, fmt.Errorf("%w: this node is not one of the surviving nodes named in the request",
				ErrRecoveryRejected)
		case cur.epoch.Number > d.epoch.Number:
			return nil, fmt.Errorf("%w: this node is at ring epoch %d, but the recovery was started on a node at the older epoch %d; start the recovery on this node instead",
				ErrRecoveryRejected, cur.epoch.Number, d.epoch.Number)
		}
		incarnation := max(cur.wire.GetIncarnation(), d.wire.GetIncarnation())
		local, err := cur.withIncarnation(incarnation)
		if err != nil {
			return nil, err
		}
		remote, err := d.withIncarnation(incarnation)
		if err != nil {
			return nil, err
		}
		return Merge(local, remote)
	})
	if err != nil {
		return nil, err
	}
	return m.EncodedDocument(), nil
}

// withIncarnation returns d with the given incarnation number (which identifies a forced recovery;
// see UnsafeRecover), copying it if necessary.
func (d *Document) withIncarnation(incarnation uint64) (*Document, error) {
	if d.wire.GetIncarnation() == incarnation {
		return d, nil
	}
	return d.withChange(func(w *peerpb.ClusterDocument) { w.Incarnation = incarnation })
}
