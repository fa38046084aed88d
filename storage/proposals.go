package storage

import (
	"bytes"
	"hash/maphash"
	"slices"

	"github.com/starling-db/starling/causal"
)

// A slice contains the Paxos proposals of linearizable buckets whether or not they are chosen,
// because a coordinator does not always learn the outcome. If it does learn within the slice that
// a proposal was chosen, the slice follows that state with a commit record: an entry with the same
// key whose state has no versions, and the HLC of the chosen version as its low watermark. Readers
// that do not know commit records skip them, as they skip every state without versions.

// IsCommitRecord reports whether record, which directly follows proposal under the same key in a
// slice, confirms that proposal was chosen.
func IsCommitRecord(record, proposal causal.State) bool {
	return len(record.Versions) == 0 && len(proposal.Versions) == 1 && record.Floor == proposal.Versions[0].Dot.HLC
}

// ResolveProposal records in the open slice the outcome of a proposal of this process: either a
// majority accepted it (chosen), or every owner is known to have discarded it.
func (s *Store) ResolveProposal(k Key, b causal.Ballot, chosen bool) {
	c := &s.cuts
	c.mu.RLock()
	defer c.mu.RUnlock()
	if c.open == nil {
		return
	}
	key := AppendKey(nil, k)
	sh := c.open.shardOf(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	switch {
	case !chosen:
		before := len(sh.notes)
		sh.notes = slices.DeleteFunc(sh.notes, func(n note) bool {
			return n.gone != nil && ballotOf(*n.gone) == b && bytes.Equal(n.key, key)
		})
		c.notes.Add(int64(len(sh.notes) - before))
	case !c.open.vague.Load(): // so the limit on notes also bounds the map
		if sh.chosen == nil {
			sh.chosen = make(map[string]causal.Ballot)
		}
		sh.chosen[string(key)] = b
	}
}

func (l *Slice) shardOf(key []byte) *noteShard {
	return &l.shards[maphash.Bytes(l.store.cuts.seed, key)%noteShards]
}

// showChosen is show with a commit record after the item's last chosen proposal. It includes that
// proposal even if an undecided one has overwritten it: a restore needs it if the undecided one
// is rejected later.
func (l *Slice) showChosen(notes []*note, show func(uint64, []byte, []byte) error) error {
	chosen, ok := l.shardOf(notes[0].key).chosen[string(notes[0].key)]
	if !ok {
		return l.show(notes, show)
	}
	commit := func(bucket uint64, key, state []byte) error {
		if err := show(bucket, key, state); err != nil {
			return err
		}
		if s, err := causal.DecodeState(state); err == nil && ballotOf(s) == chosen {
			return show(bucket, key, causal.AppendState(nil, causal.State{Floor: s.Versions[0].Dot.HLC}))
		}
		return nil
	}
	for i, n := range slices.Backward(notes) {
		if n.record == nil {
			continue
		}
		r, err := decodeRecord(n.key, n.record)
		if err != nil || ballotOf(r.state).Compare(chosen) > 0 {
			continue
		}
		if ballotOf(r.state) == chosen && i < len(notes)-1 {
			if err := l.store.showRecord(n.key, n.record, commit); err != nil {
				return err
			}
		}
		break
	}
	return l.show(notes, commit)
}
