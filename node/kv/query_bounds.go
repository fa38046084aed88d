package kv

import (
	"bytes"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// setQueryBounds validates a query's partition key, bounds and prefix, and restricts read to them.
func setQueryBounds(read *coordinator.PageRequest, b *metadata.Bucket, req *pb.QueryRequest) error {
	item, err := ParseItemKey(b, &pb.ItemKey{PartitionKey: req.GetPartitionKey()})
	if err != nil {
		return err
	}
	if size := max(len(req.GetFrom()), len(req.GetTo()), len(req.GetPrefix())); size > storage.MaxSortKeyBytes {
		return invalidArgument("a sort key bound in the query is too long: %d bytes (maximum %d)",
			size, storage.MaxSortKeyBytes)
	}
	from := req.From
	if bytes.Compare(from, req.GetPrefix()) < 0 {
		from = req.GetPrefix()
	}
	read.Token = ring.TokenOf(item.Bucket, item.Partition)
	read.Start, read.End = storage.QueryBounds(uint64(read.Token), item.Partition, ptrOrNil(from), ptrOrNil(req.To))
	if next := prefixSuccessor(req.GetPrefix()); next != nil {
		end, _ := storage.QueryBounds(uint64(read.Token), item.Partition, &next, nil)
		if bytes.Compare(end, read.End) < 0 {
			read.End = end
		}
	}
	return nil
}

// prefixSuccessor returns the lowest key above all keys with the prefix, or nil if there is none.
func prefixSuccessor(prefix []byte) []byte {
	for i := len(prefix) - 1; i >= 0; i-- {
		if prefix[i] != 0xff {
			return append(bytes.Clone(prefix[:i]), prefix[i]+1)
		}
	}
	return nil
}

// ptrOrNil returns a pointer to b, or nil if b is nil.
func ptrOrNil(b []byte) *[]byte {
	if b == nil {
		return nil
	}
	return &b
}
