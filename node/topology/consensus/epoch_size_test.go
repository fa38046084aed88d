package consensus

import (
	"encoding/binary"
	"fmt"
	"testing"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/paxos"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// largestEpoch returns the largest possible encoding of an epoch during a rebalance. It has the
// maximum numbers of partitions, members and owners, and a bucket with its own replication group.
// Its per-partition tables alternate between number and number-1 to defeat run-length encoding.
func largestEpoch(t *testing.T, number uint64) []byte {
	t.Helper()
	in := ring.PlanInput{Partitions: 4096, Replicas: ring.MaxReplicas}
	for i := range ring.MaxMembers {
		id := ring.NodeID{0: 1, 14: byte(i >> 8), 15: byte(i)}
		in.Members = append(in.Members, ring.Member{ID: id, Zone: fmt.Sprintf("zone-%05d", i), Weight: 1 << 20})
	}
	planned, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	base, err := ring.Split(planned, ring.MaxPartitions/2, 1)
	if err != nil {
		t.Fatal(err)
	}
	next, err := ring.Split(base, ring.MaxPartitions, 2)
	if err != nil {
		t.Fatal(err)
	}
	b := binary.AppendUvarint([]byte{2, 1}, number)
	for _, l := range []*ring.Layout{base, next} {
		whole := ring.AppendEpoch(nil, ring.Genesis(l))
		cells := binary.AppendUvarint(nil, uint64(l.Partitions()*ring.MaxReplicas))
		b = append(b, whole[3:len(whole)-2*(len(cells)+1)]...) // strip the format, kind, number and two tables
	}
	tables := func(cells int) {
		for range 3 {
			for i := range cells {
				b = binary.AppendUvarint(b, 1)
				b = binary.AppendUvarint(b, number-uint64(i&1))
			}
		}
	}
	tables(ring.MaxPartitions * ring.MaxReplicas)
	b = append(b, 1, 0, 0, 0, 0, 0, 0, 0, 1, 3) // one bucket created with N=3; this partition count allows no more
	b = append(binary.AppendUvarint(b, number), 3, 5)
	tables(ring.MaxPartitions)
	return b
}

// TestLargestEpochFitsSizeLimits checks that the largest epoch fits in a Paxos value, that the
// value fits in the cluster metadata, and that the metadata fits on disk and in a message.
func TestLargestEpochFitsSizeLimits(t *testing.T) {
	b := largestEpoch(t, 1<<34)
	if e, err := ring.DecodeEpoch(b); err != nil || e.Number != 1<<34 {
		t.Fatalf("failed to decode the epoch: %v", err)
	}
	t.Logf("%d bytes", len(b))
	if len(b) > paxos.MaxValueBytes {
		t.Errorf("%d bytes, but values have at most %d", len(b), paxos.MaxValueBytes)
	}
	const rest = 4 << 20 // the remaining cluster metadata: 4,096 nodes and 4,096 buckets
	if paxos.MaxValueBytes+rest > metadata.MaxDocumentBytes {
		t.Error("the largest Paxos value does not fit in the cluster metadata")
	}
	if metadata.MaxDocumentBytes > storage.MaxMetaSize {
		t.Error("the largest cluster metadata does not fit on disk")
	}
	if 2*metadata.MaxDocumentBytes > transport.MaxMessageBytes {
		t.Error("the largest cluster metadata does not fit twice in a message")
	}
}
