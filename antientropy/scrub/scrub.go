// Package scrub finds and repairs corrupt records. Scrubber reads the whole store in rate-limited
// passes to verify checksums. When a pass or any other read finds a corrupt record, Scrubber
// quarantines the record. The item is then "damaged": its local replica is excluded from quorums
// until Scrubber repairs it with the merged state of all other owners.
package scrub

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// firstScrubDelay is the maximum delay before the first scrub pass of a node that has items.
	firstScrubDelay = time.Minute
	// scrubCheckpointInterval is how often a pass saves its position, which bounds the work
	// repeated after a restart.
	scrubCheckpointInterval = 30 * time.Second
	// scrubRetryDelay is the delay before a failed pass resumes.
	scrubRetryDelay = time.Minute
)

// Members describes the other nodes.
type Members interface {
	Name(ring.NodeID) string
	FullyHealthy(ring.NodeID) bool
}

// Replicas reads and writes an item on other owners. Each method calls done exactly once, no later
// than the deadline of ctx.
type Replicas interface {
	ReadRemote(
		ctx context.Context, id ring.NodeID, req coordinator.ReadRequest, allowRebuilding bool,
		done func(coordinator.ReadReply, error),
	)
	Write(ctx context.Context, id ring.NodeID, req coordinator.WriteRequest, done func(error))
}

// Options configures a Scrubber.
type Options struct {
	Self     ring.NodeID
	Store    *storage.Store
	Clock    *causal.Clock
	Metadata *metadata.Manager // provides the cluster metadata
	Members  Members
	Replicas Replicas
	Budget   *budget.Budget // limits the rate at which a scrub reads data
	// Interval is the time between the starts of consecutive scrub passes.
	Interval time.Duration
	// Disabled turns off periodic scrub passes. Corrupt records found by ordinary reads are still
	// repaired.
	Disabled       bool
	RequestTimeout time.Duration
	Logger         *slog.Logger
}

// Scrubber verifies stored records and repairs the corrupt ones. A restart resets its counters.
type Scrubber struct {
	opts Options

	verifiedBytes, verifiedRecords atomic.Uint64
	numQuarantined, numRepaired    atomic.Uint64
	numAwaitingRepair              atomic.Int64 // number of quarantined items not yet repaired
	// lastPassUnixMillis is the Unix time at which the last full pass ended. Until a pass has
	// completed, it is the start of the first pass, or 0 if none has started.
	lastPassUnixMillis atomic.Int64
	// repairWake signals that there are new damaged items or that a failed repair may now succeed.
	// It has capacity 1.
	repairWake chan struct{}
	// indexScrubWake tells RunIndexScrubLoop that a scrub pass over the item records has ended. It has
	// capacity 1.
	indexScrubWake chan struct{}
}

// New returns a Scrubber that is idle until Run, RunIndexScrubLoop and RunRepairLoop are called.
func New(o Options) *Scrubber {
	return &Scrubber{opts: o, repairWake: make(chan struct{}, 1), indexScrubWake: make(chan struct{}, 1)}
}

// TriggerRepair wakes the loop that repairs damaged items. It does not block.
func (s *Scrubber) TriggerRepair() { workers.Notify(s.repairWake) }

// LoadProgress loads the scrub progress saved by the previous process.
func (s *Scrubber) LoadProgress() storage.ScrubProgress {
	p, err := s.opts.Store.MerkleTrees().ScrubProgress()
	if err != nil {
		s.opts.Logger.Warn("failed to load scrub progress; restarting the scrub from the beginning", "error", err)
	}
	s.lastPassUnixMillis.Store(cmp.Or(p.LastEndMillis, p.CurrentStartMillis))
	return p
}

// Run verifies all records in repeated passes, resuming from p, until ctx is done.
func (s *Scrubber) Run(ctx context.Context, p storage.ScrubProgress) {
	if s.opts.Disabled {
		return
	}
	// If the store is new and empty, run the first pass at once. A delayed pass would compete with
	// the initial data load, only to verify records that were just written.
	if buckets, err := s.opts.Store.Buckets(); err == nil && len(buckets) == 0 && p == (storage.ScrubProgress{}) {
		p.CurrentStartMillis = s.opts.Clock.WallTime().UnixMilli()
	}
	for workers.Sleep(ctx, nextPassDelay(p, s.opts.Interval, s.opts.Clock.WallTime())) && ctx.Err() == nil {
		var err error
		if p, err = s.scrubPass(ctx, p); err != nil && ctx.Err() == nil {
			s.opts.Logger.Warn("scrub was interrupted; will resume shortly", "error", err)
			workers.Sleep(ctx, scrubRetryDelay)
		}
	}
}

// nextPassDelay returns the delay before the next pass. The delay never exceeds interval, even if
// the clock was set back since the last pass started.
func nextPassDelay(p storage.ScrubProgress, interval time.Duration, now time.Time) time.Duration {
	switch {
	case p.CurrentStartMillis != 0:
		return 0
	case p.LastStartMillis != 0:
		return min(interval-now.Sub(time.UnixMilli(p.LastStartMillis)), interval)
	}
	return min(firstScrubDelay, interval)
}

