package dynamodb

import (
	"context"
	"slices"
)

// The calls of a group commit are exempt from rate quotas, and each write pays for itself. Otherwise
// followers would be free, and a rejected leader would fail the deletes that follow it.

// admitQueuedWrite applies the user's rate quota to w, as a read and a write, before w joins a queue.
func (r *request) admitQueuedWrite(ctx context.Context, w *itemWrite) error {
	if w.kind == kindDelete {
		return nil
	}
	return r.node.AdmitRate(ctx, 2, w.item.Size())
}

// chargeQueuedWrite charges the bytes that were unknown to admitQueuedWrite. A delete whose condition was
// not met has only read, so it can be rejected like a read.
func (r *request) chargeQueuedWrite(ctx context.Context, w *queuedWrite) error {
	switch {
	case w.kind == kindUpdate:
		r.node.ChargeBytes(ctx, w.change.before.Size()+w.change.after.Size())
	case w.kind == kindPut:
		r.node.ChargeBytes(ctx, w.change.before.Size())
	case hasErrorType(w.err, conditionFailed):
		return r.node.AdmitRate(ctx, 1, w.change.before.Size())
	}
	return nil
}

// admitFailedDeletes applies the user's rate quota to a transaction of only deletes and checks that
// failed with err, if a condition was not met. It returns the error for the response.
func (r *request) admitFailedDeletes(ctx context.Context, changes []itemChange, err error) error {
	isUnmet := func(c cancellationReason) bool { return c.Code == cancellationCodes[conditionFailed] }
	if !slices.ContainsFunc(toAPIError(err).CancellationReasons, isUnmet) {
		return err
	}
	size := 0
	for _, c := range changes {
		size += c.before.Size()
	}
	if rejection := r.node.AdmitRate(ctx, len(changes), size); rejection != nil {
		return rejection
	}
	return err
}
