package consensus

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/ring"
)

const (
	// attemptTimeout is the timeout of one ballot. It is extended by one second per 4 MiB of the
	// proposed value, the encoded epoch.
	attemptTimeout = 3 * time.Second
	// The backoff between ballots doubles from minBackoff to maxBackoff, with 50% jitter.
	minBackoff, maxBackoff = 40 * time.Millisecond, 2 * time.Second
	// proposalTimeout applies to a proposal whose context has no deadline.
	proposalTimeout = 30 * time.Second
)

// Propose runs Paxos to choose e for its epoch number, and returns e once it is installed in this
// node's metadata. Proposing the current epoch again succeeds. A node that is not an acceptor, or
// that abstains, forwards the proposal to an acceptor.
//
// Propose returns a *ProposalLostError if a different epoch was chosen, and a *NoMajorityError or
// ring.ErrInvalidTransition if the proposal was rejected. On a timeout, it returns
// ErrOutcomeUnknown, wrapping the context's error. It can also return paxos.ErrInvalidConfig,
// ErrAcceptorStopped or a store error.
func (d *EpochPaxos) Propose(ctx context.Context, e *ring.Epoch) (*ring.Epoch, error) {
	return d.propose(ctx, e, true)
}

// propose implements Propose. If this node cannot vote, mayForward determines whether it passes the
// proposal to an acceptor or fails with errNoProposer.
func (d *EpochPaxos) propose(ctx context.Context, e *ring.Epoch, mayForward bool) (*ring.Epoch, error) {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, proposalTimeout)
		defer cancel()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(d.baseCtx, func() { cancel(ErrClosed) })()
	release, err := workers.Acquire(ctx, d.proposeLock)
	if err != nil {
		return nil, fmt.Errorf(
			"ring epoch %d was not proposed because another proposal from this node is still in progress: %w",
			e.Number, context.Cause(ctx))
	}
	defer release()
	snap := d.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() {
		return nil, fmt.Errorf("%w: this node is not in a cluster yet", ring.ErrInvalidTransition)
	}
	if e.Number > snap.Epoch.Number+1 {
		d.fetchNewerEpoch(ctx, snap.Epoch)
		snap = d.opts.Metadata.Snapshot()
	}
	prop := &proposal{epoch: e, value: ring.AppendEpoch(nil, e)}
	if done, err := d.checkDecided(prop); done {
		return e, err
	}
	if err := snap.Epoch.Follows(e); err != nil {
		return nil, err
	}
	if prop.instance, err = nextInstance(snap); err != nil {
		return nil, err
	}
	switch {
	case prop.instance.HasAcceptor(d.opts.ID) && !d.opts.Abstainer.ShouldAbstain():
		err = d.runBallots(ctx, prop)
	case mayForward:
		err = d.forward(ctx, prop)
	default:
		err = errNoProposer
	}
	if err != nil {
		return nil, err
	}
	return e, nil
}

// fetchNewerEpoch exchanges metadata with one live member at a time until it learns an epoch after cur.
func (d *EpochPaxos) fetchNewerEpoch(ctx context.Context, cur *ring.Epoch) {
	for _, m := range cur.Base.Members() {
		if m.ID == d.opts.ID || !d.opts.Liveness.Alive(m.ID) {
			continue
		}
		if _, err := d.opts.Metadata.SyncWith(ctx, m.ID); err == nil && d.epoch().Number > cur.Number {
			return
		}
	}
}

// proposal is an epoch that this node is trying to get chosen.
type proposal struct {
	epoch    *ring.Epoch
	value    []byte         // encoding of epoch
	instance paxos.Instance // the Paxos instance that decides this epoch number
}

// checkDecided reports whether the local metadata shows the proposal's epoch number as decided. If
// so, err is nil only if the proposed epoch is known to have won.
func (d *EpochPaxos) checkDecided(prop *proposal) (done bool, err error) {
	cur := d.epoch()
	switch {
	case cur.Number < prop.epoch.Number:
		return false, nil
	case cur.Number > prop.epoch.Number:
		return true, outcomeUnknownError(prop.epoch.Number, fmt.Errorf("%w (%d)", errSuperseded, cur.Number))
	case string(ring.AppendEpoch(nil, cur)) == string(prop.value):
		return true, nil
	}
	return true, &ProposalLostError{Epoch: prop.epoch.Number, Winner: cur}
}

