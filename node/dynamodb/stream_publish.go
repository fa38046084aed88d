package dynamodb

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/tableitem"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/stream"
)

const (
	publishTimeout = 30 * time.Second

	maxBatchItems = 1000
	// maxBatchBytes limits a batch unless it has only one item.
	maxBatchBytes = 1 << 20
	// A publisher clears items in about clearRoundTrips steps, within these bounds on its concurrency.
	clearRoundTrips     = 4
	minClearConcurrency = 8
	maxClearConcurrency = 64
)

// publisher moves the pending records of one shard from the items to the log. Any number of publishers can
// work on a shard. Each makes passes over the items in the table's stream index.
type publisher struct {
	*api
	log   *streamLog
	shard int

	pass *indexPass // nil between passes
	// cleared holds the marks that are known to be gone from their items, but may still be in the head.
	cleared map[string]bool
	// barrierSchema is the last schema that passBarrier has stored.
	barrierSchema string
	// sawHotItem is set when a page has a hot item with new records.
	sawHotItem bool
	// progressAt is when a step last succeeded.
	progressAt atomic.Pointer[time.Time]

	// These describe the last round. isCaughtUp is set if it has completed a pass, or if none was needed.
	// wasPageFull is set if it has left index entries for another round.
	isCaughtUp, wasPageFull bool
	numPublished, numMarks  int
}

func newPublisher(a *api, l *streamLog, shard int) *publisher {
	return &publisher{api: a, log: l, shard: shard, cleared: map[string]bool{}}
}

func (p *publisher) noteProgress() { p.progressAt.Store(new(time.Now())) }

// round publishes one page of items, and takes the next step in the stream's life if one is due.
func (p *publisher) round(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(metadata.WithBucketPins(ctx), publishTimeout)
	defer cancel()
	p.isCaughtUp, p.wasPageFull = false, false
	p.numPublished, p.numMarks = 0, 0
	t := p.tableOf(p.log)
	if t == nil {
		p.pass = nil
		err := p.retireOrphan(ctx)
		p.isCaughtUp = err == nil
		return err
	}
	if err := t.pin(ctx); err != nil {
		return err
	}
	if err := p.ensureLog(ctx, t); err != nil {
		return err
	}
	head, err := p.readHead(ctx, p.log, p.shard)
	if err != nil {
		return err
	}
	err = p.advanceShard(ctx, t, head)
	if p.shard == 0 || head.ClosedAt != 0 && t.Stream.IsWanted() {
		err = errors.Join(err, p.advanceStream(ctx, t, head))
	}
	return err
}

func (p *publisher) advanceShard(ctx context.Context, t *tableInfo, head storedHead) error {
	switch state := t.Stream.State; {
	case state == tableitem.Preparing:
		p.isCaughtUp = true
		return nil
	case state == tableitem.Enabled && !head.exists: // CreateTable was interrupted, or a loss has ended a generation
		return p.openHead(ctx, p.log, p.shard)
	case state != tableitem.Recording && !head.exists: // the stream was disabled before it was enabled
		return p.closeShard(ctx)
	}
	if p.pass == nil {
		p.pass = &indexPass{isLast: t.Stream.State == tableitem.Disabling}
	}
	isLast := p.pass.isLast
	err := p.publishPage(ctx, t, head)
	if err == nil && p.pass == nil && isLast {
		err = p.closeShard(ctx)
	}
	p.isCaughtUp = err == nil && p.pass == nil
	return err
}

// indexPass is the progress of one pass. A complete pass has published every record that was acknowledged
// before its start.
type indexPass struct {
	// isLast is set if the stream was being disabled at the start.
	isLast bool
	// resume is the last index entry that was handled, or nil.
	resume []byte
	// end is a time after those records, if the stream is ordered. Later records do not prolong the pass.
	end causal.HLC
	// mustRepeat is set if a record up to end was left for later.
	mustRepeat bool
	// reached is about the time up to which the pass has published all records, or 0.
	reached causal.HLC
}

