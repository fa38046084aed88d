package metadata

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestRestoreSkipsAmbiguousAndExcessIndexes(t *testing.T) {
	m := bootstrapCluster(t, 1).node(0)
	target, _ := m.Snapshot().Bucket(DefaultBucket)
	other := []*pb.IndexField{{Pointer: "/other", Type: pb.IndexFieldType_INDEX_FIELD_TYPE_STRING}}
	archived := proto.CloneOf(target.Proto())
	archived.Indexes = []*pb.Index{{Name: "twice", Fields: emailField}, {Name: "twice", Fields: other}}
	for i := range MaxIndexes + 1 {
		archived.Indexes = append(archived.Indexes, &pb.Index{Name: fmt.Sprint(i), Fields: emailField})
	}
	b, err := m.Catalog().BeginRestoreInto(t.Context(), target, archived, &peerpb.Restore{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := b.Index("twice"); !errors.Is(err, ErrUnknownIndex) || len(b.Indexes) != MaxIndexes {
		t.Errorf("got %d indexes, want %d; ambiguous index: %v", len(b.Indexes), MaxIndexes, err)
	}
	archived.Indexes[2].Fields = other
	if _, err := m.Catalog().BeginRestoreInto(t.Context(), b, archived, &peerpb.Restore{}); !errors.Is(err, ErrIndexExists) {
		t.Errorf("conflict with an index of the target: got %v", err)
	}
}

func TestRestoreKeepsIndexVersions(t *testing.T) {
	m := bootstrapCluster(t, 1).node(0)
	target, _ := m.Snapshot().Bucket(DefaultBucket)
	tags := []*pb.IndexField{{Pointer: "/tags/*", Type: pb.IndexFieldType_INDEX_FIELD_TYPE_STRING}}
	archived := proto.CloneOf(target.Proto())
	archived.Indexes = []*pb.Index{{Name: "a", Fields: tags}, {Name: "b", Fields: tags, Version: 1}}
	into, err := m.Catalog().BeginRestoreInto(t.Context(), target, archived, &peerpb.Restore{})
	if err != nil {
		t.Fatal(err)
	}
	if into.Indexes[0].Definition.HasWildcard() || !into.Indexes[1].Definition.HasWildcard() {
		t.Errorf("restored %v from %v", into.Proto().Indexes, archived.Indexes)
	}
}