// checkMajorityLive returns a *NoMajorityError unless a majority of the acceptors are alive.
func (d *EpochPaxos) checkMajorityLive(instance paxos.Instance) error {
	e := &NoMajorityError{Epoch: instance.Number(), Required: instance.Majority(), Members: len(instance.Acceptors())}
	for _, id := range instance.Acceptors() {
		if id == d.opts.ID || d.opts.Liveness.Alive(id) {
			e.Live++
		}
	}
	if e.Live < e.Required {
		return e
	}
	return nil
}

// runBallots tries successively higher Paxos ballots, with backoff, until an epoch is chosen for
// the proposed number, ctx ends or a fatal error occurs.
func (d *EpochPaxos) runBallots(ctx context.Context, prop *proposal) error {
	if err := d.checkMajorityLive(prop.instance); err != nil {
		return err
	}
	p, err := paxos.NewProposer(d.opts.ID, prop.instance, prop.value)
	if err != nil {
		return err
	}
	delays := backoff.Policy{Min: minBackoff, Max: maxBackoff}.Start()
	for {
		step, err := d.runBallot(ctx, prop, p)
		if err == nil && step.Action == paxos.Chosen {
			return d.installAndAnnounce(ctx, prop, step)
		}
		if done, err := d.checkDecided(prop); done {
			return err
		}
		if errors.Is(err, ErrAcceptorStopped) || errors.Is(err, paxos.ErrInvalidConfig) {
			return err
		}
		if err != nil {
			retrylog.Info(d.opts.Logger, "the next ring epoch has not been committed yet",
				"epoch", prop.epoch.Number, "error", err)
		}
		// Jitter keeps dueling proposers from preempting each other indefinitely.
		if !workers.Sleep(ctx, backoff.CenteredJitter(delays.Next(), d.opts.Rand.Uint64())) {
			return outcomeUnknownError(prop.epoch.Number, errors.Join(context.Cause(ctx), err))
		}
	}
}

// installAndAnnounce installs the chosen epoch and announces it. The announcement is an
// optimization, because other nodes also learn the epoch through gossip.
func (d *EpochPaxos) installAndAnnounce(ctx context.Context, prop *proposal, step paxos.Step) error {
	chosen := prop.epoch
	if !step.IsOwnValue {
		var err error
		if chosen, err = ring.DecodeEpoch(step.Value); err != nil {
			return outcomeUnknownError(prop.epoch.Number, err)
		}
	}
	// The epoch is already chosen, so install it even if the caller's deadline has passed.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), attemptTimeout)
	defer cancel()
	if err := d.opts.Metadata.InstallEpoch(ctx, chosen); err != nil {
		return outcomeUnknownError(prop.epoch.Number, err)
	}
	d.opts.Logger.Info("epoch committed", "epoch", chosen.Number, "joint", chosen.Joint(), "own", step.IsOwnValue)
	d.announceEpoch(prop.instance)
	if !step.IsOwnValue {
		return &ProposalLostError{Epoch: prop.epoch.Number, Winner: chosen}
	}
	return nil
}

// announceEpoch sends the metadata in the background to the live acceptors and the live members of
// the new epoch.
func (d *EpochPaxos) announceEpoch(instance paxos.Instance) {
	to := slices.Clone(instance.Acceptors())
	for _, m := range d.opts.Metadata.Snapshot().Members() {
		if !instance.HasAcceptor(m.ID) {
			to = append(to, m.ID)
		}
	}
	for _, id := range to {
		if id != d.opts.ID && d.opts.Liveness.Alive(id) && d.baseCtx.Err() == nil {
			d.announceWG.Go(func() {
				if _, err := d.opts.Metadata.SyncWith(d.baseCtx, id); err != nil {
					d.opts.Logger.Debug("failed to send the new ring epoch to a node",
						"node", d.nodeName(id), "error", err)
				}
			})
		}
	}
}

