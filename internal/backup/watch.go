package backup

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/erase"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// maxConcurrentPolls is how many members a Watch reads at once. It bounds memory use, because each
// member's reply stays in memory until the client has received it.
const maxConcurrentPolls = 4

// ChangeFeed serves change feeds to clients. It also lets the feeds on other members read this node's
// spool (its on-disk log segments). It is safe for concurrent use.
type ChangeFeed struct {
	opts     *Options
	conn     *archiveConn
	archiver *Archiver

	spoolReadSem chan struct{} // semaphore for reads of the spool
	blocks       *blockCache
	erasures     *erase.Ledger
	// erasuresByRollback maps a bucketRollback to the *archive.Erasures that lostErasures has listed.
	erasuresByRollback sync.Map
}

// Watch is the change feed of one bucket for one client. It is not safe for concurrent use.
//
// Each call to Poll first notes the archive frontier, the time up to which all members have
// archived their writes. It then reads the new files in each member's spool (its on-disk log
// segments). All writes up to the frontier were already spooled by then, including those that
// members archived on behalf of a failed peer. Once all members have replied, every change up to
// that frontier has therefore been emitted. The changes of an unresponsive or departed node are
// read from the archive, which is also complete up to the frontier.
//
// The exception is a node that was cut off, and that the frontier passed as if it had failed. Its
// changes are emitted late, from the start of its absence, and before any checkpoint after its end.
type Watch struct {
	// OnSkip, unless it is nil, receives the size of the bucket's changes that were read but lack the prefix.
	// It is called concurrently and may block. Its error ends the feed.
	OnSkip func(bytes int) error

	feed *ChangeFeed
	itemFilter
	consumer   Consumer
	emitSem    chan struct{}                // held while consumer is in use
	checkpoint causal.HLC                   // all changes up to this time have been emitted
	sources    map[ring.NodeID]*watchSource // read position in each node's changes
	// frontier and absences are the result of changeFeedFrontier for the current poll.
	frontier causal.HLC
	absences absenceLog
	// departureEpochs maps each departed node that addDepartedSources has added to the epoch of
	// its departure.
	departureEpochs map[ring.NodeID]uint64
}

// Consumer delivers a change feed to its client. Calls are serialized.
type Consumer interface {
	// Reserve waits for the memory to read and send a large item of size bytes. The watch then reads
	// the item, passes it to Send, and calls release.
	Reserve(size int) (release func(), err error)
	// Send delivers changed items, and takes ownership of them.
	Send([]*peerpb.RangeItem) error
}

// WithoutErased returns what a feed may deliver of an item's state. A Watch's changes were filtered at their
// source, but the consumer may replace one with the live item, and a source may not yet know of its disk's rollback.
func (f *ChangeFeed) WithoutErased(ctx context.Context, item causal.ItemKey, s causal.State) (causal.State, error) {
	return f.erasures.FilterState(ctx, item, s)
}

// Watch returns a change feed that starts after the given time, which must be the last HLC
// timestamp of a second.
func (f *ChangeFeed) Watch(bucket uint64, prefix []byte, since causal.HLC, consumer Consumer) *Watch {
	return &Watch{
		feed: f, itemFilter: itemFilter{bucket, prefix}, consumer: consumer, checkpoint: since,
		emitSem: make(chan struct{}, 1),
		sources: make(map[ring.NodeID]*watchSource), departureEpochs: make(map[ring.NodeID]uint64),
	}
}

// addDepartedSources adds an entry to w.sources for each departed node that may have archived
// changes after w.checkpoint. It runs in every poll, because a node can join and leave while the
// client is not reading.
func (w *Watch) addDepartedSources(snap *metadata.Snapshot) {
	for _, departures := range []map[ring.NodeID]metadata.Departure{snap.Departed, snap.AbortedJoins} {
		for id, d := range departures {
			if !d.HandedOffOrDead || w.departureEpochs[id] == d.Epoch {
				continue
			}
			if w.sources[id] == nil && mayHaveWrittenAfter(snap.History, d, w.absences.rewind(id, w.checkpoint)) {
				w.sources[id] = &watchSource{emittedUntil: w.checkpoint}
			}
			if w.sources[id] != nil {
				w.departureEpochs[id] = d.Epoch
			}
		}
	}
}

// mayHaveWrittenAfter reports whether a departed node may have coordinated writes after the given
// time. The ring history is bounded and has gaps, so the default answer is true. The answer is
// false only if an epoch without the node was installed at least a minute before that time.
func mayHaveWrittenAfter(history []metadata.EpochChange, d metadata.Departure, since causal.HLC) bool {
	return !slices.ContainsFunc(history, func(c metadata.EpochChange) bool {
		// excluded is true if epoch c certainly does not contain the node. That normally holds from
		// d.Epoch on. But a forcibly removed node may still be a member in:
		//   - an epoch that only begins a rebalance (KIND_BEGUN);
		//   - d.Epoch itself, if an operator declared the node's data lost (d.DataLost).
		excluded := c.Kind != peerpb.EpochChange_KIND_BEGUN &&
			(c.Number > d.Epoch || c.Number == d.Epoch && !d.DataLost)
		return excluded && !causal.HLC(c.InstalledAt).Time().Add(time.Minute).After(since.Time())
	})
}

// Checkpoint returns the segment boundary up to which all changes have been emitted.
func (w *Watch) Checkpoint() causal.HLC { return w.checkpoint }

// Poll emits the changes since the previous call. Any error ends the feed; it is either suitable
// for clients or was returned by the Consumer.
func (w *Watch) Poll(ctx context.Context) error {
	snap := w.feed.opts.Metadata.Snapshot()
	if !snap.Archiving.Enabled {
		return notArchivingError()
	}
	if w.checkpoint < snap.Archiving.LogStart { // backups were disabled and enabled again
		return checkRetained(snap.Archiving, w.checkpoint, w.feed.opts.Now())
	}
	if err := w.feed.archiver.checkNotPartitioned(snap); err != nil {
		return err
	}
	w.frontier, w.absences = w.feed.archiver.changeFeedFrontier(snap)
	w.addDepartedSources(snap)
	members := make(map[ring.NodeID]bool)
	for _, id := range snap.DataHolders() {
		if members[id] = true; w.sources[id] == nil {
			w.sources[id] = &watchSource{emittedUntil: w.checkpoint}
		}
	}
	var incomplete atomic.Bool
	var readers errgroup.Group
	readers.SetLimit(maxConcurrentPolls)
	for id, s := range w.sources {
		readers.Go(func() error {
			complete, err := w.emitNodeChanges(ctx, id, s, members[id])
			if complete {
				s.drained = !members[id] && w.frontier >= s.emittedUntil && !w.absences.isAbsent(id, w.frontier)
				s.emittedUntil = max(s.emittedUntil, w.frontier)
			} else {
				incomplete.Store(true)
			}
			return err
		})
	}
	err := readers.Wait()
	maps.DeleteFunc(w.sources, func(_ ring.NodeID, s *watchSource) bool { return s.drained })
	if err == nil && !incomplete.Load() {
		w.checkpoint = max(w.checkpoint, w.frontier)
	}
	return err
}
