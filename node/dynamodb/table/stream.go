package table

import (
	"cmp"
	"hash/fnv"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/tableitem"
)

// UnorderedShards is the number of shards of a stream that is not ordered.
const UnorderedShards = 4

// maxShards bounds the work that a stored schema can cause.
const maxShards = 1000

// Stream holds the settings of a table's latest stream.
type Stream struct {
	tableitem.Stream
	ViewType string
	// Shards is the number of shards of an ordered stream, which keeps the records of a partition key in one
	// shard, in the order of their writes. It is 0 for a stream in the layout of release 0.4.
	Shards int `json:",omitempty"`
	// PriorLoss is the time of the table's last accepted loss before this stream, in Unix milliseconds, or 0.
	PriorLoss int64 `json:",omitempty"`
}

// IsOrdered reports whether the stream keeps the order within a partition key, and not only within an item.
func (s *Stream) IsOrdered() bool { return s.Shards > 0 }

// NumShards returns the number of shards.
func (s *Stream) NumShards() int { return cmp.Or(s.Shards, UnorderedShards) }

// ShardOf returns the shard that holds the records of an item.
func (s *Stream) ShardOf(key client.Key) int {
	h := fnv.New32a()
	h.Write(key.Partition)
	if !s.IsOrdered() {
		h.Write(key.Sort)
	}
	const goldenRatio = 0x9e3779b1 // spreads the low bits, in which similar keys differ
	return int(uint64(h.Sum32()*goldenRatio) * uint64(s.NumShards()) >> 32)
}

// Created returns the time at which the stream was requested.
func (s *Stream) Created() time.Time { return time.UnixMicro(s.ID) }

// Began returns the start of a generation of the stream. The generation is 0 until an accepted loss ends
// the stream, and then the time of that loss in Unix milliseconds.
func (s *Stream) Began(generation int64) time.Time {
	if generation == 0 {
		return s.Created()
	}
	return time.UnixMilli(generation)
}

// Label returns the last part of the Amazon Resource Name of a generation of the stream.
func (s *Stream) Label(generation int64) string {
	return s.Began(generation).UTC().Format("2006-01-02T15:04:05.000")
}

// IsWanted reports whether the table has a stream that no request has disabled. s may be nil.
func (s *Stream) IsWanted() bool {
	return s != nil && s.State != tableitem.Disabling && s.State != tableitem.Disabled
}

// IsChanging reports whether the stream is being enabled or disabled. s may be nil.
func (s *Stream) IsChanging() bool {
	return s != nil && s.State != tableitem.Enabled && s.State != tableitem.Disabled
}

// HasOldImages reports whether records show the item before the change.
func (s *Stream) HasOldImages() bool {
	return s.ViewType == "OLD_IMAGE" || s.ViewType == "NEW_AND_OLD_IMAGES"
}

// HasNewImages reports whether records show the item after the change.
func (s *Stream) HasNewImages() bool {
	return s.ViewType == "NEW_IMAGE" || s.ViewType == "NEW_AND_OLD_IMAGES"
}
