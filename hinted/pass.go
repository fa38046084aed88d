package hinted

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// maxBatchFailures is how many times in a row a batch of hints may fail before the next [replayPass]
// skips that batch. The target node may reject some items every time, and those items must not
// block the hints behind them.
const maxBatchFailures = 3

// errTargetDown stops the delivery of hints to a node that has gone down.
var errTargetDown = errors.New("the target node is down")

// passResult summarizes one pass over a target's hints.
type passResult struct {
	// numDelivered counts the hints that were delivered and deleted. numAckedButChanged counts
	// those that were acknowledged but kept, because their item had changed. numFailed counts those
	// that could not be delivered.
	numDelivered, numAckedButChanged, numFailed int
	// numWithheld counts the hints that were skipped because the target has no space for them.
	numWithheld int
	// numCorrupt counts the hints that were skipped because they could not be read.
	numCorrupt      int64
	scannedAllHints bool  // the pass ran from the oldest hint to the end
	err             error // nil if the pass reached the end without failures
}

// deliveredAll reports whether a pass for a target that is up delivered all hints that existed at its start.
func (p *passResult) deliveredAll() bool {
	return p.scannedAllHints && p.err == nil && p.numCorrupt == 0 && p.numWithheld == 0
}

// replayCursor is the state that one [replayPass] over a target's hints leaves for the next. It
// lets the next pass skip a batch that keeps failing.
type replayCursor struct {
	// resumeAfter is the hint after which the next pass starts, or nil to start at the oldest hint.
	resumeAfter *storage.Hint
	// failedBatchFirstHint identifies the batch that has failed numBatchFailures times in a row.
	failedBatchFirstHint storage.Hint
	numBatchFailures     int
}

// replayPass is one iteration over a target's hints, oldest first. It sends each hint once. Items that
// change in the meantime are left to the next pass.
type replayPass struct {
	*Replayer
	target ring.NodeID
	// ringGen is the value of the ring change counter (Replayer.ringGen) at the start of the pass.
	ringGen uint64
	// changedOwnersOnly is set if the target is down. The pass then sends only the hints whose
	// items have new owners, and the Sender delivers them to those owners.
	changedOwnersOnly bool
	// deletesOnly is set if the target's disk is full.
	deletesOnly bool
	startedAt   time.Time
	replayCursor
	passResult
}

// run executes the pass. It stops early if the target goes down, a whole batch fails, the store
// fails, or ctx is done.
func (p *replayPass) run(ctx context.Context) {
	after := p.resumeAfter
	p.resumeAfter = nil
	var hints []storage.Hint // listed, but not yet part of a batch
	for fromStart := after == nil; ; {
		var listed []storage.Hint
		if listed, p.err = p.list(after, p.batchItems()-len(hints)); p.err != nil {
			return
		}
		if len(listed) == 0 && len(hints) == 0 {
			if !fromStart && p.numDelivered+p.numAckedButChanged+p.numFailed == 0 {
				after, fromStart = nil, true // no hints follow the skipped batch, so start over
				continue
			}
			p.scannedAllHints = fromStart
			if p.numFailed > 0 {
				p.err = fmt.Errorf("failed to replay %d hints", p.numFailed)
			}
			return
		}
		if len(listed) > 0 {
			after = positionOf(listed[len(listed)-1])
		}
		hints = append(hints, slices.DeleteFunc(listed, p.mustWaitForTarget)...)
		if len(hints) == 0 {
			continue
		}
		batch, n, err := p.loadBatch(ctx, hints)
		if p.err = err; err != nil {
			return
		}
		if p.err = p.deliver(ctx, batch, positionOf(hints[n-1])); p.err != nil {
			return
		}
		hints = slices.Delete(hints, 0, n)
	}
}

// list returns up to limit of the target's hints that follow after, without the unreadable ones.
func (p *replayPass) list(after *storage.Hint, limit int) ([]storage.Hint, error) {
	if limit <= 0 {
		return nil, nil
	}
	hints, err := p.opts.Store.List(storage.NodeID(p.target), after, limit)
	return hints, p.skipCorrupt(err)
}

