package dynamodb

import "context"

// The calls of a group commit are exempt from rate quotas, and each write pays for itself. Otherwise
// followers would be free, and a rejected leader would fail the deletes that follow it.

// admitQueuedWrite applies the user's rate quota to w, as a read and a write, before w joins a queue.
func (r *request) admitQueuedWrite(ctx context.Context, w *itemWrite) error {
	if w.kind == kindDelete {
		return r.node.AdmitRate(r.node.WithPacing(ctx), 1, w.item.Size())
	}
	return r.node.AdmitRate(ctx, 2, w.item.Size())
}

// chargeQueuedWrite charges the bytes that were unknown to admitQueuedWrite.
func (r *request) chargeQueuedWrite(ctx context.Context, w *queuedWrite) {
	size := w.change.before.Size()
	switch w.kind {
	case kindUpdate:
		size += w.change.after.Size()
	case kindDelete:
		ctx = r.node.WithPacing(ctx)
	}
	r.node.ChargeBytes(ctx, size)
}
