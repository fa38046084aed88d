package causal

import "bytes"

// MaxReceiptSequence is the highest sequence number that a [Receipt] can name.
const MaxReceiptSequence = 1<<24 - 1

// receiptWriterBytes is the length of the prefix of a writer's ID that a Receipt holds. It has the
// expiration time and 34 random bits.
const receiptWriterBytes = 11

// Receipt is the request ID of an increment that a node added under one of its own writers. It names
// the first [Tally] that includes the increment, so a retry can look for that tally instead of adding
// the increment again.
//
// A Receipt is a UUIDv8. [ParseRequestID] rejects it, so no node can mistake it for
// the ID of a new write.
//
// A Receipt has no room for the total, so only the node that issued it can complete an increment that
// reached no replica.
type Receipt [16]byte

// NewReceipt returns a receipt for an increment that t includes. The index distinguishes the
// increments that share t, and has no other meaning. No tally matches the receipt of the zero Tally.
func NewReceipt(t Tally, index uint16) Receipt {
	r := Receipt(t.Writer)
	r[6] = r[6]&0x0f | 0x80
	r[8] = r[8]&0x3f | 0x80
	copy(r[receiptWriterBytes:], []byte{
		byte(t.Sequence >> 16), byte(t.Sequence >> 8), byte(t.Sequence), byte(index >> 8), byte(index),
	})
	return r
}

// ParseReceipt reports whether b holds the 16 bytes of a UUIDv8, and returns them.
func ParseReceipt(b []byte) (_ Receipt, ok bool) {
	if len(b) != len(Receipt{}) || b[6]>>4 != 8 || b[8]>>6 != 0b10 {
		return Receipt{}, false
	}
	return Receipt(b), true
}

// WithoutIndex returns the receipt of the first increment that shares r's tally.
func (r Receipt) WithoutIndex() Receipt {
	clear(r[len(r)-2:])
	return r
}

// String formats the receipt in the canonical UUID form.
func (r Receipt) String() string { return RequestID(r).String() }

func (r Receipt) sequence() uint64 {
	b := r[receiptWriterBytes:]
	return uint64(b[0])<<16 | uint64(b[1])<<8 | uint64(b[2])
}

// FindTally returns the tally of the counter s that includes r's increment: the one that r names, or
// a later one of the same writer. It finds none once the writer's total has been folded.
func (r Receipt) FindTally(s State) (_ Tally, found bool) {
	c, err := joinCounter(s)
	if err != nil || r.sequence() == 0 {
		return Tally{}, false
	}
	for _, t := range c.increments.writerTallies() {
		other := NewReceipt(t, 0)
		if bytes.Equal(other[:receiptWriterBytes], r[:receiptWriterBytes]) && t.Sequence >= r.sequence() {
			return t, true
		}
	}
	return Tally{}, false
}