// publishPage handles the next items of the pass. The head must be read before the items: otherwise it
// could lack the mark of records that another publisher has published and cleared in between.
func (p *publisher) publishPage(ctx context.Context, t *tableInfo, head storedHead) error {
	p.dropMarks(ctx, t, &head.Head)
	page, err := p.collect(ctx, t, head.Head)
	if err != nil {
		return err
	}
	if p.pass.end == 0 {
		p.pass.end = p.passEnd()
	}
	// The records of writes that follow a loss belong to the next generation.
	if err := p.checkNotLost(p.log); err != nil {
		return err
	}
	p.wasPageFull = page.last != nil
	p.sawHotItem = p.sawHotItem || p.hasHotItem(page, head.Head)
	isOpen := head.exists && head.ClosedAt == 0
	switch {
	case !head.exists:
		// Records that precede the opening of the shard are discarded, so that backlogs stay small.
		if head, err = p.readHead(ctx, p.log, p.shard); err != nil || head.exists {
			return cmp.Or(err, client.ErrPrecondition)
		}
	case isOpen:
		if err := p.publish(ctx, t, &head, page.items); err != nil {
			return err
		}
		p.numMarks = len(head.Marks)
	}
	var taken []pendingItem
	for _, item := range page.items {
		item.mark = item.backlog.LastRecord().ID
		if left := p.unpublished(item.backlog, head.Head).Records; isOpen && len(left) > 0 {
			item.mark = head.Marks[string(item.backlog.Keys)]
			p.pass.mustRepeat = p.pass.mustRepeat || left[0].Clock <= p.pass.end
		}
		if item.mark != "" {
			taken = append(taken, item)
		}
	}
	if n := len(page.items); n > 0 && !p.pass.mustRepeat {
		p.pass.reached = min(page.items[n-1].backlog.Records[0].Clock, p.pass.end)
	}
	p.clearItems(ctx, t, taken)
	p.advancePass(t, page.last)
	return nil
}

// hasHotItem ignores the items without new records, which are in the page only because they cannot be cleared.
func (p *publisher) hasHotItem(page pendingPage, head stream.Head) bool {
	return head.ClosedAt == 0 && slices.ContainsFunc(page.items, func(item pendingItem) bool {
		return item.backlog.RecordBytes() >= hotBacklogBytes && len(p.unpublished(item.backlog, head).Records) > 0
	})
}

// passEnd returns indexPass.end. The replies to the pass's first query must have advanced the node's clock.
func (p *publisher) passEnd() causal.HLC {
	now := p.node.LatestTimestamp()
	if !p.pass.isLast {
		return now
	}
	// A replica that restarts can forget the timestamps of faster clocks, and the last pass must miss nothing.
	return causal.NewHLC(now.Time().Add(2*p.node.Config.MaxClockOffset).UnixMilli(), 0)
}

// advancePass continues the pass after a page's last entry, or repeats or ends it.
func (p *publisher) advancePass(t *tableInfo, last []byte) {
	isBeyondEnd := p.log.Stream.IsOrdered() && !shardEntries(t, p.shard, p.pass.end).Contains(last)
	switch {
	case last != nil && !isBeyondEnd:
		p.pass.resume = last
	case p.pass.mustRepeat:
		p.pass = &indexPass{isLast: p.pass.isLast, end: p.pass.end}
	default:
		p.pass = nil
	}
}

// unpublished returns the records of b that the shard still lacks, in the form that a batch stores.
func (p *publisher) unpublished(b stream.Backlog, head stream.Head) stream.Backlog {
	if b.Stream != p.log.Stream.ID {
		return stream.Backlog{}
	}
	if !p.log.Stream.HasNewImages() {
		b.Item = nil
	}
	return b.After(head.Marks[string(b.Keys)])
}

// dropMarks clears the marked items, and removes from h the marks for which that is confirmed.
func (p *publisher) dropMarks(ctx context.Context, t *tableInfo, h *stream.Head) {
	inHead := map[string]bool{}
	var uncleared []pendingItem
	for keys, mark := range h.Marks {
		inHead[mark] = true
		if p.cleared[mark] {
			continue
		}
		attributes, _ := attr.ParseItem([]byte(keys)) // on error, KeyOf fails too
		if key, err := t.KeyOf(attributes); err == nil {
			uncleared = append(uncleared, pendingItem{key: key, mark: mark})
		}
	}
	maps.DeleteFunc(p.cleared, func(mark string, _ bool) bool { return !inHead[mark] })
	p.clearItems(ctx, t, uncleared)
	maps.DeleteFunc(h.Marks, func(_, mark string) bool { return p.cleared[mark] })
}

