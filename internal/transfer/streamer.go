package transfer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Streamer streams ranges from their current owners. Its methods are safe for concurrent use, but
// only one call to Stream may run at a time.
type Streamer struct {
	opts  Options
	stats progressStats
	// checkpointBytes is the number of bytes fetched between checkpoints, and the merge batch size
	// when there is no client traffic. Reading one range uses a few times this much memory.
	checkpointBytes int64
	lowSpaceLock    chan struct{} // held while a page is stored on a nearly full disk; capacity 1
	activity        fetchActivity
}

// New returns a Streamer that is idle until Stream is called.
func New(opts Options) *Streamer {
	return &Streamer{opts: opts, checkpointBytes: 4 << 20, lowSpaceLock: make(chan struct{}, 1)}
}

// jobResult is the result of a goroutine that Stream started. A goroutine that read a range from
// one node sets job and source. A goroutine that durably marked ranges as complete sets
// finalizedJobs.
type jobResult struct {
	job           *job
	source        ring.NodeID
	settled       causal.HLC // the result of readSource
	finalizedJobs []*job     // jobs whose ranges the goroutine tried to mark complete
	err           error
}

// Stream runs tasks planned at the given epoch, retrying until all are complete or ctx is done. It
// returns nil, the context's error or a fatal storage error. When the epoch changes, the caller
// must cancel ctx and plan again.
func (s *Streamer) Stream(ctx context.Context, epoch uint64, tasks []Task) error {
	ctx, cancel := context.WithCancel(ctx)
	results := make(chan jobResult)
	r := &streamRun{
		streamer: s, epoch: epoch, activeReads: make(map[ring.NodeID]int),
		sourceBackoffs: make(map[ring.NodeID]sourceBackoff), results: results,
		lastWarnings: make(map[ring.NodeID]time.Time), maxReads: maxConcurrentReads,
	}
	defer func() {
		cancel()
		for ; r.numGoroutines > 0; r.numGoroutines-- {
			<-results
		}
		s.stats.end()
	}()
	for _, task := range tasks {
		r.jobs = append(r.jobs, &job{
			Task: task, sourcesRead: make(map[ring.NodeID]bool), sourceRetryTimes: make(map[ring.NodeID]time.Time),
			settledBySource: make(map[ring.NodeID]causal.HLC),
		})
	}
	s.stats.begin(tasks, s.opts.Clock.WallTime())
	for _, task := range tasks {
		if s.classOf(task) == storage.ClassDeferrable { // this node is a new owner
			s.stats.expectData(task)
		}
	}
	return r.loop(ctx)
}

// streamRun is the state of one call to Stream. Only the goroutine that runs Stream accesses the
// mutable fields.
type streamRun struct {
	streamer       *Streamer
	epoch          uint64              // ring epoch at which the tasks were planned
	jobs           []*job              // one job per range to stream
	activeReads    map[ring.NodeID]int // number of ranges being read from each source
	sourceBackoffs map[ring.NodeID]sourceBackoff
	results        chan jobResult
	numGoroutines  int // running goroutines of startRead and finalizeReadyJobs
	numActiveReads int // number of ranges being read, over all sources
	// jobsToFinalize holds the jobs that have read enough sources. Finalizing a job (durably
	// marking its range complete) takes several fsyncs, so a single goroutine finalizes them in
	// batches while further jobs accumulate.
	jobsToFinalize []*job
	finalizing     bool                      // a goroutine is finalizing a batch
	lastWarnings   map[ring.NodeID]time.Time // when a failure of each source was last logged as a warning
	// maxReads limits numActiveReads. It falls to 1 when space runs out, and grows with each finished read.
	maxReads int
	// nextProbe is when a range that waits for space is tried regardless. See probeBackoff.
	nextProbe       time.Time
	numFailedProbes int
}

// failureWarnInterval is the minimum time between warnings about one source. A source that is
// rebuilding, for example, fails for every range.
const failureWarnInterval = time.Minute

// failureLogLevel returns the level at which to log a failed read from source.
func (r *streamRun) failureLogLevel(source ring.NodeID) slog.Level {
	now := r.streamer.opts.Clock.WallTime()
	if now.Sub(r.lastWarnings[source]) < failureWarnInterval {
		return slog.LevelDebug
	}
	r.lastWarnings[source] = now
	return slog.LevelWarn
}

// pollInterval is how often the loop checks whether an unreachable source has come back.
const pollInterval = time.Second

