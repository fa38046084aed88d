package storage

import (
	"bytes"
	"slices"

	"github.com/starling-db/starling/internal/protocol/deadspan"
)

// keyRange is the range [lower, upper) of database keys.
type keyRange struct{ lower, upper []byte }

func singleKeyRange(key []byte) keyRange {
	lower, upper := deadspan.Direction{}.Around(key)
	return keyRange{lower, upper}
}

func (r keyRange) empty() bool { return bytes.Compare(r.lower, r.upper) >= 0 }

func (r keyRange) contains(o keyRange) bool {
	return bytes.Compare(r.lower, o.lower) <= 0 && bytes.Compare(o.upper, r.upper) <= 0
}

// hull returns the smallest range that contains r and o.
func (r keyRange) hull(o keyRange) keyRange {
	if bytes.Compare(o.lower, r.lower) < 0 {
		r.lower = o.lower
	}
	if bytes.Compare(o.upper, r.upper) > 0 {
		r.upper = o.upper
	}
	return r
}

func (r keyRange) intersect(o keyRange) keyRange {
	if bytes.Compare(o.lower, r.lower) > 0 {
		r.lower = o.lower
	}
	if bytes.Compare(o.upper, r.upper) < 0 {
		r.upper = o.upper
	}
	return r
}

// prefixEnd returns the smallest key greater than all keys with the given prefix. The prefix must
// not consist only of 0xFF bytes; no key in the store starts with 0xFF.
func prefixEnd(prefix []byte) []byte {
	end := slices.Clone(prefix)
	for end[len(end)-1] == 0xFF {
		end = end[:len(end)-1]
	}
	end[len(end)-1]++
	return end
}
