// Package stream defines the stored form of a DynamoDB stream, without I/O. A write adds a Record to the
// Backlog in its item. A publisher copies backlogs into a Batch, advances the shard's Head past that
// batch, and then removes the records from the items.
package stream

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tableitem"
)

// NumShards is the number of shards of every stream.
const NumShards = 4

// ShardOf returns the shard that holds the records of an item.
func ShardOf(key client.Key) int {
	h := fnv.New32a()
	h.Write(key.Partition)
	h.Write(key.Sort)
	const goldenRatio = 0x9e3779b1 // spreads the low bits, in which similar keys differ
	return int(h.Sum32() * goldenRatio / (1 << 32 / NumShards))
}

// Record describes one change of an item.
type Record struct {
	// ID is random, because a counter would restart when the backlog is removed.
	ID string `json:"id"`
	// Time is in Unix seconds.
	Time int64 `json:"time"`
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
	Shard  int   `json:"shard"`
	// Keys holds the key attributes.
	Keys    json.RawMessage `json:"keys"`
	Records []Record        `json:"records"`
	// Item is nil after a delete. A batch also omits it if the stream has no new images.
	Item json.RawMessage `json:"item,omitempty"`
}

// ParseValue decodes the stored value of an item, which may be nil or have no pending records.
func ParseValue(value []byte) (b Backlog, _ error) {
	pending, item := tableitem.Split(value)
	if pending != nil {
		if err := json.Unmarshal(pending, &b); err != nil {
			return b, fmt.Errorf("invalid stream records: %w", err)
		}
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
	return tableitem.Join(Encode(b), item)
}

// After returns b without the records up to and including the one with the given ID, if there is one.
func (b Backlog) After(id string) Backlog {
	b.Records = b.Records[1+slices.IndexFunc(b.Records, func(r Record) bool { return r.ID == id }):]
	return b
}

// NewImage returns the item after the change of Records[i].
func (b Backlog) NewImage(i int) json.RawMessage {
	if i+1 < len(b.Records) {
		return b.Records[i+1].Old
	}
	return b.Item
}

// RecordBytes returns an upper bound on the encoded size of the records.
func (b Backlog) RecordBytes() (n int) {
	const recordOverhead = 112
	for _, r := range b.Records {
		n += recordOverhead + len(r.Old)
	}
	return n
}

// Encode returns the JSON of a value of this package, on one line. Its raw messages must be valid JSON.
func Encode[T Backlog | Batch | Head](v T) []byte {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(v); err != nil {
		panic(err)
	}
	return bytes.TrimSuffix(out.Bytes(), []byte("\n"))
}
