package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// batchAttempt is the first attempt of a put, as far as its batch has taken it. It is valid only during
// batchCaller.resume.
type batchAttempt struct {
	batch *inflightBatchPut
	write *batchedWrite
	// diskErr is set instead if the disk failed while the batch created its versions.
	diskErr error
}

// plannedEpoch returns the epoch at which the batch was planned, or nil if there is no batch. a may be nil.
func (a *batchAttempt) plannedEpoch() *ring.Epoch {
	if a == nil || a.batch == nil {
		return nil
	}
	return a.batch.epoch
}

// answerWaiter is a detached write that takes its answer from one of the batch's messages.
type answerWaiter struct {
	position int // in batchMessage.writes
	done     func(error)
}

// detach moves w to the single path. Nothing is written or sent again: the put takes over the version
// and the messages in flight.
//
// A write is detached before its reply if an owner is overdue or has failed, or if its call is traced or
// slow enough to be reported, because only the single path records a Trace. It is detached after its reply
// if a remaining owner fails, because that owner then needs a fallback copy or a hint.
func (b *inflightBatchPut) detach(w *batchedWrite) {
	w.detached = true
	attempt := &batchAttempt{batch: b, write: w}
	if w.answered {
		attempt.resume(context.Background(), b.req.putRequest(w.index), nil)
		return
	}
	b.numWaiting--
	b.req.caller.resume(w.index, attempt)
}

// resume continues the attempt as a single put, without blocking. done is nil if the caller already has
// its reply.
func (a *batchAttempt) resume(ctx context.Context, req PutRequest, done func(PutResult, error)) {
	if a.diskErr != nil {
		done(PutResult{}, a.diskErr)
		return
	}
	b, w := a.batch, a.write
	pl := b.c.placementAt(b.epoch, req.Item.Bucket, w.token, b.req.settings.Group, nil)
	clear(pl.health[:pl.numOwners])                         // all were Up when the batch sent its messages
	_ = pl.initDatacenterQuorums(req.Op(), req.W, b.c.self) // it succeeded for the batch
	r := &inflightPut{
		req: req, done: done, pl: pl, tally: quorum.NewPut(pl.putPlan(req.W, req.Strict)),
		recorder: traceRecorder{start: b.startedAt, closed: done == nil}, delivery: b.delivery.Share(),
		localWrite:    CreatedVersion{State: w.state.State, Version: w.state.Version},
		replicaWrites: make([]replicaWriteState, len(pl.nodes)),
	}
	r.beginWith(ctx, detachedContext{b.c.closeCtx, b.msgDeadline, ctx}, b.c, r)
	r.replied = done == nil
	for _, s := range r.tally.Start() {
		b.handOver(r, w, s.Replica)
	}
	r.processEvents()
}

// handOver makes the batch's message to an owner count as r's write to that owner.
func (b *inflightBatchPut) handOver(r *inflightPut, w *batchedWrite, replica int) {
	m := &b.messages[b.messageIndex(r.pl.nodes[replica])]
	position := slices.Index(m.writes, w)
	entry := traceEntry{replicaIndex: uint8(replica), ownerIndex: uint8(replica), action: actionWrite}
	entry.sentMicros = r.recorder.microsUntil(b.sentAt)
	if m.isAnswered() && m.stored(position) {
		entry.answeredMicros = r.recorder.microsUntil(m.answeredAt)
	}
	waiter := answerWaiter{position, r.expectAnswer(replica, entry, b.req.slowAfter-time.Since(b.sentAt))}
	if m.isAnswered() {
		b.forwardAnswer(m, waiter)
	} else {
		m.waiters = append(m.waiters, waiter)
	}
}

// forwardAnswer passes an owner's answer to a detached write. The answer does not say why the owner
// rejected a write, so such a write is sent again by itself.
func (b *inflightBatchPut) forwardAnswer(m *batchMessage, waiter answerWaiter) {
	if m.err == nil && m.outcomes[waiter.position] == WriteConfirmed {
		waiter.done(ErrConfirmed)
		return
	}
	if m.err != nil || m.stored(waiter.position) {
		waiter.done(m.err)
		return
	}
	s, settings := m.writes[waiter.position].state, &b.req.settings
	stored := &s.Version
	if settings.Optimistic { // a later set of the batch may have taken its place
		stored = &s.State.Versions[0]
	}
	b.c.replicas.Write(b.msgCtx, m.to, WriteRequest{
		Item: s.Item, Group: settings.Group, Policy: settings.Policy, State: s.State, Sync: settings.Sync,
		Epoch: settings.Epoch, NewVersionHLC: stored.Dot.HLC, WantsMissingMarks: true, WantsConfirmation: settings.Optimistic,
	}, waiter.done)
}
