package kv

import (
	"bytes"
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/storage"
)

const (
	// maxConcurrentQuorumReads limits the concurrent quorum reads of one watch, because their
	// results are all in memory at the same time.
	maxConcurrentQuorumReads = 16
	// quorumReadRetryTimeout is how long a watch retries a failed quorum read, with
	// quorumReadRetryDelay between attempts.
	quorumReadRetryTimeout = 5 * time.Second
	quorumReadRetryDelay   = 250 * time.Millisecond
)

// archivedItem is the key and state of an item, decoded from an entry of the archived change log.
type archivedItem struct {
	key   causal.ItemKey
	state causal.State
}

// sendLinearizableChanges sends the changes of a linearizable bucket. The backup log contains Paxos
// proposals, which may never have been chosen. If the next log entry confirms that a proposal was
// chosen (see storage.IsCommitRecord), the proposal is sent unchanged. Otherwise the item's state
// from a quorum read is sent instead.
//
// A proposal that only locks an item for a transaction must be sent too, although it repeats the
// item's current version. If that version was written in the same second, the log keeps only the
// locked state, so skipping it would lose the write.
func (w *watcher) sendLinearizableChanges(items []archivedItem) error {
	var chosen, undecided []archivedItem
	for i, item := range items {
		switch {
		case !hasClientWrite(item.state):
		case i+1 < len(items) && isCommitRecordFor(items[i+1], item):
			chosen = append(chosen, item)
		default:
			undecided = append(undecided, item)
		}
	}
	if err := w.sendCommitted(chosen); err != nil {
		return err
	}
	return w.readAndSend(undecided, w.readChosenState)
}

// stateReader reads from a quorum the state to send in place of a log entry.
type stateReader func(context.Context, archivedItem) (causal.State, error)

// readAndSend sends the result of read for each item.
func (w *watcher) readAndSend(items []archivedItem, read stateReader) error {
	for batch := range slices.Chunk(items, maxConcurrentQuorumReads) {
		if err := w.readAndSendBatch(batch, read); err != nil {
			return err
		}
		clear(batch)
	}
	return nil
}

// readAndSendBatch reads items concurrently and sends them. Large items are read
// afterward, one at a time, because the memory quota covers only one.
func (w *watcher) readAndSendBatch(items []archivedItem, read stateReader) error {
	results := make([]archivedItem, len(items))
	large := make([]bool, len(items))
	reads, ctx := errgroup.WithContext(admission.WithoutLargeReads(w.call))
	for i, item := range items {
		reads.Go(func() error {
			state, err := read(ctx, item)
			results[i] = archivedItem{item.key, state}
			large[i] = admission.IsLargeReadRejection(err)
			if large[i] {
				return nil
			}
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return err
	}
	if err := w.sendChanges(results); err != nil { // skips the large items, whose states are empty
		return err
	}
	for i, item := range items {
		if !large[i] {
			continue
		}
		state, err := read(w.call, item)
		if err != nil {
			return err
		}
		if err := w.sendChanges([]archivedItem{{item.key, state}}); err != nil {
			return err
		}
	}
	return nil
}

// hasClientWrite reports whether s, the state of a linearizable item, holds a version that a client
// wrote. A placeholder tombstone, which only carries a lock or rejected request IDs, does not
// count.
func hasClientWrite(s causal.State) bool {
	return len(s.Versions) > 0 && !s.Versions[0].IsPlaceholder()
}

// isRejectedCreation reports whether proposal tried to create the item and was rejected. In that
// case the current state is a placeholder that lists the proposal's request ID as rejected.
func isRejectedCreation(proposal, current causal.State) bool {
	return len(current.Versions) > 0 && current.Versions[0].IsPlaceholder() &&
		slices.Contains(current.Versions[0].Paxos.RejectedIDs, proposal.Versions[0].RequestID)
}

// isCommitRecordFor compares two entries of the backup log. It reports whether the first is a
// commit record that confirms that Paxos chose the second.
func isCommitRecordFor(record, proposal archivedItem) bool {
	return storage.IsCommitRecord(record.state, proposal.state) &&
		bytes.Equal(record.key.Partition, proposal.key.Partition) && bytes.Equal(record.key.Sort, proposal.key.Sort)
}

// readChosenState reads the committed state of an item from a quorum. It is used when the backup
// log holds a Paxos proposal for the item but does not show whether that proposal was chosen.
func (w *watcher) readChosenState(ctx context.Context, proposal archivedItem) (causal.State, error) {
	for deadline := time.Now().Add(quorumReadRetryTimeout); ; {
		b, err := w.refreshBucket(ctx) // the replication group can change during a watch
		if err != nil {
			return causal.State{}, err
		}
		read, cancel := context.WithTimeout(ctx, w.s.cfg.RequestTimeout)
		req := coordinator.GetRequest{Item: proposal.key, Group: b.ReplicationGroup, Policy: b.Policy}
		result, err := w.s.coordinator.GetResolvingProposal(read, req, proposal.state.Ballot())
		cancel()
		switch {
		case err == nil && isRejectedCreation(proposal.state, result.State):
			return causal.State{}, nil
		case err == nil && !hasClientWrite(result.State): // report a delete, whose tombstone may have been purged
			deleted := causal.Version{Dot: proposal.state.Versions[0].Dot, Tombstone: true}
			return causal.State{Versions: []causal.Version{deleted}}, nil
		case err == nil:
			return result.State, nil
		case admission.IsLargeReadRejection(err):
			return causal.State{}, err
		case time.Now().After(deadline) || !workers.Sleep(ctx, quorumReadRetryDelay):
			return causal.State{}, err
		}
	}
}

// decodeItems decodes a bucket's backup log entries into item keys and states.
func decodeItems(bucket uint64, entries []*peerpb.RangeItem) (items []archivedItem, err error) {
	items = make([]archivedItem, len(entries))
	for i, entry := range entries {
		if items[i].key, err = storage.ParseItemKey(bucket, entry.GetKey()); err != nil {
			return nil, err
		}
		if items[i].state, err = causal.DecodeState(entry.GetState()); err != nil {
			return nil, err
		}
	}
	return items, nil
}
