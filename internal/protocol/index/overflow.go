package index

import (
	"bytes"
	"slices"
)

// A value can have more terms than an index should store: three fields that select 1,000 elements each
// have a billion combinations. Such a value gets the overflow term instead. Every query examines the items
// with that term, and computes their entries with FirstEntry.

// overflowPrefix begins no other term, because a zero byte is always part of an escapedZero or a
// terminator. It sorts before both.
const overflowPrefix = "\x00\x00"

// overflowTerm has a terminator for each field, so SplitEntry accepts its entries. After a downgrade,
// release 0.8 therefore takes them for stale entries.
func (d *Definition) overflowTerm() []byte {
	return append([]byte(overflowPrefix), bytes.Repeat([]byte(terminator), len(d.fields))...)
}

// OverflowRange returns the range of the entries with the overflow term. Only an index with a wildcard has any.
func OverflowRange() Range { return Range{Start: []byte(overflowPrefix), End: []byte(terminator)} }

// WithoutOverflow returns the part of r that is outside OverflowRange.
func (r Range) WithoutOverflow() Range { return r.intersect([]byte(terminator), nil) }

// FirstEntry returns the first entry in r that an item with the given value and key has, or nil if there is
// none. It considers all terms of the value, whether or not Terms returns them.
func (d *Definition) FirstEntry(value, key []byte, r Range) (entry []byte) {
	if d.hasWildcard {
		entry = d.seekCombination(value, key, r)
	} else if term, ok := d.AppendTerm(nil, value); ok {
		entry = append(term, key...)
	}
	if entry == nil || !r.Contains(entry) {
		return nil
	}
	return entry
}

// seekCombination returns the first entry of a value that does not precede r, or nil.
//
// It need not enumerate the combinations, because entries sort by their first field, then by the second, and
// so on. For each field in turn, it chooses the first element that can still reach r. An element can if it
// does so together with the last elements of all later fields.
func (d *Definition) seekCombination(value, key []byte, r Range) (entry []byte) {
	s := scanner{paths: d.heads}
	if !s.scan(value) {
		return nil
	}
	chosen := make([][]byte, len(d.fields))
	join := func() []byte {
		entry = entry[:0]
		for _, element := range chosen {
			entry = appendCutField(entry, element, MaxTermBytes-len(entry))
		}
		entry = append(entry, key...)
		return entry
	}
	for i := 1; i < len(chosen); i++ {
		chosen[i] = d.firstElement(i, s.fieldTexts[i], Range{Reverse: !r.Reverse}, func([]byte) bool { return true })
		if chosen[i] == nil {
			return nil
		}
	}
	for i := range chosen {
		first := d.firstElement(i, s.fieldTexts[i], r, func(element []byte) bool {
			chosen[i] = element
			return !r.startsAfter(join())
		})
		if first == nil {
			return nil
		}
		chosen[i] = first
	}
	return slices.Clip(join())
}

// firstElement returns the encoding of a field's first element in the direction of order, among those that
// are eligible. It returns nil if none is.
func (d *Definition) firstElement(field int, head []byte, order Range, isEligible func([]byte) bool) (first []byte) {
	d.forEachElement(field, head, func(element []byte) bool {
		if (first == nil || order.Compare(element, first) < 0) && isEligible(element) {
			first = append(first[:0], element...)
		}
		return true
	})
	return first
}
