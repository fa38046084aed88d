package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// groupAttempt is the first attempt of a put, as far as its group has taken it. It is valid only during
// groupCaller.resume.
type groupAttempt struct {
	group *putGroup
	write *groupedWrite
	// diskErr is set instead if the disk failed while the group created its versions.
	diskErr error
}

// plannedEpoch returns the epoch at which the group was planned, or nil if there is no group. a may be nil.
func (a *groupAttempt) plannedEpoch() *ring.Epoch {
	if a == nil || a.group == nil {
		return nil
	}
	return a.group.epoch
}

// answerWaiter is a detached write that takes its answer from one of the group's messages.
type answerWaiter struct {
	position int // in groupMessage.writes
	done     func(error)
}

// detach moves w to the single path. Nothing is written or sent again: the put takes over the version
// and the messages in flight.
func (g *putGroup) detach(w *groupedWrite) {
	w.detached = true
	attempt := &groupAttempt{group: g, write: w}
	if w.answered {
		attempt.resume(context.Background(), g.req.putRequest(w.index), nil)
		return
	}
	g.numWaiting--
	g.req.caller.resume(w.index, attempt)
}

// resume continues the attempt as a single put, without blocking. done is nil if the caller already has
// its reply.
func (a *groupAttempt) resume(ctx context.Context, req PutRequest, done func(PutResult, error)) {
	if a.diskErr != nil {
		done(PutResult{}, a.diskErr)
		return
	}
	g, w := a.group, a.write
	pl := g.c.placementAt(g.epoch, req.Item.Bucket, w.token, g.req.settings.Group, nil)
	clear(pl.health[:pl.numOwners])                         // all were Up when the group sent its messages
	_ = pl.initDatacenterQuorums(req.Op(), req.W, g.c.self) // it succeeded for the group
	r := &inflightPut{
		req: req, done: done, pl: pl, tally: quorum.NewPut(pl.putPlan(req.W, req.Strict)),
		recorder: traceRecorder{start: g.startedAt, closed: done == nil}, delivery: g.delivery.Share(),
		localWrite:    CreatedVersion{State: w.state.State, Version: w.state.Version},
		replicaWrites: make([]replicaWriteState, len(pl.nodes)),
	}
	r.beginWith(ctx, detachedContext{g.c.closeCtx, g.msgDeadline, ctx}, g.c, r)
	r.replied = done == nil
	for _, s := range r.tally.Start() {
		g.handOver(r, w, s.Replica)
	}
	r.processEvents()
}

// handOver makes the group's message to an owner count as r's write to that owner.
func (g *putGroup) handOver(r *inflightPut, w *groupedWrite, replica int) {
	m := &g.messages[g.messageIndex(r.pl.nodes[replica])]
	position := slices.Index(m.writes, w)
	entry := traceEntry{replicaIndex: uint8(replica), ownerIndex: uint8(replica), action: actionWrite}
	entry.sentMicros = r.recorder.microsUntil(g.sentAt)
	if m.isAnswered() && m.stored(position) {
		entry.answeredMicros = r.recorder.microsUntil(m.answeredAt)
	}
	waiter := answerWaiter{position, r.expectAnswer(replica, entry, g.req.slowAfter-time.Since(g.sentAt))}
	if m.isAnswered() {
		g.forwardAnswer(m, waiter)
	} else {
		m.waiters = append(m.waiters, waiter)
	}
}

// forwardAnswer passes an owner's answer to a detached write. The answer does not say why the owner
// rejected a write, so such a write is sent again by itself.
func (g *putGroup) forwardAnswer(m *groupMessage, waiter answerWaiter) {
	if m.err != nil || m.stored(waiter.position) {
		waiter.done(m.err)
		return
	}
	s, settings := m.writes[waiter.position].state, &g.req.settings
	g.c.replicas.Write(g.msgCtx, m.to, WriteRequest{
		Item: s.Item, Group: settings.Group, Policy: settings.Policy, State: s.State, Sync: settings.Sync,
		Epoch: settings.Epoch, NewVersionHLC: s.Version.Dot.HLC, WantsMissingMarks: true,
	}, waiter.done)
}