// loop starts reads and handles their results until every range is complete, ctx is done or a fatal
// error occurs.
func (r *streamRun) loop(ctx context.Context) error {
	for _, j := range r.jobs { // recover the progress made before a restart
		if err := r.loadCheckpoints(j); err != nil {
			return err
		}
		if err := r.enqueueIfReady(j); err != nil {
			return err
		}
	}
	if err := r.finalizeReadyJobs(ctx); err != nil {
		return err
	}
	for {
		r.streamer.opts.Budget.Stream.UpdateRates()
		r.resumeJobs()
		wait := pollInterval
		for r.numActiveReads < r.maxReads {
			j, source, until := pickNextRead(r.jobs, r.activeReads, r.sourceBackoffs,
				r.streamer.opts.Members.FullyHealthy, r.streamer.opts.Members.IsDistant,
				r.streamer.opts.Clock.WallTime())
			if j == nil {
				if until > 0 {
					wait = min(wait, until)
				}
				break
			}
			r.startRead(ctx, j, source)
		}
		if r.numGoroutines == 0 && r.allDone() {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(wait):
			if err := r.recheckJobs(ctx); err != nil {
				return err
			}
		case result := <-r.results:
			r.numGoroutines--
			if err := r.handleResult(ctx, result); err != nil {
				return err
			}
		}
	}
}

func (r *streamRun) allDone() bool {
	for _, j := range r.jobs {
		if !j.done {
			return false
		}
	}
	return true
}

// loadCheckpoints restores j.sourcesRead from the checkpoints that are still valid. They record the
// sources that were read in full before a restart or an epoch change.
func (r *streamRun) loadCheckpoints(j *job) error {
	checkpoints, err := r.streamer.opts.Store.TransferLog().Progress(j.Transfer)
	if err != nil {
		return err
	}
	for _, id := range j.Sources {
		for _, checkpoint := range checkpoints {
			if checkpoint.Source == storage.NodeID(id) && checkpoint.Done && r.isCheckpointValid(j.Task, checkpoint) {
				j.sourcesRead[id] = true
			}
		}
	}
	return nil
}

// isCheckpointValid reports whether streaming can resume from a checkpoint. A checkpoint is invalid
// if the range's owners have changed since it was written. It is also invalid if the local
// tombstone GC threshold has since dropped, because data merged under a lower threshold may include
// deleted versions.
func (r *streamRun) isCheckpointValid(task Task, checkpoint storage.TransferProgress) bool {
	return checkpoint.Epoch >= task.OwnersChangedEpoch && checkpoint.Epoch <= r.epoch &&
		checkpoint.GCThreshold <= r.streamer.opts.Store.WatermarksFor(task.Group, task.FirstToken).GCThreshold
}

// startRead reads j's range from the source node in a new goroutine, which reports to r.results.
func (r *streamRun) startRead(ctx context.Context, j *job, source ring.NodeID) {
	j.running = true
	r.activeReads[source]++
	r.numGoroutines++
	r.numActiveReads++
	r.streamer.stats.setSourceActive(source, true)
	activity := r.activityFor(j, source)
	go func() { // Stream waits for this goroutine
		settled, err := r.streamer.readSource(ctx, r, j.Task, source, activity)
		r.results <- jobResult{job: j, source: source, settled: settled, err: err}
	}()
}

// handleResult processes the result of a goroutine that read a range from a source node or marked
// ranges as complete.
func (r *streamRun) handleResult(ctx context.Context, result jobResult) error {
	j, opts := result.job, r.streamer.opts
	if result.finalizedJobs != nil {
		return r.onFinalized(ctx, result.finalizedJobs, result.err)
	}
	j.running, j.probing = false, false
	r.numActiveReads--
	if r.activeReads[result.source]--; r.activeReads[result.source] == 0 {
		delete(r.activeReads, result.source)
		r.streamer.stats.setSourceActive(result.source, false)
	}
	noSpace, _ := errors.AsType[*noSpaceError](result.err)
	switch {
	case result.err == nil:
		r.maxReads = min(r.maxReads+1, maxConcurrentReads)
		j.awaitedBytes = 0
		delete(r.sourceBackoffs, result.source)
		j.sourcesRead[result.source], j.settledBySource[result.source], j.numFailures = true, result.settled, 0
		if err := r.enqueueIfReady(j); err != nil {
			return err
		}
		return r.finalizeReadyJobs(ctx)
	case ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(result.err, storage.ErrFailed), errors.Is(result.err, storage.ErrClosed):
		return result.err
	case noSpace != nil:
		r.waitForSpace(ctx, j, noSpace)
		return nil
	}
	r.streamer.stats.recordError(result.err)
	opts.Logger.Log(ctx, r.failureLogLevel(result.source), "failed to stream a token range from one of its owners",
		"source", opts.Members.Name(result.source), "first", result.job.FirstToken, "n", j.Group, "error", result.err)
	switch {
	case errors.Is(result.err, errLocalFailure): // another source would not help
		j.numFailures++
		j.retryAt = opts.Clock.WallTime().Add(retryBackoff.Delay(j.numFailures - 1))
		if errors.Is(result.err, errGCThresholdReset) {
			clear(j.sourcesRead)
			return opts.Store.TransferLog().Reset(ctx, j.Transfer)
		}
	case errors.Is(result.err, ErrCorruptRange), errors.Is(result.err, ErrRebuilding),
		errors.Is(result.err, ErrUnknownBucket):
		j.sourceRetryTimes[result.source] = opts.Clock.WallTime().Add(maxBackoff)
	default:
		state := r.sourceBackoffs[result.source]
		state.numFailures++
		state.until = opts.Clock.WallTime().Add(retryBackoff.Delay(state.numFailures - 1))
		r.sourceBackoffs[result.source] = state
	}
	return nil
}

