package hinted

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
)

// Replayer sends hints to their targets. Create it with New and start it with Run.
type Replayer struct {
	opts     Options
	counters counters

	// pendingWakes holds the targets that were passed to Wake. Run cancels their backoff and clears
	// the set.
	pendingWakes struct {
		sync.Mutex
		targets map[ring.NodeID]bool // at most one entry per cluster node
	}
	wake chan struct{} // signals an addition to pendingWakes or a ring change; capacity 1

	ringGen atomic.Uint64 // incremented on every ring change
}

// targetState is the scheduler's state for a node to which hints must be delivered. Only Run's
// goroutine accesses it.
type targetState struct {
	passRunning     bool
	numFailedPasses int       // consecutive passes without progress
	retryAt         time.Time // earliest start of the next pass
	awaitsSpace     bool      // the last pass sent only deletes
	numCorruptHints int64     // unreadable hints found by the last complete pass
	// cursor is copied into each pass when it starts, and copied back when it ends.
	cursor replayCursor
	// scannedRingGen is the value of the ring change counter (Replayer.ringGen) when all of the
	// target's hints were last checked for changed owners.
	scannedRingGen uint64
	backlog        backlog
}

// New returns a Replayer, which is idle until Run is called.
func New(o Options) *Replayer {
	r := &Replayer{opts: o, wake: make(chan struct{}, 1)}
	r.pendingWakes.targets = make(map[ring.NodeID]bool)
	r.ringGen.Store(1)
	return r
}

// RingChanged signals that the owners of items may have changed. The Replayer then rechecks the
// hints for targets that are down, because some may now be deliverable to new owners. RingChanged
// does not block and may be called before Run.
func (r *Replayer) RingChanged() {
	r.ringGen.Add(1)
	workers.Notify(r.wake)
}

// Wake signals that a target has come up and cancels its backoff. It does not block and may be
// called before Run.
func (r *Replayer) Wake(id ring.NodeID) {
	r.pendingWakes.Lock()
	r.pendingWakes.targets[id] = true
	r.pendingWakes.Unlock()
	workers.Notify(r.wake)
}

// Run replays hints, including those stored before the node restarted, until ctx is done. It waits
// for its goroutines before returning.
func (r *Replayer) Run(ctx context.Context) {
	targets := make(map[ring.NodeID]*targetState)
	results := make(chan *replayPass)
	var passes sync.WaitGroup
	defer passes.Wait()
	// Cancel before waiting, so that passes do not block on sending their results.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for {
		select {
		case <-ctx.Done():
			return
		case done := <-results:
			r.finishPass(targets[done.target], done)
		case <-r.wake:
			r.resetBackoffs(targets)
		case <-time.After(r.startDuePasses(ctx, targets, results, &passes)):
		}
	}
}

// startDuePasses starts a [replayPass] (one iteration over a node's hints) for each target that has hints
// and is not backing off, up to maxConcurrentTargets. A target that is down gets passes only after
// a ring change, until all its hints have been checked for changed owners. It returns the delay
// until it should be called again.
func (r *Replayer) startDuePasses(
	ctx context.Context, targets map[ring.NodeID]*targetState, results chan<- *replayPass, passes *sync.WaitGroup,
) time.Duration {
	now, next, ringGen := r.opts.Now(), pollInterval, r.ringGen.Load()
	listed := make(map[ring.NodeID]bool)
	for _, s := range r.opts.Store.Stats() {
		id := ring.NodeID(s.Target)
		listed[id] = true
		t := targets[id]
		if t == nil {
			t = &targetState{}
			targets[id] = t
		}
		up := r.opts.Members.FullyHealthy(id)
		t.backlog.observe(r.opts.Members.Responsive(id), s.OldestCreatedAt, now)
		isFull := up && r.opts.IsDiskFull != nil && r.opts.IsDiskFull(id)
		if t.awaitsSpace && !isFull {
			t.awaitsSpace, t.retryAt = false, time.Time{}
		}
		switch wait := t.retryAt.Sub(now); {
		case t.passRunning || s.Items == 0 || !up && t.scannedRingGen == ringGen:
		case !up && !r.opts.Sender.RingChangedSince(s.OldestEpoch):
		case wait > 0:
			next = min(next, wait)
		case r.counters.activeTargets.Load() < maxConcurrentTargets:
			t.passRunning = true
			r.counters.activeTargets.Add(1)
			p := &replayPass{Replayer: r, target: id, replayCursor: t.cursor, ringGen: ringGen, changedOwnersOnly: !up}
			p.deletesOnly, p.startedAt = isFull, now
			passes.Go(func() {
				p.runAndReport(ctx)
				r.counters.activeTargets.Add(-1)
				select {
				case results <- p:
				case <-ctx.Done():
				}
			})
		}
	}
	for id, t := range targets {
		if !listed[id] && !t.passRunning {
			r.counters.corruptHints.Add(-t.numCorruptHints)
			delete(targets, id)
		}
	}
	return next
}

