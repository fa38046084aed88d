package causal

import (
	"errors"
	"testing"
)

func TestReceiptFindsOnlyTalliesThatIncludeIt(t *testing.T) {
	writer := testRequestID(1000)
	neighbor := writer
	neighbor[receiptWriterBytes-1] ^= 1
	stored := Tally{Writer: writer, Sequence: 1<<16 + 2, Total: 7}
	counter := counterState{increments: tallySet{tallies: []Tally{stored}}}
	state := State{Versions: []Version{{Value: encodeCounter(counter)}}}
	for name, test := range map[string]struct {
		tally Tally
		want  bool
	}{
		"the same tally":   {stored, true},
		"an earlier tally": {Tally{Writer: writer, Sequence: 3}, true},
		"a later tally":    {Tally{Writer: writer, Sequence: stored.Sequence + 1}, false},
		"the last tally":   {Tally{Writer: writer, Sequence: MaxReceiptSequence}, false},
		"no sequence":      {Tally{Writer: writer}, false},
		"no tally":         {Tally{}, false},
		"another writer":   {Tally{Writer: neighbor, Sequence: 1}, false},
		"another expiry":   {Tally{Writer: writer.WithMillis(writer.Millis() + 1), Sequence: 1}, false},
	} {
		receipt := NewReceipt(test.tally, 0xffff)
		if got, found := receipt.FindTally(state); found != test.want || found && got != stored {
			t.Errorf("%s: got %+v, %t; want %t", name, got, found, test.want)
		}
		if parsed, ok := ParseReceipt(receipt[:]); !ok || parsed.WithoutIndex() != NewReceipt(test.tally, 0) {
			t.Errorf("%s: %v is parsed as %v, %t", name, receipt, parsed, ok)
		}
		var id RequestID
		if err := id.UnmarshalJSON([]byte(`"` + receipt.String() + `"`)); err != nil || Receipt(id) != receipt {
			t.Errorf("%s: %v is decoded as %v, %v", name, receipt, id, err)
		}
		if _, err := ParseRequestID(receipt[:]); !errors.Is(err, ErrRequestID) {
			t.Errorf("%s: %v is accepted as the ID of a new write", name, receipt)
		}
	}
	for _, b := range [][]byte{nil, writer[:], make([]byte, 16), make([]byte, 17)} {
		if _, ok := ParseReceipt(b); ok {
			t.Errorf("%x is accepted as a receipt", b)
		}
	}
}
