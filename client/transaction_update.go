package client

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// rejectedUpdate is an attempt of Update that failed on a condition. If the items have changed since,
// its actions were computed from a stale snapshot, and Update retries. Otherwise the rejection is final.
type rejectedUpdate struct {
	contexts []Context // from the attempt's snapshot
	err      error
}

// Update performs an atomic read-modify-write. It reads a snapshot of items and passes it to the
// callback f, which returns the actions to commit. The commit succeeds only if none of the items
// has changed since the snapshot. Otherwise Update starts again, so f must have no side effects. If
// conflicts continue until the deadline, Update returns [ErrTransactionConflict]. Contending
// transactions take turns, and wait up to three seconds for f, so f should return quickly.
//
// Actions on the items that were read must not have conditions. f may also return actions on other
// items. If f returns an error, Update returns it; if f returns no actions, Update writes nothing.
//
// To repeat an Update safely after [ErrOutcomeUnknown], use [Transactions.WithToken]. If a
// transaction with that token has already committed, Update succeeds regardless of what f returns.
// The default fingerprint (see [Transactions.WithFingerprint]) is a hash of the buckets and keys in
// items, and does not depend on the actions.
//
// Supported options: [Timeout], which limits all attempts together.
func (t Transactions) Update(
	ctx context.Context, items []ItemRef, f func(current []*Result) ([]Action, error), opts ...CallOption,
) (*Commit, error) {
	o := optTimeout.parse(opts)
	if err := o.validateRead(); err != nil {
		return nil, err.withOp(transactOp)
	}
	ctx, cancel := t.client.opts.callContext(ctx, o.timeout)
	defer cancel()
	if len(t.fingerprint) == 0 {
		hash := sha256.New()
		for _, item := range items {
			fmt.Fprintf(hash, "%x %x %x\n", item.Bucket, item.Key.Partition, item.Key.Sort)
		}
		t.fingerprint = hash.Sum(nil)
	}
	var previous *rejectedUpdate
	for pause := newBackoff(); ; {
		commit, rejected, err := t.tryUpdate(ctx, items, f, previous)
		if rejected == nil {
			return commit, err
		}
		previous = rejected
		if !workers.Sleep(ctx, pause.next()) {
			return nil, &Error{
				Op: transactOp, Reason: reasonTransactionConflict, Code: codes.Aborted, cause: ctx.Err(),
				Message: "the items kept changing until the deadline", sentinels: []error{ErrTransactionConflict},
			}
		}
	}
}

// tryUpdate makes one attempt of Update. previous is nil for the first. If it returns a rejectedUpdate,
// the caller must make another attempt.
func (t Transactions) tryUpdate(
	ctx context.Context, items []ItemRef, f func([]*Result) ([]Action, error), previous *rejectedUpdate,
) (*Commit, *rejectedUpdate, error) {
	request := &pb.TransactGetRequest{ForUpdate: true, AfterConflict: previous != nil}
	current, ticket, err := t.readSnapshot(ctx, request, items)
	if err != nil {
		return nil, nil, err
	}
	t.ticket = ticket
	contexts := make([]Context, len(current)) // f may modify its argument
	for i, r := range current {
		contexts[i] = r.Context
	}
	if previous != nil && slices.Equal(previous.contexts, contexts) {
		t.endTurn(ctx)
		return nil, nil, previous.err
	}
	actions, err := f(current)
	if err != nil || len(actions) == 0 {
		t.endTurn(ctx)
		commit, err := t.endWithoutWrite(ctx, err)
		return commit, nil, err
	}
	var commit *Commit
	actions, err = addUnchangedConditions(actions, items, contexts)
	if err == nil {
		commit, err = t.Write(ctx, actions)
	}
	if _, rejected := FailedAction(err); rejected {
		return nil, &rejectedUpdate{contexts, err}, nil
	}
	if err != nil { // the transaction may not have started
		t.endTurn(ctx)
	}
	return commit, nil, err
}

// endTurn lets the next contending transaction proceed.
func (t Transactions) endTurn(ctx context.Context) {
	if len(t.ticket) > 0 {
		// If this fails, the turn expires.
		_, _ = t.send(ctx, callSpec{opName: transactOp}, &pb.TransactRequest{Ticket: t.ticket})
	}
}

// endWithoutWrite ends an Update whose callback returned err or no actions. An earlier Update with
// the same idempotency token may have committed, and the callback may have declined because it saw
// those writes. If such an Update has committed, endWithoutWrite therefore reports success.
func (t Transactions) endWithoutWrite(ctx context.Context, err error) (*Commit, error) {
	if len(t.idempotencyToken) > 0 {
		if committed, err := t.Committed(ctx); err != nil {
			return nil, err
		} else if committed {
			return &Commit{Repeated: true}, nil
		}
	}
	if err != nil {
		return nil, err
	}
	return &Commit{}, nil
}

// addUnchangedConditions returns a copy of actions that commits only if no item has changed since it was
// read. contexts[i] is the causal context from the read of items[i]. An item without an action gets
// a Check action.
func addUnchangedConditions(actions []Action, items []ItemRef, contexts []Context) ([]Action, error) {
	actions = slices.Clone(actions)
	for i, item := range items {
		at := slices.IndexFunc(actions, func(a Action) bool { return a.item.equal(item) })
		switch {
		case at < 0:
			actions = append(actions, item.Check(WithContext(contexts[i])))
		case actions[at].opts.condition != nil || !actions[at].opts.causalContext.IsZero():
			return nil, invalidOptionError(reasonInvalidArgument, "actions[%d]: an item that Update has read "+
				"cannot have a condition; check its value in the function instead", at).withOp(transactOp)
		default:
			actions[at].opts.causalContext = contexts[i]
		}
	}
	return actions, nil
}