// recheckJobs marks ranges as complete if their jobs are idle, are no longer backing off and have
// read from enough source nodes.
func (r *streamRun) recheckJobs(ctx context.Context) error {
	for _, j := range r.jobs {
		if j.done || j.running || j.retryAt.After(r.streamer.opts.Clock.WallTime()) {
			continue
		}
		if _, ok := j.completionMarker(j.SelfIsSource, r.streamer.opts.Members.FullyHealthy); ok {
			if err := r.enqueueIfReady(j); err != nil {
				return err
			}
		}
	}
	return r.finalizeReadyJobs(ctx)
}

// enqueueIfReady queues j's range to be marked complete if it was read from enough source nodes.
func (r *streamRun) enqueueIfReady(j *job) error {
	self, err := r.isLocalReplicaUsable(j.Task)
	if err != nil {
		return err
	}
	if marker, ok := j.completionMarker(self, r.streamer.opts.Members.FullyHealthy); ok {
		j.running, j.marker = true, marker
		r.jobsToFinalize = append(r.jobsToFinalize, j)
	}
	return nil
}

// maxFinalizeBatch is the maximum number of streamed ranges that are marked complete together.
const maxFinalizeBatch = 256

// finalizeReadyJobs finalizes a batch of jobs that have read enough sources: it advances their low
// watermarks and durably records their ranges as complete. The writes run in a separate goroutine,
// so that reading continues during the fsyncs.
func (r *streamRun) finalizeReadyJobs(ctx context.Context) error {
	if r.finalizing || len(r.jobsToFinalize) == 0 {
		return nil
	}
	var jobs []*job
	var updates []WatermarkUpdate
	var markers []storage.CompletedTransfer
	for len(r.jobsToFinalize) > 0 && len(jobs) < maxFinalizeBatch {
		j := r.jobsToFinalize[0]
		if j.numFailures > 0 && len(jobs) > 0 {
			break // retry a failed job alone, so that it cannot fail the others
		}
		r.jobsToFinalize = r.jobsToFinalize[1:]
		lowWatermark, ok, err := r.checkFinalizeOrReschedule(ctx, j)
		if err != nil {
			return err
		}
		if !ok {
			j.running = false
			continue
		}
		if j.State == ReplicaIncoming &&
			lowWatermark > r.streamer.opts.Store.WatermarksFor(j.Group, j.FirstToken).LowWatermark {
			updates = append(updates, WatermarkUpdate{j.Task, lowWatermark, min(j.settled(), lowWatermark)})
		}
		jobs, markers = append(jobs, j), append(markers, j.marker)
		if j.numFailures > 0 {
			break
		}
	}
	if len(jobs) == 0 {
		return nil
	}
	r.finalizing = true
	r.numGoroutines++
	go func() { // Stream waits for this goroutine
		var err error
		if len(updates) > 0 {
			err = r.streamer.opts.Watermarks.AdvanceStreamedWatermarks(ctx, updates)
		}
		if err == nil {
			err = r.streamer.opts.Store.TransferLog().MarkComplete(ctx, markers...)
		}
		r.results <- jobResult{finalizedJobs: jobs, err: err}
	}()
	return nil
}