// finishPass records the result of a pass and decides when the next may start.
func (r *Replayer) finishPass(t *targetState, done *replayPass) {
	t.passRunning, t.cursor = false, done.replayCursor
	if done.scannedAllHints && done.numCorrupt != t.numCorruptHints {
		r.counters.corruptHints.Add(done.numCorrupt - t.numCorruptHints)
		t.numCorruptHints = done.numCorrupt
		if done.numCorrupt > 0 {
			r.opts.Logger.Error("skipping corrupt hints", "target", r.opts.Members.Name(done.target),
				"hints", done.numCorrupt)
		}
	}
	if done.numDelivered > 0 {
		t.numFailedPasses = 0
	}
	if n := t.backlog.finishPass(done, r.opts.Now()); n > 0 {
		r.opts.Logger.Info("delivered a backlog of hints", "target", r.opts.Members.Name(done.target), "hints", n)
	}
	// Record that all hints have been checked against this ring, so that a target that is down gets
	// no more passes until the ring changes again. Do not record it if a hint must be sent again,
	// because its delivery failed or its item changed during delivery.
	if done.scannedAllHints && done.numFailed+done.numAckedButChanged == 0 && done.err == nil {
		t.scannedRingGen = done.ringGen
	}
	if done.deletesOnly {
		now := r.opts.Now()
		t.awaitsSpace = true
		t.retryAt = now.Add(max(minFullTargetPause, fullTargetPauseFactor*now.Sub(done.startedAt)))
		return
	}
	if done.err == nil {
		t.numFailedPasses, t.retryAt = 0, time.Time{}
		if done.numDelivered+done.numAckedButChanged == 0 {
			t.retryAt = r.opts.Now().Add(pollInterval) // nothing is deliverable, so do not spin
		}
		return
	}
	delay := backoff.EqualJitter(backoff.Policy{Min: backoffMin, Max: backoffMax}.Delay(t.numFailedPasses),
		r.opts.Rand.Uint64())
	t.numFailedPasses++
	t.retryAt = r.opts.Now().Add(delay)
	if !errors.Is(done.err, context.Canceled) {
		retrylog.Warn(r.opts.Logger, "hinted handoff failed; will retry", "target", r.opts.Members.Name(done.target), "settled",
			done.numDelivered, "failed", done.numFailed,
			"error", done.err, "next_try_in", delay)
	}
}

// resetBackoffs cancels the backoff of the targets passed to Wake.
func (r *Replayer) resetBackoffs(targets map[ring.NodeID]*targetState) {
	r.pendingWakes.Lock()
	defer r.pendingWakes.Unlock()
	for id := range r.pendingWakes.targets {
		if t := targets[id]; t != nil {
			t.numFailedPasses, t.retryAt = 0, time.Time{}
		}
	}
	clear(r.pendingWakes.targets)
}

// runAndReport runs the pass and reports it to Options.BeginPass.
func (p *replayPass) runAndReport(ctx context.Context) {
	if p.opts.BeginPass == nil || p.changedOwnersOnly {
		p.run(ctx)
		return
	}
	deliveredAll := p.opts.BeginPass(p.target)
	p.run(ctx)
	if p.deliveredAll() {
		deliveredAll()
	}
}
