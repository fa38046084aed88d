package register

// withoutPurgedValue returns answer a with its value removed if the other owners' answers show that
// the value was deleted and its tombstone purged.
//
// An owner that has purged a tombstone reports no ballot, so ballots alone would rank the deleted
// value above it. A former owner may still hold that value when it becomes an owner again. The
// value is obsolete under the same conditions as in causal.Merge: another owner lacks it although
// that owner's GC threshold covers it, and the holder's low watermark is below the threshold, so
// the holder may have missed the delete.
//
// Every quorum includes an owner that has finished streaming the range. That owner has either the
// tombstone or a GC threshold that covers it.
func withoutPurgedValue[V any](a Answer[V], answers map[int]Answer[V]) Answer[V] {
	for _, other := range answers {
		lacks := other.Accepted.Compare(a.Accepted) < 0
		if lacks && a.Accepted.Number <= uint64(other.GCThreshold) && a.LowWatermark < other.GCThreshold {
			a.Register = Register[V]{Promised: a.Promised}
			break
		}
	}
	return a
}
