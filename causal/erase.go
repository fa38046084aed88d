package causal

import "slices"

// IsErasedBy reports whether an erasure with the given cutoff covers v.
//
// A transaction's write gets its dot when the item is unlocked, which can be long after the transaction was
// acknowledged. The start of the transaction's attempt, which is in the request ID, therefore counts instead.
func (v *Version) IsErasedBy(cutoff HLC) bool {
	return v.Dot.HLC <= cutoff || v.transactionMeta().Written && v.RequestID.Millis() <= cutoff.Millis()
}

// Erase returns s without the values that an erasure with the given cutoff covers.
//
// A linearizable item keeps its version as a tombstone, because the version also holds facts about later
// writes: their rejections, and the lock of a later transaction.
func (s State) Erase(cutoff HLC) State {
	if len(s.Versions) == 0 || s.Versions[0].Paxos == nil {
		s.Versions = slices.DeleteFunc(slices.Clone(s.Versions), func(v Version) bool { return v.IsErasedBy(cutoff) })
		return s
	}
	if v := s.Versions[0]; v.IsErasedBy(cutoff) {
		s.Versions = []Version{{Dot: v.Dot, Past: v.Past, RequestID: v.RequestID, Tombstone: true, Paxos: v.Paxos}}
	}
	if l := s.Lock(); l != nil && l.Attempt.Millis() <= cutoff.Millis() {
		return s.WithoutLock()
	}
	return s
}

// HasCanceledTotals reports whether s is a counter that still stores the totals that a delete or set canceled, given a
// time at which that reset had been requested. The reset's own tally is canceled too, and dates it.
func (s State) HasCanceledTotals(resetBy HLC) bool {
	c, err := joinCounter(s)
	if err != nil {
		return false
	}
	canceled := c.canceledIncrements
	ended, _ := splitTallies(canceled.writerTallies(), resetBy.Millis())
	return len(ended) > 0 || canceled.folded.lastMillis != 0 && canceled.folded.firstMillis <= resetBy.Millis()
}

// WithoutEarlierCounters returns the counter s without its oldest versions, as long as they record a delete and do not
// affect the value. A counter that is incremented after a purge does not replace the purged version, so a replay of the
// backup log finds both. Only a state that no old writer will increment again may lose that version.
func (s State) WithoutEarlierCounters() State {
	for len(s.Versions) > 1 && s.Versions[0].ExpiresAt == deletedCounterExpiry {
		with, err := CounterValue(s)
		if err != nil {
			break
		}
		if without, err := CounterValue(State{Versions: s.Versions[1:]}); err != nil || with.Cmp(without) != 0 {
			break
		}
		s.Versions = s.Versions[1:]
	}
	return s
}
