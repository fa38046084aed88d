package client

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/workers"
)

// errSnapshotChanged means that an item was written between the read and the commit of an update.
var errSnapshotChanged = errors.New("an item changed after it was read")

// Update performs an atomic read-modify-write. It passes a snapshot of items to f, and commits the
// actions that f returns on the condition that none of the items has changed. Otherwise it starts
// again, until the deadline ([ErrTransactionConflict]), so f must have no side effects.
//
// Actions on the items that were read must not have conditions. f may also return actions on other
// items. If f returns an error, Update returns it; if f returns no actions, Update writes nothing.
//
// If the handle's token has already committed, Update succeeds regardless of f. The default
// fingerprint covers only items. Use a token to repeat an Update after [ErrOutcomeUnknown].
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
	for pause := newBackoff(); ; {
		if commit, err := t.tryUpdate(ctx, items, f); !errors.Is(err, errSnapshotChanged) {
			return commit, err
		}
		if !workers.Sleep(ctx, pause.next()) {
			return nil, &Error{
				Op: transactOp, Reason: reasonTransactionConflict, Code: codes.Aborted, cause: ctx.Err(),
				Message: "the items kept changing until the deadline", sentinels: []error{ErrTransactionConflict},
			}
		}
	}
}

func (t Transactions) tryUpdate(ctx context.Context, items []ItemRef, f func([]*Result) ([]Action, error)) (*Commit, error) {
	current, err := t.Get(ctx, items)
	if err != nil {
		return nil, err
	}
	contexts := make([]Context, len(current)) // f may modify its argument
	for i, r := range current {
		contexts[i] = r.Context
	}
	actions, err := f(current)
	if err != nil || len(actions) == 0 {
		return t.endWithoutWrite(ctx, err)
	}
	if actions, err = requireUnchanged(actions, items, contexts); err != nil {
		return nil, err
	}
	commit, err := t.Write(ctx, actions)
	if _, rejected := FailedAction(err); !rejected {
		return commit, err
	}
	// The rejection is final only if f computed the actions from the current versions.
	latest, readErr := t.Get(ctx, items)
	if readErr != nil {
		return nil, readErr
	}
	if !slices.EqualFunc(latest, contexts, func(r *Result, c Context) bool { return r.Context == c }) {
		return nil, errSnapshotChanged
	}
	return nil, err
}

// endWithoutWrite ends an update whose function returned err or no actions. The function may have
// seen the update's own earlier commit.
func (t Transactions) endWithoutWrite(ctx context.Context, err error) (*Commit, error) {
	if len(t.token) > 0 {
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

// requireUnchanged returns actions with the condition that each item still has its causal context.
func requireUnchanged(actions []Action, items []ItemRef, contexts []Context) ([]Action, error) {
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
