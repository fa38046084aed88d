package metadata

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestAlterQuorumMode(t *testing.T) {
	catalog := clusterWithBucket(t, 3).node(0).Catalog()
	alter := &pb.AlterBucketRequest{Name: "b", Strict: new(true)}
	if b, err := catalog.Alter(t.Context(), alter); err != nil || !b.Strict {
		t.Fatalf("got %+v, %v", b, err)
	}
	alter.Schema = []byte("s")
	if _, err := catalog.Alter(t.Context(), alter); !errors.Is(err, ErrInvalidBucketSettings) {
		t.Errorf("together with a schema: %v", err)
	}
}

// Of two concurrent creations that differ in the quorum mode, only one may be told that it has succeeded.
func TestReservationHasAQuorumMode(t *testing.T) {
	entry := func(strict bool) *peerpb.BucketEntry {
		return &peerpb.BucketEntry{Generation: 1, Bucket: &pb.Bucket{Name: "b", N: 3, Strict: strict}}
	}
	for _, requested := range []bool{false, true} {
		if got := matchesReservation(entry(false), entry(requested)); got == requested {
			t.Errorf("the reservation of a sloppy bucket matches a request with strict = %t: %t", requested, got)
		}
	}
}
