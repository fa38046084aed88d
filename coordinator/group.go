package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/bufpool"
	"github.com/starling-db/starling/internal/delivery"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/ring"
)

// A group is a set of puts and deletes that share one storage batch and one message per owner. It
// handles only the common case, in which every owner stores every write in time. Any other write
// leaves the group and continues on the single path, so fallbacks, hints, replanning, traces and
// error reporting are implemented once.
//
//   - group_queue.go collects single writes, and group_batch.go submits those of a client's batch.
//   - group_plan.go decides which writes may form a group.
//   - This file runs a group.
//   - group_detach.go moves a write that is in flight to the single path.

// groupCaller receives the outcomes of grouped writes, which it identifies by their indexes in
// groupRequest.writes. Each write ends with one call of decline, resume, or answer with the result true.
// No method may block.
type groupCaller interface {
	// decline reports a write that has had no effect and must take the single path.
	decline(index int, reason string)
	// answer reports a write that has reached its quorum. If the caller needs a Trace, it returns false
	// and obtains one by resuming the write.
	answer(index int, result PutResult, elapsed time.Duration) bool
	// resume must pass the write to the single path, with PutRequest.begun set to attempt, before it returns.
	resume(index int, attempt *groupAttempt)
}

// putGroup is the state of a group. Its event loop receives one answer per message.
type putGroup struct {
	requestLoop
	req      *groupRequest
	epoch    *ring.Epoch
	writes   []groupedWrite
	tallies  []*ownerTally
	messages []groupMessage
	// numWaiting counts the writes that are neither answered nor detached.
	numWaiting int

	startedAt, sentAt time.Time
	delivery          delivery.Write
	encodedStates     *bufpool.Buffer // backs BatchItemState.EncodedState
	slowTimersBuf     [3]slowTimer
}

// groupedWrite is one write of a group.
type groupedWrite struct {
	token  ring.Token
	index  int // position in groupRequest.writes
	owners *ownerTally
	state  *BatchItemState // the item after the local write

	answered, detached bool
	mayHaveSiblings    bool  // an owner did not confirm that the new version is the only one
	noSiblingAcks      uint8 // owners that did confirm it
}

// ownerTally counts the acknowledgments of the writes that have the same owners. They travel in the
// same messages, and a write leaves the group if an owner rejects it, so they can share the count.
type ownerTally struct {
	pl    *placement
	tally *quorum.Put
	// obstacle is the reason why no write with these owners can be grouped, or "".
	obstacle   string
	lacksSpace bool

	succeeded bool
	count     quorum.Count // valid once succeeded is set
}

// groupMessage is a group's message to one owner, which may be this node.
type groupMessage struct {
	to     ring.NodeID
	writes []*groupedWrite
	// outcomes is parallel to writes. The goroutine that delivers the answer sets it, so the event loop
	// may read it only once answeredAt is set and err is nil.
	outcomes   []WriteOutcome
	err        error
	answeredAt time.Time
	waiters    []answerWaiter // detached writes that await the answer
}

func (m *groupMessage) isAnswered() bool { return !m.answeredAt.IsZero() }

// stored reports whether the answer acknowledges writes[position].
func (m *groupMessage) stored(position int) bool {
	return m.err == nil && m.outcomes[position] != WriteFailed
}

// run creates the versions and sends the messages. It may wait for the local replica, but not for
// the answers.
func (g *putGroup) run() {
	g.startedAt = time.Now()
	g.delivery = beginDelivery(&g.c.deliveries, g.epoch)
	created := g.createVersions()
	if g.numWaiting = len(g.writes); g.numWaiting == 0 {
		g.delivery.Settle()
		return
	}
	if !g.req.settings.Bulk {
		g.c.metrics.RecordWriteGroup(len(g.writes))
	}
	g.beginWith(g.req.ctx, g.req.msgCtx, g.c, g)
	g.slowTimers = g.slowTimersBuf[:0]
	g.addressMessages()
	if len(g.messages) > 1 {
		g.encodeStates()
	}
	g.sentAt, g.numInFlight = time.Now(), len(g.messages)
	for i := range g.messages {
		g.send(i, created)
	}
	g.processEvents()
}

// createVersions writes to the local replica, and removes the writes that it did not accept from the group.
func (g *putGroup) createVersions() CreatedBatch {
	writes := make([]*BatchWrite, len(g.writes))
	for i := range g.writes {
		writes[i] = &g.req.writes[g.writes[i].index]
	}
	ctx := g.req.ctx
	if deadline, ok := ctx.Deadline(); ok {
		timed := workers.NewLazyContext(ctx, deadline) // a detachedContext has no timer
		defer timed.Cancel()
		ctx = timed
	}
	created, err := g.c.batchReplicas.CreateVersions(ctx, g.req.settings, writes)
	written := g.writes[:0]
	for i, w := range g.writes {
		switch {
		case err != nil && g.c.localReplica.IsDiskFailure(err):
			g.req.caller.resume(w.index, &groupAttempt{diskErr: err})
		case err != nil || !created.States[i].Written:
			g.req.caller.decline(w.index, reasonLocalReplica)
		default:
			w.state = &created.States[i]
			written = append(written, w)
		}
	}
	g.writes = written
	return created
}

// addressMessages builds one message for each owner of a write.
func (g *putGroup) addressMessages() {
	for i := range g.writes {
		w := &g.writes[i]
		for _, owner := range w.owners.pl.owners() {
			at := g.messageIndex(owner)
			if at < 0 {
				at = len(g.messages)
				g.messages = append(g.messages, groupMessage{to: owner, writes: make([]*groupedWrite, 0, len(g.writes)-i)})
			}
			g.messages[at].writes = append(g.messages[at].writes, w)
		}
	}
}