// mustWaitForTarget reports whether the pass leaves a hint alone. If the target is down, only the items
// whose owners have changed since the hinted write can be delivered, to the new owners instead.
func (p *replayPass) mustWaitForTarget(h storage.Hint) bool {
	return p.changedOwnersOnly && !p.opts.Sender.OwnersChanged(h)
}

// positionOf returns a hint's place in the list. Unlike the hint, it does not retain a prefetched item.
func positionOf(h storage.Hint) *storage.Hint {
	return &storage.Hint{Target: h.Target, CreatedAt: h.CreatedAt, Key: h.Key}
}

// deliver throttles and sends one batch, and deletes the acknowledged hints.
func (p *replayPass) deliver(ctx context.Context, batch []Handoff, last *storage.Hint) error {
	if len(batch) == 0 {
		return nil
	}
	if err := p.throttle(ctx, batch); err != nil {
		return err
	}
	acked, err := p.send(ctx, batch)
	if len(acked) == 0 && p.deletesOnly && batch[0].State.HasOnlyDeletes() {
		return nil // a full target may reject the deletes of items that it lacks, and accept later ones
	}
	if len(acked) == 0 {
		p.recordFailure(*positionOf(batch[0].Hint), last)
		return err
	}
	p.numBatchFailures = 0
	for chunk := range slices.Chunk(acked, maxAckItems) {
		if err := p.deleteDelivered(ctx, chunk); err != nil {
			return err
		}
	}
	return nil
}

// batchItems returns the maximum number of hints in the next batch.
func (p *replayPass) batchItems() int {
	if p.opts.BatchItems == nil || p.changedOwnersOnly {
		return maxBatchItems
	}
	return max(maxBatchItems, p.opts.BatchItems(p.target))
}

// batchBytes returns the maximum size of the next batch.
func (p *replayPass) batchBytes() int64 {
	if p.batchItems() > maxBatchItems {
		return maxDistantBatchBytes
	}
	return maxBatchBytes
}

// skipCorrupt counts and ignores corruption errors, and returns any other error.
func (p *replayPass) skipCorrupt(err error) error {
	if err == nil {
		return nil
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, e := range joined.Unwrap() {
			if err := p.skipCorrupt(e); err != nil {
				return err
			}
		}
		return nil
	}
	if corrupt := (*storage.CorruptRecordError)(nil); !errors.As(err, &corrupt) {
		return fmt.Errorf("failed to read hints: %w", err)
	}
	p.numCorrupt++
	p.opts.Logger.Debug("failed to read hint", "target", p.opts.Members.Name(p.target), "error", err)
	return nil
}

// loadBatch reads the current item state for each hint in order, until the batch reaches
// its maximum size. It returns the number of hints that it processed, which is at least one. It
// deletes obsolete hints and skips unreadable ones.
func (p *replayPass) loadBatch(ctx context.Context, hints []storage.Hint) (batch []Handoff, n int, err error) {
	var bytes int64
	maxBytes := p.batchBytes()
	var obsolete []storage.HintAck
	n = p.opts.Store.Prefetch(ctx, hints, int(maxBytes))
	for i := range n {
		state, pending, err := p.opts.Store.ItemState(ctx, hints[i])
		switch size := int64(state.Size()); {
		case err != nil:
			if err := p.skipCorrupt(err); err != nil {
				return nil, 0, err
			}
		case !pending:
			obsolete = append(obsolete, storage.HintAck{Hint: hints[i]})
		case p.deletesOnly && !state.HasOnlyDeletes() && !p.opts.Sender.OwnersChanged(hints[i]):
			p.numWithheld++
		case len(batch) > 0 && bytes+size > maxBytes: // items have grown since the prefetch
			return batch, i, p.deleteObsolete(ctx, obsolete)
		default:
			bytes += size
			batch = append(batch, Handoff{Hint: hints[i], State: state})
		}
	}
	return batch, n, p.deleteObsolete(ctx, obsolete)
}

