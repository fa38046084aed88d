package causal

import (
	"encoding/binary"
	"fmt"
	"math/big"
)

// The value of a counter's version has this encoding. Numbers are minimal varints.
//
//	counter = format(1) added(set) canceled(set)
//	set     = count tally* last [first length sum]
//	tally   = writer(16) sequence total(zigzag)
//
// The fields "last", "first" and "sum" describe the expired writers (see fold): their latest and
// earliest expiration times, and their combined total as decimal text. If "last" is 0, there is no
// such total, and the bracketed fields are omitted.
const (
	counterFormat = 1 // first byte of an encoded counter
	// minTallySize is the smallest encoded size of a writer's running total (Tally): a writer ID
	// plus two one-byte varints.
	minTallySize = requestIDSize + 2
	// maxFoldSumBytes limits the decimal text of the combined total of expired writers (fold.sum).
	// Even the sum of 2^128 int64 totals has only 58 digits.
	maxFoldSumBytes = 64
)

func encodeCounter(c counterState) []byte {
	b := make([]byte, 0, 64+(minTallySize+2)*(len(c.increments.tallies)+len(c.canceledIncrements.tallies)))
	return appendTallySet(appendTallySet(append(b, counterFormat), c.increments), c.canceledIncrements)
}

// appendTallySet appends the encoding of a set of counter increments to b.
func appendTallySet(b []byte, s tallySet) []byte {
	b = binary.AppendUvarint(b, uint64(len(s.tallies)))
	for _, t := range s.tallies {
		b = binary.AppendVarint(binary.AppendUvarint(append(b, t.Writer[:]...), t.Sequence), t.Total)
	}
	if b = binary.AppendUvarint(b, uint64(s.folded.lastMillis)); s.folded.lastMillis == 0 {
		return b
	}
	sum := s.folded.sum.String()
	b = binary.AppendUvarint(b, uint64(s.folded.firstMillis))
	return append(binary.AppendUvarint(b, uint64(len(sum))), sum...)
}

// CounterWriters returns the number of writers that have a separate running total ([Tally]) in v,
// which must be a version of a counter. Only the start of the value is decoded.
func (v *Version) CounterWriters() int {
	d := decoder{b: v.Value}
	d.byte()
	return d.listLen(minTallySize)
}

func decodeCounter(b []byte) (counterState, error) {
	d := decoder{errLabel: "counter", b: b}
	if format := d.byte(); format != counterFormat {
		d.fail(fmt.Sprintf("unsupported format %d (expected %d)", format, counterFormat))
	}
	c := counterState{increments: d.tallySet(), canceledIncrements: d.tallySet()}
	if d.pos != len(b) {
		d.fail("unexpected trailing bytes")
	}
	return c, d.err
}

// tallySet decodes a set of counter increments: one running total per writer, followed by the
// combined total of expired writers.
func (d *decoder) tallySet() tallySet {
	tallies := make([]Tally, d.listLen(minTallySize))
	for i := range tallies {
		t := &tallies[i]
		t.Writer, t.Sequence = d.requestID(), d.uvarint()
		zigzag := d.uvarint()
		t.Total = int64(zigzag>>1) ^ -int64(zigzag&1)
		if t.Sequence == 0 || i > 0 && t.Writer.Compare(tallies[i-1].Writer) <= 0 {
			d.fail("tallies must be sorted and have sequence numbers")
		}
	}
	f := d.foldedTallies()
	if len(tallies) > 0 && tallies[0].Writer.Millis() <= f.lastMillis {
		d.fail("a folded writer has a tally")
	}
	return tallySet{f, tallies}
}

// foldedTallies decodes the sum that replaces the separate totals of writers that can no longer increment
// a counter.
func (d *decoder) foldedTallies() foldedTallies {
	last := d.uvarint()
	if last == 0 {
		return foldedTallies{}
	}
	first, text := d.uvarint(), d.take(d.listLen(1))
	if first > 0 && first <= last && last <= maxHLCMillis && len(text) <= maxFoldSumBytes {
		if sum, ok := new(big.Int).SetString(string(text), 10); ok && sum.String() == string(text) {
			return foldedTallies{int64(first), int64(last), sum}
		}
	}
	d.fail("invalid fold")
	return foldedTallies{}
}
