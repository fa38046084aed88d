package storage

import (
	"bytes"
	"hash/maphash"
	"slices"

	"github.com/starling-db/starling/causal"
)

// A backup log segment contains the Paxos proposals of linearizable buckets whether or not they are
// chosen, because a coordinator does not always learn the outcome. If the coordinator learns that a
// proposal was chosen while the segment is still open, the segment emits a commit record right
// after the proposal. A commit record has the same key and a state without versions. The state's
// Floor field, normally the low watermark, holds the timestamp of the chosen version. Readers that
// predate commit records skip them, as they skip every state without versions.

// IsCommitRecord reports whether record is a marker that confirms that Paxos chose proposal. The
// two states must be consecutive entries with the same key in a backup log segment, with proposal
// first.
func IsCommitRecord(record, proposal causal.State) bool {
	return len(record.Versions) == 0 && len(proposal.Versions) == 1 && record.Floor == proposal.Versions[0].Dot.HLC
}

// ResolveProposal records the outcome of one of this process's proposals in the open backup log
// segment: either a majority accepted it (chosen), or every owner is known to have discarded it.
func (sl *BackupChangeLog) ResolveProposal(k Key, b causal.Ballot, chosen bool) {
	sl.mu.RLock()
	defer sl.mu.RUnlock()
	if sl.openSegment == nil {
		return
	}
	key := AppendKey(nil, k)
	sh := sl.openSegment.shardFor(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	switch {
	case !chosen:
		before := len(sh.entries)
		sh.entries = slices.DeleteFunc(sh.entries, func(n segmentEntry) bool {
			return n.extraState != nil && stateBallot(*n.extraState) == b && bytes.Equal(n.key, key)
		})
		sl.numEntries.Add(int64(len(sh.entries) - before))
	// A segment that exceeds its entry limit sets needsScan and stops tracking individual changes.
	// Stop recording chosen ballots at the same point, to bound sh.chosenBallots.
	case !sl.openSegment.needsScan.Load():
		if sh.chosenBallots == nil {
			sh.chosenBallots = make(map[string]causal.Ballot)
		}
		sh.chosenBallots[string(key)] = b
	}
}

// rotateForProposal ensures that the open segment ends after a proposal's timestamps and ballot. A rejection
// changes only the ballot, and a restore needs only the segments that end after its full backup's low watermark.
func (sl *BackupChangeLog) rotateForProposal(s causal.State) {
	newest := s.MaxHLC()
	if ballot := causal.HLC(stateBallot(s).Number); sl.needsRotation(ballot) {
		newest = max(newest, min(ballot, sl.engine.clock.Load().PeekVerified())) // the clock may have rejected the ballot
	}
	if sl.needsRotation(newest) {
		sl.rotate(newest)
	}
}

func (l *Segment) shardFor(key []byte) *segmentShard {
	return &l.shards[maphash.Bytes(l.segmentLog.seed, key)%segmentShards]
}

// emitWithCommitRecord passes one item's states to emit, as emitItem does. After the item's last
// chosen Paxos proposal, it also emits a commit record, which marks that proposal as chosen (see
// IsCommitRecord). It emits the chosen proposal even if a newer proposal with an unknown outcome
// has overwritten it. A restore needs the chosen one if the newer one turns out to be rejected.
func (l *Segment) emitWithCommitRecord(entries []*segmentEntry, emit func(uint64, []byte, []byte) error) error {
	chosen, ok := l.shardFor(entries[0].key).chosenBallots[string(entries[0].key)]
	if !ok {
		return l.emitItem(entries, emit)
	}
	commit := func(bucket uint64, key, state []byte) error {
		if err := emit(bucket, key, state); err != nil {
			return err
		}
		if s, err := causal.DecodeState(state); err == nil && stateBallot(s) == chosen {
			return emit(bucket, key, causal.AppendState(nil, causal.State{Floor: s.Versions[0].Dot.HLC}))
		}
		return nil
	}
	for i, n := range slices.Backward(entries) {
		if n.record == nil {
			continue
		}
		r, err := decodeRecord(n.key, n.record)
		if err != nil || stateBallot(r.state).Compare(chosen) > 0 {
			continue
		}
		if stateBallot(r.state) == chosen && i < len(entries)-1 {
			if err := l.segmentLog.emitRecord(n.key, n.record, commit); err != nil {
				return err
			}
		}
		break
	}
	return l.emitItem(entries, commit)
}