// deleteObsolete deletes hints that became unnecessary after the pass listed them, because they
// were delivered in the meantime or their bucket was dropped.
func (p *replayPass) deleteObsolete(ctx context.Context, obsolete []storage.HintAck) error {
	for chunk := range slices.Chunk(obsolete, maxAckItems) {
		_, errs := p.opts.Store.Ack(ctx, chunk)
		if err := p.skipCorrupt(errors.Join(errs...)); err != nil {
			return err
		}
	}
	return nil
}

// throttle waits until the rate limit admits the batch. It returns errTargetDown if the target goes
// down in the meantime.
func (p *replayPass) throttle(ctx context.Context, batch []Handoff) error {
	size := 0
	for _, h := range batch {
		size += h.State.Size()
	}
	// All targets share one rate limit. Acquire the bytes in chunks and check the target's health
	// after each, so that little of the limit is wasted on a target that goes down.
	for chunk := max(p.opts.Budget.Hints.Burst(), 1); size > 0; size -= chunk {
		if err := p.opts.Budget.Hints.WaitBytes(ctx, min(size, chunk)); err != nil {
			return err
		}
		if !p.changedOwnersOnly && !p.opts.Members.FullyHealthy(p.target) {
			return errTargetDown
		}
	}
	return nil
}

// send sends a batch and returns the acknowledged hints. If there are none, err gives the reason.
func (p *replayPass) send(ctx context.Context, batch []Handoff) (acked []Handoff, err error) {
	errs := p.opts.Sender.Send(ctx, p.target, batch)
	if len(errs) != len(batch) {
		return nil, fmt.Errorf("received %d delivery results for %d hints", len(errs), len(batch))
	}
	for i, h := range batch {
		if errs[i] == nil {
			acked = append(acked, h)
			continue
		}
		p.numFailed++
		p.counters.failed.Add(1)
		if err == nil {
			err = fmt.Errorf("the target node accepted none of the %d hints: %w", len(batch), errs[i])
		}
	}
	return acked, err
}

// deleteDelivered deletes acknowledged hints, unless their items have changed since they were sent.
func (p *replayPass) deleteDelivered(ctx context.Context, acked []Handoff) error {
	acks := make([]storage.HintAck, len(acked))
	for i, h := range acked {
		acks[i] = storage.HintAck{Hint: h.Hint, SentDigest: h.State.Digest(), SentVersions: h.State.Versions,
			DropIfHandedOff: !p.opts.Sender.IsLocalOwner(h.Hint.Key)}
	}
	deleted, errs := p.opts.Store.Ack(ctx, acks)
	for i, h := range acked {
		switch {
		case errs[i] != nil:
		case deleted[i]:
			p.numDelivered++
			p.counters.delivered.Add(1)
			p.counters.deliveredBytes.Add(uint64(h.State.Size()))
		default:
			p.numAckedButChanged++
			p.counters.ackedButChanged.Add(1)
		}
	}
	return p.skipCorrupt(errors.Join(errs...))
}

// recordFailure records that no hint could be delivered in the batch from head to last. After
// maxBatchFailures consecutive failures of the same batch, the next pass resumes after it.
func (p *replayCursor) recordFailure(head storage.Hint, last *storage.Hint) {
	if !sameHint(p.failedBatchFirstHint, head) {
		p.failedBatchFirstHint, p.numBatchFailures = head, 0
	}
	if p.numBatchFailures++; p.numBatchFailures >= maxBatchFailures {
		p.resumeAfter, p.numBatchFailures = last, 0
	}
}

func sameHint(a, b storage.Hint) bool {
	return a.CreatedAt == b.CreatedAt && a.Key.Bucket == b.Key.Bucket &&
		string(a.Key.Partition) == string(b.Key.Partition) && string(a.Key.Sort) == string(b.Key.Sort)
}
