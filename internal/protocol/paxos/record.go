package paxos

import (
	"encoding/binary"
	"math"

	"github.com/starling-db/starling/internal/encoding/strict"
)

// MaxValueBytes is the maximum size of a Paxos value, which is an encoded ring epoch. The largest
// epoch takes 10 MB. It has two ring layouts (because of a rebalance), 65,536 partitions, 4,096
// members, incompressible records of past ownership changes, and epoch numbers up to 2^34.
const MaxValueBytes = 12 << 20

// Record is an acceptor's durable state for the instance in which it currently votes. The zero
// value means that nothing has been promised or accepted.
type Record struct {
	// Instance is the number of the instance to which the record applies.
	Instance uint64
	// Promised is the highest ballot promised or accepted. Lower ballots are rejected.
	Promised Ballot
	// Accepted is the highest accepted ballot, which is at most Promised, and Value is its value.
	// Both are zero if nothing was accepted.
	Accepted Ballot
	Value    []byte
}

// The encoding of a record:
//
//	record = format | instance | promised | accepted | [length | value]
//	ballot = counter | [id (16)]
//
// The format is one byte, and every number is a minimal unsigned varint. A counter of 0 means no
// ballot and is not followed by an ID. The value is present only if a ballot was accepted. Each
// record therefore has exactly one encoding.
const recordFormat = 1

// AppendRecord appends the encoding of r, which must come from an [Acceptor], to dst.
func AppendRecord(dst []byte, r Record) []byte {
	dst = append(dst, recordFormat)
	dst = binary.AppendUvarint(dst, r.Instance)
	dst = appendBallot(dst, r.Promised)
	dst = appendBallot(dst, r.Accepted)
	if !r.Accepted.IsZero() {
		dst = binary.AppendUvarint(dst, uint64(len(r.Value)))
		dst = append(dst, r.Value...)
	}
	return dst
}

func appendBallot(dst []byte, b Ballot) []byte {
	dst = binary.AppendUvarint(dst, b.Counter)
	if b.Counter > 0 {
		dst = append(dst, b.Node[:]...)
	}
	return dst
}

// DecodeRecord decodes the output of [AppendRecord]. Any other input yields an error that wraps
// [ErrMalformedRecord] and gives the offset. The record's Value aliases b.
func DecodeRecord(b []byte) (Record, error) {
	d := strict.Reader{B: b, Sentinel: ErrMalformedRecord}
	if f := d.Byte("format"); f != recordFormat {
		d.FailAt(0,
			"unsupported record format %d (expected %d); use the Starling version that wrote the record, or a newer one",
			f, recordFormat)
	}
	r := Record{Instance: d.Uvarint("instance", 1, math.MaxUint64)}
	r.Promised = readBallot(&d, "promised ballot", 1)
	offset := d.Off
	if r.Accepted = readBallot(&d, "accepted ballot", 0); r.Accepted.Compare(r.Promised) > 0 {
		d.FailAt(offset, "accepted ballot %v is higher than promised ballot %v", r.Accepted, r.Promised)
	}
	if !r.Accepted.IsZero() {
		r.Value = d.Bytes("value", int(d.Uvarint("value length", 1, MaxValueBytes)))
	}
	if d.ExpectEOF(); d.Err != nil {
		return Record{}, d.Err
	}
	return r, nil
}

// readBallot decodes a ballot whose counter is at least minCounter. A counter of 0 yields the zero
// ballot.
func readBallot(d *strict.Reader, field string, minCounter uint64) (b Ballot) {
	if b.Counter = d.Uvarint(field, minCounter, maxBallotCounter); b.Counter == 0 {
		return b
	}
	offset := d.Off
	copy(b.Node[:], d.Bytes("node id of the "+field, len(b.Node)))
	if b.Node.IsZero() {
		d.FailAt(offset, "%s has no node id", field)
	}
	return b
}