// acceptorResult is one acceptor's reply or error.
type acceptorResult struct {
	from  ring.NodeID
	reply paxos.Reply
	err   error
}

// runBallot runs the Paxos prepare and accept phases for one ballot, and returns the proposer's
// final output. step.Action is paxos.Chosen on success. Otherwise the ballot failed or another
// proposer decided the epoch, and err holds the last acceptor error, if any. All RPCs have ended
// when runBallot returns.
func (d *EpochPaxos) runBallot(ctx context.Context, prop *proposal, p *paxos.Proposer) (step paxos.Step, err error) {
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout+time.Duration(len(prop.value)/(4<<20))*time.Second)
	results := make(chan acceptorResult)
	var calls sync.WaitGroup
	defer calls.Wait()
	defer cancel()
	for step = p.Start(); ; {
		switch step.Action {
		case paxos.Chosen:
			return step, nil
		case paxos.BackOff, paxos.CatchUp:
			return step, err
		case paxos.Prepare, paxos.Accept:
			request := step
			for _, to := range step.To {
				calls.Go(func() {
					a := acceptorResult{from: to}
					a.reply, a.err = d.callAcceptor(ctx, prop, to, request)
					select {
					case results <- a:
					case <-ctx.Done():
					}
				})
			}
		}
		select {
		case a := <-results:
			if d.epoch().Number >= prop.instance.Number() {
				return paxos.Step{}, nil
			}
			if step = (paxos.Step{}); a.err == nil {
				step = p.Handle(a.from, a.reply)
			} else if err = fmt.Errorf("node %s: %w", d.nodeName(a.from), a.err); a.from == d.opts.ID {
				p.OnTimeout() // a proposer cannot continue without its own acceptor
				return paxos.Step{}, err
			}
		case <-ctx.Done():
			return p.OnTimeout(), err
		}
	}
}

// maxSendAttempts limits how many times one request is sent to an acceptor. A request is resent if
// the acceptor has outdated metadata or unfinished bucket creations (reservations).
const maxSendAttempts = 3

// callAcceptor sends a prepare or accept request to one acceptor and returns its reply. It merges
// any metadata in the reply. If the acceptor is behind or has pending bucket reservations,
// callAcceptor sends it the current metadata or completes those bucket creations, and then resends
// the request.
func (d *EpochPaxos) callAcceptor(
	ctx context.Context, prop *proposal, to ring.NodeID, step paxos.Step,
) (paxos.Reply, error) {
	req := &peerpb.Decide{
		Step: peerpb.Decide_STEP_PREPARE, Instance: prop.instance.Number(), Counter: step.Ballot.Counter,
	}
	if step.Action == paxos.Accept {
		req.Step, req.Value = peerpb.Decide_STEP_ACCEPT, step.Value
	}
	for sends := 1; ; sends++ {
		if req.Step == peerpb.Decide_STEP_ACCEPT {
			req.Document = d.opts.Metadata.Fingerprint()
		}
		m, err := d.send(ctx, to, req)
		if err != nil {
			return paxos.Reply{}, err
		}
		retry := false
		switch {
		case m.GetKind() == peerpb.DecideReply_KIND_BEHIND && to != d.opts.ID:
			_, err = d.opts.Metadata.SyncWith(ctx, to)
			retry = true
		case m.GetKind() == peerpb.DecideReply_KIND_UNSETTLED:
			d.finishBucketCreations(ctx, to, m.GetClaims())
			if to != d.opts.ID {
				_, err = d.opts.Metadata.SyncWith(ctx, to)
			}
			retry = true
		case m.GetKind() == peerpb.DecideReply_KIND_PROMISED && len(m.GetClaims()) > 0:
			// Finish the acceptor's pending bucket creations (Claims) now, because the accept phase
			// blocks bucket creation.
			d.finishBucketCreations(ctx, to, m.GetClaims())
		case len(m.GetDocument()) > 0:
			_, err = d.opts.Metadata.MergeRemote(ctx, m.GetDocument())
		}
		switch {
		case err != nil:
			return paxos.Reply{}, err
		case !retry:
			return d.parseReply(prop, step, m)
		case sends == maxSendAttempts:
			return paxos.Reply{}, fmt.Errorf("the node repeatedly replied with %v", m.GetKind())
		}
		// Allocate a new message, because the transport may still be sending the previous one.
		req = &peerpb.Decide{
			Step: req.Step, Instance: req.Instance, Counter: req.Counter, Value: req.Value,
			Unsettled: sends+1 == maxSendAttempts, // on the last attempt, ignore pending bucket creations
		}
	}
}

