package transactions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

const (
	readTimeout = time.Second
	// A write with an unknown outcome is resent for up to resendTimeout, which is within the retry window.
	resendTimeout = 45 * time.Second
	resendPause   = 100 * time.Millisecond
)

// writeTimeouts lists the timeouts from which each write picks one at random. The last exceeds the
// server's deadline for a transaction attempt.
var writeTimeouts = []time.Duration{300 * time.Millisecond, time.Second, time.Second, 5 * time.Second}

func (w *worker) randomClient() *client.Client {
	if w.rng.IntN(4) == 0 {
		return w.routingClient
	}
	return w.pinnedClients[w.rng.IntN(len(w.pinnedClients))]
}

func valueOf(r *client.Result) string {
	value, _ := r.Value() // nil if the item is absent
	return string(value)
}

// read gets one item or a snapshot of several, and records the result.
func (w *worker) read(items ...int) (v groupValues, err error) {
	var refs []client.ItemRef
	for _, item := range items {
		refs = append(refs, w.group.ref(item))
	}
	op := &operation{start: w.clock.Add(1), outcome: outcomeRead}
	ctx, results := context.Background(), make([]*client.Result, 1)
	if len(items) == 1 {
		results[0], err = w.readItem(ctx, refs[0])
	} else {
		results, err = w.randomClient().Transactions().Get(ctx, refs, client.Timeout(readTimeout))
	}
	if err != nil {
		return v, err
	}
	for i, item := range items {
		v[item], w.contexts[item] = valueOf(results[i]), results[i].Context
		op.actions = append(op.actions, action{item: item, condition: ifEqual, operand: v[item]})
	}
	w.record(w.group, op, nil)
	return v, nil
}

// readItem takes turns between a get, a batch and a query, all of which must resolve the locks of transactions.
func (w *worker) readItem(ctx context.Context, ref client.ItemRef) (*client.Result, error) {
	c, timeout := w.randomClient(), client.Timeout(readTimeout)
	switch w.numItemReads++; w.numItemReads % 3 {
	case 1:
		outcome := c.BatchGet(ctx, ref.Bucket, []client.Key{ref.Key}, timeout)[0]
		return outcome.Result, outcome.Err
	case 2:
		for item, err := range client.Items(c.Query(ctx, ref.Bucket, ref.Key.Partition, client.Range{}, timeout)) {
			return &client.Result{Versions: item.Versions, Resolved: item.Resolved, Context: item.Context}, err
		}
		return &client.Result{}, nil
	}
	return c.Get(ctx, ref.Bucket, ref.Key, timeout)
}

// write sends op and records its outcome. The end of ctx stops resends, but not a call in flight.
func (w *worker) write(ctx context.Context, op *operation) error {
	ctx, cancel := context.WithTimeout(ctx, resendTimeout)
	defer cancel()
	c := w.randomClient()
	op.start, op.resent = w.clock.Add(1), c == w.routingClient
	commit, err := w.send(c, op)
	op.outcome = outcomeOf(commit, err)
	if e, ok := errors.AsType[*client.Error](err); ok && !w.shouldAbandon(op) {
		for op.outcome == unknown && workers.Sleep(ctx, resendPause) {
			op.resent = true
			commit, err = w.send(w.randomClient(), op, client.WithRequestID(e.RequestID))
			if o := outcomeOf(commit, err); o != failed {
				op.outcome = o
			}
		}
	}
	op.failedAction, _ = client.FailedAction(err)
	w.record(w.group, op, err)
	if commit != nil && w.rng.IntN(8) == 0 {
		op.duplicateOutcome = outcomeOf(w.send(w.randomClient(), op, client.WithRequestID(commit.RequestID)))
	}
	return err
}

// shouldAbandon randomly decides whether to stop resending a write with an unknown outcome, so that the
// cluster's recovery must resolve it. Only a write that is conditional on a specific value
// qualifies. Any other could take effect at any later time, which would double the checker's work.
func (w *worker) shouldAbandon(op *operation) bool {
	return w.rng.IntN(3) > 0 && slices.ContainsFunc(op.actions, func(a action) bool {
		return a.condition == ifEqual && a.operand != "" && a.operand != "0"
	})
}

func outcomeOf(commit *client.Commit, err error) outcome {
	switch {
	case commit != nil && commit.Repeated:
		return alreadyCommitted
	case err == nil:
		return committed
	case errors.Is(err, client.ErrIdempotencyMismatch):
		return tokenMismatch
	case errors.Is(err, client.ErrOutcomeUnknown):
		return unknown
	case errors.Is(err, client.ErrPrecondition):
		return rejected
	}
	return failed
}

// send makes one call. An operation with one action is a single-item write, which has no Commit.
func (w *worker) send(c *client.Client, op *operation, opts ...client.CallOption) (*client.Commit, error) {
	opts = append(opts, client.Timeout(writeTimeouts[w.rng.IntN(len(writeTimeouts))]))
	if len(op.actions) == 1 {
		return nil, w.sendSingle(c, op.actions[0], opts)
	}
	t := c.Transactions()
	if op.token != 0 {
		t = t.WithToken(fmt.Sprint(w.group.id, "-", op.token)).WithFingerprint(fmt.Sprint(op.fingerprint))
	}
	var actions []client.Action
	for _, a := range op.actions {
		actions = append(actions, w.clientAction(a))
	}
	return t.Write(context.Background(), actions, opts...)
}

func (w *worker) sendSingle(c *client.Client, a action, opts []client.CallOption) (err error) {
	ctx, ref := context.Background(), w.group.ref(a.item)
	switch opts = append(opts, w.conditionOptions(a)...); {
	case a.effect == add:
		_, err = c.Add(ctx, ref.Bucket, ref.Key, balance(a.value), opts...)
	case a.value == "":
		_, err = c.Delete(ctx, ref.Bucket, ref.Key, opts...)
	default:
		_, err = c.Put(ctx, ref.Bucket, ref.Key, []byte(a.value), opts...)
	}
	return err
}

func (w *worker) clientAction(a action) client.Action {
	switch ref, opts := w.group.ref(a.item), w.conditionOptions(a); {
	case a.effect == add:
		return ref.Add(balance(a.value), opts...)
	case a.effect != set:
		return ref.Check(opts...)
	case a.value == "":
		return ref.Delete(opts...)
	default:
		return ref.Put([]byte(a.value), opts...)
	}
}

func (w *worker) conditionOptions(a action) []client.CallOption {
	switch {
	case a.condition == ifPresent:
		return []client.CallOption{client.IfPresent()}
	case a.condition == ifAtLeast:
		return []client.CallOption{client.IfAtLeast(balance(a.operand))}
	case a.condition != ifEqual:
		return nil
	case a.operand == "":
		return []client.CallOption{client.IfAbsent()}
	case a.item >= numAccounts: // a flag's value identifies its version
		return []client.CallOption{client.WithContext(w.contexts[a.item])}
	}
	return []client.CallOption{client.IfValue([]byte(a.operand))}
}
