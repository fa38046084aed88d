package register

// withoutPurgedValue keeps a deleted value from being resurrected. It returns one owner's answer,
// a. If the other answers show that a's value was deleted and the tombstone purged, the value is
// removed from the result.
//
// A node that lost and later regained ownership of an item may still hold a value that was deleted
// in between. Owners that have purged the tombstone report no ballot, so the deleted value would
// look newest.
//
// Ballot numbers are timestamps, so the test is the same as in causal.Merge. The value is obsolete
// if another owner lacks it, and that owner's tombstone GC threshold meets two conditions. First,
// the threshold is at or above the value's ballot number. Second, the threshold is above
// a.LowWatermark, so the value's holder may have missed the delete.
//
// A quorum always detects the delete, because it includes an owner that has finished streaming the
// item's range. That owner has either the tombstone or a GC threshold that covers the tombstone.
func withoutPurgedValue[V any](a Reply[V], answers map[int]Reply[V]) Reply[V] {
	for _, other := range answers {
		lacks := other.Accepted.Compare(a.Accepted) < 0
		if lacks && a.Accepted.Number <= uint64(other.GCThreshold) && a.LowWatermark < other.GCThreshold {
			a.Register = Register[V]{Promised: a.Promised}
			break
		}
	}
	return a
}