var errTooManyMarks = errors.New("too many published records could not be removed from their items")

// batchRoom returns the limit on the size of a batch that has several items.
func (p *publisher) batchRoom() int { return min(maxBatchBytes, int(p.node.Config.MaxValueBytes)/4) }

// batchBytes returns an upper bound on the space that b takes in a batch.
func batchBytes(b stream.Backlog) int {
	if len(b.Records) == 0 {
		return 0
	}
	return batchOverheadBytes + len(b.Keys) + b.RecordBytes() + len(b.Item)
}

// publish appends one batch with records of the items to the shard, and updates head.
func (p *publisher) publish(ctx context.Context, t *tableInfo, head *storedHead, items []pendingItem) error {
	if len(head.Marks) > 4*maxBatchItems {
		return errTooManyMarks
	}
	isCounted, err := p.countLastBatch(ctx, &head.Head)
	if err != nil {
		return err
	}
	runs, err := p.arrange(ctx, t, head.Head, items)
	if err != nil {
		return err
	}
	batch := stream.Batch{Previous: head.LastRecords}
	room := p.batchRoom()
	for _, run := range runs {
		if !p.log.Stream.HasNewImages() {
			run.Item = nil // a run ends with the old image of the next one
		}
		if room -= batchBytes(run); room < 0 && len(batch.Items) > 0 {
			break
		}
		batch.Items = append(batch.Items, run)
	}
	if len(batch.Items) == 0 {
		// Dropping the cleared marks saves the consumers of an idle shard from reading them.
		if len(p.cleared) > 0 || isCounted {
			return p.storeHead(ctx, p.log, p.shard, *head)
		}
		return nil
	}
	stored, isOwn, err := p.storeBatch(ctx, p.log, stream.BatchKey(p.shard, head.Next), batch)
	if err != nil {
		return err
	}
	head.Publish(stored)
	if err := p.storeHead(ctx, p.log, p.shard, *head); err != nil || !isOwn {
		return cmp.Or(err, client.ErrPrecondition)
	}
	p.numPublished = head.LastRecords
	p.noteProgress()
	return nil
}

// countLastBatch fills in h.LastRecords if release 0.4 has omitted it, and reports whether it did.
func (p *publisher) countLastBatch(ctx context.Context, h *stream.Head) (bool, error) {
	if h.LastRecords > 0 || h.Next == h.Generation {
		return false, nil
	}
	var last stream.Batch
	_, err := p.readLog(ctx, p.log, stream.BatchKey(p.shard, h.Next-1), &last)
	h.LastRecords = last.NumRecords()
	return h.LastRecords > 0, err
}

// clearItems removes the records of each item up to its mark, and notes the successes in p.cleared.
func (p *publisher) clearItems(ctx context.Context, t *tableInfo, items []pendingItem) {
	ctx, cancel := context.WithTimeout(ctx, publishTimeout/3) // unavailable items must not use up the round
	defer cancel()
	wanted := max(len(items)/clearRoundTrips, minClearConcurrency)
	share := max(1, p.node.Config.MaxInFlight/2/maxPublishingShards) // stays within the limit on priority work
	for chunk := range slices.Chunk(items, min(wanted, share, maxClearConcurrency)) {
		errs := make([]error, len(chunk))
		workers.ParallelFor(len(chunk), func(i int) { errs[i] = p.clearItem(ctx, t, chunk[i]) })
		for i, err := range errs {
			p.cleared[chunk[i].mark] = err == nil
		}
		if slices.Contains(errs, nil) {
			p.noteProgress()
		}
	}
}

func (p *publisher) clearItem(ctx context.Context, t *tableInfo, item pendingItem) error {
	if item.stored == nil {
		stored, err := p.client.Get(ctx, t.Name, item.key)
		if err != nil {
			return err
		}
		item.stored = stored.Versions
		if item.backlog, err = stream.ParseValue(storedValue(item.stored)); err != nil {
			return err
		}
	}
	rest := item.backlog.After(item.mark)
	if len(rest.Records) == len(item.backlog.Records) {
		return nil
	}
	return p.putOrDelete(ctx, target{t, item.key}, rest.Value(), ifUnchanged(item.stored))
}