// checkFinalizeOrReschedule reports whether j's range can be marked complete now. If so, it returns
// the low watermark that the streamed data gives the local replica. If not, it schedules a retry or
// makes the job read from one more node.
func (r *streamRun) checkFinalizeOrReschedule(
	ctx context.Context, j *job,
) (lowWatermark causal.HLC, ok bool, err error) {
	localWatermarks := r.streamer.opts.Store.WatermarksFor(j.Group, j.FirstToken)
	if localWatermarks.Rebuilding {
		return 0, false, r.retryLater(ctx, j, ErrRebuilding)
	}
	if lowWatermark, err = r.maxSourceWatermark(j); err != nil {
		return 0, false, err
	}
	if max(lowWatermark, localWatermarks.LowWatermark) < localWatermarks.GCThreshold {
		if j.marker.CoversDatacenters || j.hasUnreadSource() || j.numAvailableSources() >= j.NumRequiredSources {
			return 0, false, r.requireAnotherSource(ctx, j)
		}
		// Normally the range must be read from a source whose low watermark has reached the local
		// tombstone GC threshold. All such sources are permanently lost, along with any data that
		// only they held. Waiting cannot help, so complete the range at the threshold.
		lowWatermark = localWatermarks.GCThreshold
	}
	return lowWatermark, true, nil
}

// onFinalized records the result of durably marking a batch of ranges as complete, and starts the
// next batch.
func (r *streamRun) onFinalized(ctx context.Context, jobs []*job, err error) error {
	r.finalizing = false
	for _, j := range jobs {
		j.running = false
		if err == nil {
			j.done = true
			r.streamer.stats.recordComplete(j.Transfer)
		} else if fatal := r.retryLater(ctx, j, err); fatal != nil {
			return fatal
		}
	}
	return r.finalizeReadyJobs(ctx)
}

// retryLater backs off a job after a local failure. It returns err only if the failure is fatal.
func (r *streamRun) retryLater(ctx context.Context, j *job, err error) error {
	if ctx.Err() != nil || errors.Is(err, storage.ErrFailed) || errors.Is(err, storage.ErrClosed) {
		return err
	}
	r.streamer.stats.recordError(err)
	j.numFailures++
	j.retryAt = r.streamer.opts.Clock.WallTime().Add(retryBackoff.Delay(j.numFailures - 1))
	return nil
}

// isLocalReplicaUsable reports whether the local replica counts as one of the replicas that the
// task must read. It counts if this node already owns the range and has no corrupt items in it. A
// rebuilding replica needs no check here, because checkFinalizeOrReschedule rejects it.
func (r *streamRun) isLocalReplicaUsable(task Task) (bool, error) {
	if !task.SelfIsSource {
		return false, nil
	}
	damaged, err := r.streamer.opts.Store.MerkleTrees().HasQuarantinedItems(
		r.streamer.opts.Catalog.BucketsInGroup(task.Group),
		storage.LeafOf(task.FirstToken), storage.LeafOf(task.LastToken),
	)
	return err == nil && !damaged, err
}

// maxSourceWatermark returns the highest low watermark among the fully read sources. It uses the
// watermark that each source reported when this node started reading from it.
func (r *streamRun) maxSourceWatermark(j *job) (lowWatermark causal.HLC, err error) {
	checkpoints, err := r.streamer.opts.Store.TransferLog().Progress(j.Transfer)
	for _, checkpoint := range checkpoints {
		if checkpoint.Done && j.sourcesRead[ring.NodeID(checkpoint.Source)] {
			lowWatermark = max(lowWatermark, checkpoint.LowWatermark)
		}
	}
	return lowWatermark, err
}

// requireAnotherSource makes a job read its range from one more node. It is called when every
// source read so far had a low watermark below the local tombstone GC threshold.
//
// Those sources may have missed deletes, so the local store discarded the old versions that they
// sent. Some of the discarded versions may still be live. To get them, the job must fully read a
// source whose watermark has reached the threshold. If no unread source remains, the job starts
// over with all sources, because their watermarks may have advanced.
func (r *streamRun) requireAnotherSource(ctx context.Context, j *job) error {
	if j.hasUnreadSource() && !j.marker.CoversDatacenters { // with that marker, only silent sources are unread
		j.numExtraSources++
		return nil
	}
	if err := r.streamer.opts.Store.TransferLog().Reset(ctx, j.Transfer); err != nil {
		return err
	}
	clear(j.sourcesRead)
	clear(j.sourceRetryTimes) // or a source that has refused once would count as silent in every pass
	j.numExtraSources = 0
	return r.retryLater(ctx, j, errSourcesBehind)
}

var errSourcesBehind = errors.New(
	"transfer: the low watermarks of all source nodes are below the tombstone GC threshold; streaming from all owners again")

// errLocalFailure wraps failures of this node, which switching to another source cannot fix.
var (
	errLocalFailure     = errors.New("transfer: this node cannot accept the token range right now")
	errGCThresholdReset = fmt.Errorf("%w: the local tombstone GC threshold was reset, so the transfer will restart",
		errLocalFailure)
)