// finishBucketCreations tries to complete the bucket creations that are pending on an acceptor.
func (d *EpochPaxos) finishBucketCreations(ctx context.Context, node ring.NodeID, reservations []byte) {
	if err := d.opts.Metadata.Catalog().ResolveReservations(ctx, reservations); err != nil {
		retrylog.Info(d.opts.Logger, "failed to finish creating pending buckets before the topology change",
			"node", d.nodeName(node), "error", err)
	}
}

func (d *EpochPaxos) nodeName(id ring.NodeID) string { return d.opts.Metadata.Snapshot().NodeName(id) }

// send sends a Paxos request to an acceptor, or handles it locally if the acceptor is this node.
func (d *EpochPaxos) send(ctx context.Context, to ring.NodeID, req *peerpb.Decide) (*peerpb.DecideReply, error) {
	if to == d.opts.ID {
		return d.HandleAcceptorRequest(ctx, to, req)
	}
	reply, err := d.opts.Peers.CallBulk(ctx, to, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Decide{Decide: req}})
	return reply.GetDecide(), err
}

// parseReply validates an acceptor's reply. It rejects a previously accepted value that cannot
// follow the current epoch: no acceptor would accept that value, so adopting it would block this
// proposer forever.
func (d *EpochPaxos) parseReply(prop *proposal, step paxos.Step, m *peerpb.DecideReply) (paxos.Reply, error) {
	r := paxos.Reply{Instance: prop.instance.Number(), Ballot: step.Ballot}
	malformed := func(reason string) (paxos.Reply, error) {
		return paxos.Reply{}, invalidRequestf("the %v reply %s", m.GetKind(), reason)
	}
	b, ok := parseBallot(m.GetCounter(), m.GetNodeId())
	if !ok {
		return malformed("has no valid ballot")
	}
	switch m.GetKind() {
	case peerpb.DecideReply_KIND_PROMISED:
		r.Kind = paxos.Promised
		if r.AcceptedBallot, ok = parseBallot(m.GetAcceptedCounter(), m.GetAcceptedNodeId()); !ok ||
			step.Ballot.Compare(r.AcceptedBallot) < 0 {
			return malformed("has an invalid accepted ballot")
		}
		if r.AcceptedBallot.IsZero() {
			break
		}
		cur := d.epoch()
		if cur.Number >= prop.instance.Number() {
			return paxos.Reply{}, errSuperseded
		}
		var err error
		if _, r.Value, err = decodeSuccessor(cur, m.GetValue()); err != nil {
			return malformed("has an invalid accepted value: " + err.Error())
		}
	case peerpb.DecideReply_KIND_ACCEPTED:
		r.Kind = paxos.Accepted
	case peerpb.DecideReply_KIND_REFUSED:
		r.Kind, r.Ballot = paxos.Rejected, b
	default: // the acceptor reported the epoch as decided, but the metadata it sent lacks the epoch
		return malformed("does not contain the committed epoch")
	}
	if m.GetKind() != peerpb.DecideReply_KIND_REFUSED && b != step.Ballot {
		return malformed("is for a different ballot")
	}
	return r, nil
}

// parseBallot decodes a ballot. If both fields are unset, it returns the zero ballot.
func parseBallot(counter uint64, node []byte) (b paxos.Ballot, ok bool) {
	if counter == 0 && len(node) == 0 {
		return b, true
	}
	if counter == 0 || counter > maxBallotCounter || len(node) != len(b.Node) || ring.NodeID(node).IsZero() {
		return b, false
	}
	return paxos.Ballot{Counter: counter, Node: ring.NodeID(node)}, true
}

// maxBallotCounter is the highest ballot counter that an acceptor allows.
const maxBallotCounter = 1 << 62
