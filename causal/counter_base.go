package causal

// A counter's base is the value of its latest set, to which the increments are added. It is a last-write-wins
// register, so concurrent sets never add up.
//
// The base is stored as the tally of a reserved writer, whose sequence number is derived from the timestamp of the
// set. The merge of tallies keeps the highest sequence number, and thus the latest set. The writer never expires, so
// no fold includes it, and the winner can still lose to a set that arrives later. Release 0.8 knows nothing of the
// base, but merges and sums it correctly.
//
// A reset at time t writes the following tallies, as (sequence, total):
//
//	          increments      canceled
//	set       (2t+1, value)   (2t, 0)
//	delete    (2t, 0)         (2t, 0)
//
// The canceled tally supersedes that of any earlier reset, whose total could otherwise be subtracted from this
// value. It is below the set's own, so that a reset by release 0.8 can cancel the value by copying (2t+1, value).

// baseWriter is the writer whose tally holds the base. It sorts last, and no request can name it, because a writer
// must expire within CounterWriterLifetime.
var baseWriter = RequestID{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x70, 0, 0x80}

// writerTallies returns the tallies of s without the base.
func (s tallySet) writerTallies() []Tally {
	if n := len(s.tallies); n > 0 && s.tallies[n-1].Writer == baseWriter {
		return s.tallies[:n-1]
	}
	return s.tallies
}

// ReplacesCounterBase reports whether w, after reading the given state, replaces the value of a counter's latest
// set. Such a write is ordered by [CounterWrite.ReceivedAt], so it can override a write that it has not read.
func (w *Write) ReplacesCounterBase(read State) bool {
	if w.Counter == nil || !w.Counter.Reset {
		return false
	}
	c, err := joinCounter(read)
	return err != nil || replacesBase(w.Tombstone, c)
}

// replacesBase reports whether a reset writes the base. A delete that has read a base must write one: canceling the
// tally that it read would spare another attempt of the same set, which can have a later timestamp. Other deletes do
// not, because release 0.8 cannot purge a counter that has a base.
func replacesBase(isDelete bool, read counterState) bool {
	return !isDelete || read.increments.sequenceOf(baseWriter) != 0
}

// withBase returns c with the base that the reset w writes, unless c has a later one.
func (c counterState) withBase(w *CounterWrite, isDelete bool, read counterState) counterState {
	// A reset wins over the base that it has read, whatever the clocks say.
	t := max(uint64(w.ReceivedAt), read.increments.sequenceOf(baseWriter)/2+1)
	canceled := Tally{Writer: baseWriter, Sequence: 2 * t}
	base := canceled
	if !isDelete {
		base = Tally{Writer: baseWriter, Sequence: 2*t + 1, Total: w.Total}
	}
	c.increments = c.increments.with(base)
	c.canceledIncrements = c.canceledIncrements.with(canceled)
	return c
}
