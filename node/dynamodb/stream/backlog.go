// Package stream defines the stored form of a DynamoDB stream, without I/O. A write adds a Record to the
// Backlog in its item. A publisher copies backlogs into a Batch, advances the shard's Head past that
// batch, and then removes the records from the items.
package stream

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/encoding/stablejson"
	"github.com/starling-db/starling/internal/protocol/tableitem"
)

// Record describes one change of an item.
type Record struct {
	// ID is random, because a counter would restart when the backlog is removed.
	ID string `json:"id"`
	// Time is in Unix seconds.
	Time int64 `json:"time"`
	// Clock orders the records of a partition key. It is 0 unless the stream is ordered.
	Clock causal.HLC `json:"clock,omitempty"`
	// Event is INSERT, MODIFY or REMOVE.
	Event   string `json:"event"`
	Expired bool   `json:"ttl,omitempty"`
	// Old is the item before the change, which is also the new image of the previous record. It is omitted
	// if the stream shows neither.
	Old json.RawMessage `json:"old,omitempty"`
}

// Backlog holds consecutive records of one item, oldest first, and the item that results from them.
type Backlog struct {
	// Stream must be the first field; see tableitem.Stream.
	Stream int64 `json:"stream"`
	Shard  int   `json:"-"`
	// Term is the item's term in the table's stream index. Value derives it; see IndexTerm.
	Term json.Number `json:"shard"`
	// Keys holds the key attributes.
	Keys    json.RawMessage `json:"keys"`
	Records []Record        `json:"records"`
	// Item is nil after a delete. A batch also omits it if the stream has no new images.
	Item json.RawMessage `json:"item,omitempty"`
}

// IndexTerm returns a number whose integer part is a shard, and whose fraction is the Clock of an item's
// first record. The stream index thus lists the items of a shard from the oldest record to the newest.
func IndexTerm(shard int, clock causal.HLC) string {
	if clock == 0 {
		return strconv.Itoa(shard)
	}
	return fmt.Sprintf("%d.%020d", shard, uint64(clock))
}

// ParseValue decodes the stored value of an item, which may be nil or have no pending records.
func ParseValue(value []byte) (b Backlog, _ error) {
	pending, item := tableitem.Split(value)
	if pending != nil {
		if err := json.Unmarshal(pending, &b); err != nil {
			return b, fmt.Errorf("invalid stream records: %w", err)
		}
		shard, _, _ := strings.Cut(string(b.Term), ".")
		b.Shard, _ = strconv.Atoi(shard) // any other term is not the adapter's
	}
	b.Item = item
	return b, nil
}

// Value is the inverse of ParseValue.
func (b Backlog) Value() []byte {
	item := b.Item
	if len(b.Records) == 0 {
		return item
	}
	b.Item = nil
	b.Term = json.Number(IndexTerm(b.Shard, b.Records[0].Clock))
	return tableitem.Join(Encode(b), item)
}

// After returns b without the records up to and including the one with the given ID, if there is one.
func (b Backlog) After(id string) Backlog {
	b.Records = b.Records[1+slices.IndexFunc(b.Records, func(r Record) bool { return r.ID == id }):]
	return b
}

// Slice returns the backlog of Records[from:to], which must not be empty.
func (b Backlog) Slice(from, to int) Backlog {
	b.Item = b.NewImage(to - 1)
	b.Records = b.Records[from:to]
	return b
}

// LastRecord returns the newest record, which must exist.
func (b Backlog) LastRecord() Record { return b.Records[len(b.Records)-1] }

// NewImage returns the item after the change of Records[i].
func (b Backlog) NewImage(i int) json.RawMessage {
	if i+1 < len(b.Records) {
		return b.Records[i+1].Old
	}
	return b.Item
}

// RecordBytes returns an upper bound on the encoded size of the records.
func (b Backlog) RecordBytes() (n int) {
	const recordOverhead = 141
	for _, r := range b.Records {
		n += recordOverhead + len(r.Old)
	}
	return n
}

// Encode returns the JSON of a value of this package, on one line. Its raw messages must be valid JSON.
func Encode[T Backlog | Batch | Head](v T) []byte {
	var out bytes.Buffer
	// Every node must store the same text for Backlog.Keys, because Head.Marks is indexed by it.
	if err := stablejson.Encode(&out, v); err != nil {
		panic(err)
	}
	return bytes.TrimSuffix(out.Bytes(), []byte("\n"))
}