func (g *putGroup) messageIndex(to ring.NodeID) int {
	for i := range g.messages {
		if g.messages[i].to == to {
			return i
		}
	}
	return -1
}

// encodeStates encodes the states that the messages carry, once for all owners.
func (g *putGroup) encodeStates() {
	size := 0
	for i := range g.writes {
		if s := g.writes[i].state; !s.Superseded {
			size += s.State.Size()
		}
	}
	g.encodedStates = bufpool.Get(size)
	free := g.encodedStates.Bytes()[:0]
	for i := range g.writes {
		if s := g.writes[i].state; !s.Superseded {
			s.EncodedState = causal.AppendState(free, s.State)
			free = s.EncodedState[len(s.EncodedState):]
		}
	}
}

// send sends a message. The local replica already has the writes, so its answer only reports that they
// are durable.
func (g *putGroup) send(message int, created CreatedBatch) {
	m := &g.messages[message]
	g.startSlowTimer(message, g.req.slowAfter+g.c.crossDCAllowance(g.epoch, m.to))
	done := func(outcomes []WriteOutcome, err error) {
		m.outcomes = outcomes
		g.postEvent(event{replica: message, err: err})
	}
	if m.to == g.c.self {
		created.NotifyWhenDurable(done)
		return
	}
	states := make([]*BatchItemState, len(m.writes))
	for i, w := range m.writes {
		states[i] = w.state
	}
	g.c.batchReplicas.WriteBatch(g.msgCtx, m.to, g.req.settings, states, done)
}

// onAnswer counts an owner's answer, and answers the writes that now have their quorum. A write that the
// owner did not store is detached even if it has succeeded, because it needs a fallback copy or a hint.
func (g *putGroup) onAnswer(ev event) {
	m := &g.messages[ev.replica]
	m.err, m.answeredAt = ev.err, time.Now()
	for _, waiter := range m.waiters {
		g.forwardAnswer(m, waiter)
	}
	for _, t := range g.tallies {
		t.ack(m.to)
	}
	for i, w := range m.writes {
		switch {
		case w.detached:
		case !m.stored(i):
			g.evict(w, reasonReplicaError)
		case !w.answered:
			g.countAck(w, m.outcomes[i], m.answeredAt)
		}
	}
}

func (t *ownerTally) ack(owner ring.NodeID) {
	if t.obstacle != "" || t.succeeded {
		return
	}
	t.tally.Ack(slices.Index(t.pl.owners(), owner))
	if t.succeeded = t.tally.Verdict() == quorum.PutSucceeded; t.succeeded {
		t.count = t.pl.quorumCountToReport(t.tally.WorstSetProgress(), t.tally.ProgressForSet)
	}
}

// countAck notes an owner's outcome for w, and answers w if it has reached its quorum.
func (g *putGroup) countAck(w *groupedWrite, outcome WriteOutcome, now time.Time) {
	if outcome == WriteStoredNoSiblings && !w.state.Superseded {
		w.noSiblingAcks++
	} else {
		w.mayHaveSiblings = true
	}
	if !w.owners.succeeded {
		return
	}
	result := PutResult{Version: w.state.Version, State: w.state.State, Count: w.owners.count}
	if !w.mayHaveSiblings {
		result.NoSiblingAcks = int(w.noSiblingAcks)
	}
	if !g.req.caller.answer(w.index, result, now.Sub(g.startedAt)) {
		g.detach(w)
		return
	}
	w.answered = true
	g.numWaiting--
}

// onSlow detaches the writes that wait for an overdue owner. Each then reports it to the failure detector
// and may turn to a fallback.
func (g *putGroup) onSlow(message int) {
	if m := &g.messages[message]; !m.isAnswered() {
		for _, w := range m.writes {
			g.detachIfWaiting(w)
		}
	}
}

// reply runs when no write is waiting, or at the earliest deadline of the writes. Those that remain
// continue until their own deadlines.
func (g *putGroup) reply(error) {
	for i := 0; g.numWaiting > 0; i++ {
		g.detachIfWaiting(&g.writes[i])
	}
}

func (g *putGroup) detachIfWaiting(w *groupedWrite) {
	if !w.answered && !w.detached {
		g.evict(w, reasonSlowReplica)
	}
}

// evict detaches w because of a fault.
func (g *putGroup) evict(w *groupedWrite, reason string) {
	if !g.req.settings.Bulk {
		g.c.metrics.RecordUngroupedWrite(reason)
	}
	g.detach(w)
}

func (g *putGroup) checkOutcome() (bool, error)   { return g.numWaiting == 0, nil }
func (g *putGroup) quorumError(cause error) error { return cause }
func (g *putGroup) stalledLocally() bool          { return false }

func (g *putGroup) failureEventsForInFlight() (lost []event) {
	for i := range g.messages {
		if !g.messages[i].isAnswered() {
			lost = append(lost, event{replica: i, err: ErrClosed})
		}
	}
	return lost
}

// finish recycles the encoded states unless a message has failed, in which case the transport may still
// be sending them.
func (g *putGroup) finish() {
	g.delivery.Settle()
	for i := range g.messages {
		if g.messages[i].err != nil {
			return
		}
	}
	g.encodedStates.Release()
}

// groupContext returns a context with a deadline, which ends early only if the coordinator closes.
func (c *Coordinator) groupContext(deadline time.Time) context.Context {
	return detachedContext{c.closeCtx, deadline, context.Background()}
}
