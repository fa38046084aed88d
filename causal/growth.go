package causal

// ValueBytes returns the total size of the values in s, including a transaction's pending write.
func (s State) ValueBytes() (total int) {
	for i := range s.Versions {
		if v := &s.Versions[i]; !v.isDelete() {
			total += len(v.Value)
		}
	}
	if lock := s.Lock(); lock != nil && lock.Pending != nil {
		total += len(lock.Pending.Value)
	}
	return total
}

// Grows reports whether s holds more data than before: more bytes of values, or as many bytes in
// more values.
func (s State) Grows(before State) bool {
	if now, was := s.ValueBytes(), before.ValueBytes(); now != was {
		return now > was
	}
	return s.numValues() > before.numValues()
}

// Shrinks reports whether s holds less data than before, or the same amount for a shorter time.
func (s State) Shrinks(before State) bool {
	return before.Grows(s) || !s.Grows(before) && s.lastExpiration() < before.lastExpiration()
}

// HasOnlyDeletes reports whether s holds no value.
func (s State) HasOnlyDeletes() bool { return s.numValues() == 0 }

func (s State) numValues() (n int) {
	for i := range s.Versions {
		if !s.Versions[i].isDelete() {
			n++
		}
	}
	return n
}

// lastExpiration returns when the last value of s expires, or MaxHLC if one never does.
func (s State) lastExpiration() (last HLC) {
	for i := range s.Versions {
		switch v := &s.Versions[i]; {
		case v.isDelete():
		case v.ExpiresAt == 0:
			return MaxHLC
		default:
			last = max(last, v.ExpiresAt)
		}
	}
	return last
}

// isDelete reports whether v only hides other versions. A deleted counter does so too, although it keeps
// its tallies.
func (v *Version) isDelete() bool {
	return v.Tombstone || v.ValueDiscarded || v.ExpiresAt == deletedCounterExpiry
}