// scrubPass starts or resumes a pass and returns its progress.
func (s *Scrubber) scrubPass(ctx context.Context, p storage.ScrubProgress) (storage.ScrubProgress, error) {
	if p.CurrentStartMillis == 0 {
		p.CurrentStartMillis, p.Position = s.opts.Clock.WallTime().UnixMilli(), storage.ScrubPosition{}
		s.lastPassUnixMillis.CompareAndSwap(0, p.CurrentStartMillis)
	}
	throttle := s.newThrottle(ctx)
	var total storage.RecountStats
	lastSaved := s.opts.Clock.WallTime()
	for {
		result, next, more, err := s.opts.Store.MerkleTrees().Scrub(ctx, p.Position, throttle)
		s.verifiedRecords.Add(uint64(result.Items))
		total.Items, total.CorrectedLeaves, total.CorruptItems =
			total.Items+result.Items, total.CorrectedLeaves+result.CorrectedLeaves,
			total.CorruptItems+result.CorruptItems
		if err == nil && result.CorruptItems > 0 && s.quarantineCorrupt(ctx) > 0 {
			s.TriggerRepair()
			// Scan the same range again. The store remembers only a limited number of corrupt keys,
			// so the range may have more corrupt records than were just quarantined.
			continue
		}
		if err == nil {
			p.Position = next
		}
		if err == nil && !more {
			break
		}
		if now := s.opts.Clock.WallTime(); err != nil || now.Sub(lastSaved) >= scrubCheckpointInterval {
			lastSaved = now
			if serr := s.opts.Store.MerkleTrees().SaveScrubProgress(p); err == nil {
				err = serr
			}
		}
		if err != nil {
			return p, err
		}
	}
	p = storage.ScrubProgress{LastStartMillis: p.CurrentStartMillis, LastEndMillis: s.opts.Clock.WallTime().UnixMilli()}
	s.lastPassUnixMillis.Store(p.LastEndMillis)
	workers.Notify(s.indexScrubWake)
	s.opts.Logger.Info("scrub finished",
		"records", total.Items, "corrupt", total.CorruptItems, "leaves_mended", total.CorrectedLeaves,
		"took", time.Duration(p.LastEndMillis-p.LastStartMillis)*time.Millisecond)
	return p, s.opts.Store.MerkleTrees().SaveScrubProgress(p)
}

// RunIndexScrubLoop scrubs the secondary indexes each time Run finishes a pass over the item records,
// until ctx is done. Scrubbing the indexes can take much longer, or wait for disk space, so it has
// a separate loop and does not delay Run.
func (s *Scrubber) RunIndexScrubLoop(ctx context.Context) {
	if s.opts.Disabled {
		return
	}
	for indexes := s.opts.Store.Indexes(); ctx.Err() == nil; {
		if !indexes.HasUnfinishedScrub() {
			select {
			case <-s.indexScrubWake:
			case <-ctx.Done():
				return
			}
		}
		if err := indexes.Scrub(ctx, s.newThrottle(ctx)); err != nil && ctx.Err() == nil {
			s.opts.Logger.Warn("index scrub was interrupted; will resume shortly", "error", err)
			workers.Sleep(ctx, scrubRetryDelay)
		}
	}
}

// newThrottle returns a function that counts verified bytes and waits for the shared rate limit.
func (s *Scrubber) newThrottle(ctx context.Context) func(bytes int) error {
	return func(bytes int) error {
		s.verifiedBytes.Add(uint64(bytes))
		return s.opts.Budget.Scrub.WaitBytes(ctx, bytes)
	}
}

// Stats holds the scrub and quarantine counters.
type Stats struct {
	// VerifiedBytes and VerifiedRecords count the data that scrub passes have verified.
	VerifiedBytes, VerifiedRecords uint64
	// Quarantined and Repaired count the items quarantined and repaired since startup.
	Quarantined, Repaired uint64
	AwaitingRepair        uint64 // items whose last repair attempt failed

	// QuarantineBytes is the size of the saved corrupt records. QuarantineDropped counts the
	// records discarded from quarantine for lack of space.
	QuarantineBytes, QuarantineEvictions uint64
	// TimeSinceLastPass is the time since the last full scrub pass ended or, if none has, since the
	// first pass started.
	TimeSinceLastPass time.Duration
}

// Stats returns the scrub and quarantine metrics.
func (s *Scrubber) Stats() Stats {
	stats := s.opts.Store.Quarantine().Stats()
	out := Stats{
		VerifiedBytes: s.verifiedBytes.Load(), VerifiedRecords: s.verifiedRecords.Load(),
		Quarantined: s.numQuarantined.Load(), Repaired: s.numRepaired.Load(),
		AwaitingRepair: uint64(s.numAwaitingRepair.Load()), QuarantineBytes: uint64(stats.QuarantineBytes),
		QuarantineEvictions: uint64(stats.QuarantineDropped),
	}
	if from := s.lastPassUnixMillis.Load(); from != 0 {
		out.TimeSinceLastPass = max(s.opts.Clock.WallTime().Sub(time.UnixMilli(from)), 0)
	}
	return out
}
