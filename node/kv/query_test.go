package kv

import (
	"bytes"
	"testing"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// A forged page token cannot extend a read beyond the bounds of its query.
func TestForgedPageToken(t *testing.T) {
	from, to := []byte("b"), []byte("d")
	key := func(token uint64, partition, sort string) []byte {
		k := []byte(sort)
		start, _ := storage.QueryBounds(token, []byte(partition), &k, nil)
		return start
	}
	query := &pb.QueryRequest{PartitionKey: []byte("mine"), From: from, To: to}
	for _, c := range []struct {
		name     string
		position []byte
		allowed  bool
	}{
		{"first item", key(7, "mine", "b"), true},
		{"last item", key(7, "mine", "d"), true},
		{"before the query", key(7, "mine", "a"), false},
		{"behind the query", key(7, "mine", "e"), false},
		{"partition key before", key(7, "mind", "c"), false},
		{"partition key behind", key(7, "minf", "c"), false},
		{"token before", key(6, "mine", "c"), false},
		{"token behind", key(8, "mine", "c"), false},
		{"start of the bucket", []byte{0}, false},
	} {
		for _, reverse := range []bool{false, true} {
			read := coordinator.PageRequest{Reverse: reverse}
			read.Start, read.End = storage.QueryBounds(7, query.GetPartitionKey(), &from, &to)
			start, end := read.Start, read.End
			query.Reverse = reverse
			mark := queryFingerprint(3, query)
			err := resumeFromToken(&read, mark, encodePageToken(mark, c.position))
			if (err == nil) != c.allowed || err != nil && rpcerr.From(err).Reason != pb.Reason_REASON_INVALID_PAGE_TOKEN {
				t.Errorf("%s, reverse %v: %v", c.name, reverse, err)
			}
			if bytes.Compare(read.Start, start) < 0 || bytes.Compare(read.End, end) > 0 {
				t.Errorf("%s, reverse %v: reads from %q to %q", c.name, reverse, read.Start, read.End)
			}
		}
	}
}
