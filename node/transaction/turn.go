package transaction

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Attempts lock their items in parallel, so contending attempts would each get some locks and all
// abort. They therefore take turns, which one node, the scheduler, grants in arrival order. Turns
// affect only liveness: an attempt without a turn is as safe as one with a turn.

// Ticket is a place in a scheduler's queue. The zero value means none.
type Ticket struct {
	scheduler ring.NodeID
	id        ticketID
}

// ticketFormat is the first byte of an encoded Ticket.
const ticketFormat = 1

func (t Ticket) isZero() bool { return t == Ticket{} }

// Encode returns the form in which a client carries t from a snapshot to its commit.
func (t Ticket) Encode() []byte {
	if t.isZero() {
		return nil
	}
	return slices.Concat([]byte{ticketFormat}, t.scheduler[:], t.id[:])
}

// ParseTicket decodes the result of Ticket.Encode.
func ParseTicket(b []byte) (t Ticket, _ error) {
	if len(b) == 0 {
		return t, nil
	}
	if len(b) == 1+len(t.scheduler)+len(t.id) && b[0] == ticketFormat {
		t = Ticket{scheduler: ring.NodeID(b[1:]), id: ticketID(b[1+len(t.scheduler):])}
	}
	if t.isZero() {
		return t, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the ticket is malformed; pass the one that TransactGet returned, or none")
	}
	return t, nil
}

// turnTaker gets the turns for one request.
type turnTaker struct {
	m      *Manager
	items  []uint64 // see itemHash
	ticket Ticket
	// hasConflicted makes the request take turns even if its items are not marked as contended.
	hasConflicted bool
}

// run is like retryConflicts, but each call of attempt waits for a turn if the items are contended.
// The caller must end the last turn.
func (t *turnTaker) run(ctx context.Context, attempt func() error) error {
	return retryConflicts(ctx, t.m.minConflictBackoff(), func() error {
		if err := t.await(ctx); err != nil {
			return err
		}
		err := attempt()
		if errors.Is(err, errRetry) {
			t.recordConflict(ctx)
			t.end(ctx)
		}
		return err
	})
}

// await blocks until the request may make an attempt. If the request has a turn, await renews it.
func (t *turnTaker) await(ctx context.Context) error {
	if t.ticket.isZero() && t.isContended() {
		t.ticket = t.m.newTicket()
	}
	if t.ticket.isZero() {
		return nil
	}
	ctx, cancel := withQueueDeadline(ctx)
	defer cancel()
	req := &peerpb.Turn{Kind: peerpb.Turn_KIND_AWAIT, Ticket: slices.Clone(t.ticket.id[:]), Items: t.items}
	for {
		state, err := t.m.sendTurnRequest(ctx, t.ticket.scheduler, req)
		switch {
		case ctx.Err() != nil, isPastDeadline(ctx):
			return coordinator.ErrTransactionConflict
		case err != nil: // a failed scheduler must not block transactions
			t.ticket = Ticket{}
			return nil
		case state == peerpb.TurnReply_STATE_GRANTED:
			return nil
		}
		// The ticket has had to wait. For contentionPeriod, this node's transactions on these items
		// therefore ask for a turn even before their first attempt, so that they do not overtake the
		// queue.
		t.m.contended.mark(t.items, time.Now())
		switch state {
		case peerpb.TurnReply_STATE_QUEUED:
		case peerpb.TurnReply_STATE_FULL:
			return errRetry
		default:
			return nil
		}
	}
}

func (t *turnTaker) isContended() bool {
	if len(t.items) == 0 {
		return false
	}
	return t.hasConflicted || t.m.contended.hasAny(t.items, time.Now())
}

// IsContended reports whether transactions on this node currently take turns for the item.
func (m *Manager) IsContended(item causal.ItemKey) bool {
	return m.contended.hasAny([]uint64{itemHash(item)}, time.Now())
}

// withQueueDeadline saves a quarter of a request's remaining time for its attempt. Otherwise, in a
// long queue, every turn would go to a request that is about to time out, and none would commit.
func withQueueDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, deadline.Add(-time.Until(deadline)/4))
}

// recordConflict makes further attempts take turns. A conflict during a turn means that another
// writer takes none. That writer may always win, and so would never notice the contention itself.
func (t *turnTaker) recordConflict(ctx context.Context) {
	t.hasConflicted = true
	if !t.ticket.isZero() {
		t.m.announceContention(ctx, t.items)
	}
}

func (t *turnTaker) end(ctx context.Context) {
	t.m.EndTurn(ctx, t.ticket)
	t.ticket = Ticket{}
}

// newTicket returns the zero Ticket if turns are not available.
func (m *Manager) newTicket() Ticket {
	scheduler, ok := m.scheduler()
	if !ok {
		return Ticket{}
	}
	t := Ticket{scheduler: scheduler}
	if _, err := io.ReadFull(m.opts.Rand, t.id[:]); err != nil {
		return Ticket{}
	}
	return t
}
