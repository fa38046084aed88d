package activity

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestMergeConflicts(t *testing.T) {
	var m Merger
	for node := range 2 {
		report := &pb.ConflictReport{Buckets: []*pb.BucketConflicts{{Bucket: "b", Count: 20}}}
		for i := range 20 {
			key := i + 5*node // the nodes share 15 keys
			report.Samples = append(report.Samples,
				&pb.ConflictSample{Key: &pb.ItemKey{SortKey: []byte{byte(key)}}, DetectedMs: int64(key)})
		}
		m.Add(&peerpb.ReadActivityReply{Conflicts: report})
	}
	m.Add(&peerpb.ReadActivityReply{Resources: &pb.NodeResources{Name: "old"}})
	got := m.Conflicts([]string{"unreachable"})
	if len(got.Buckets) != 1 || got.Buckets[0].Count != 40 || len(got.Samples) != maxConflictSamples ||
		!slices.Equal(got.Missing, []string{"old", "unreachable"}) {
		t.Fatalf("got %v", got)
	}
	for i, s := range got.Samples {
		if want := int64(24 - i); s.DetectedMs != want {
			t.Errorf("sample %d is %v, want key %d", i, s, want)
		}
	}
}

func TestMergeSiblings(t *testing.T) {
	var m Merger
	for _, ms := range []int64{9, 5} {
		m.Add(&peerpb.ReadActivityReply{Conflicts: &pb.ConflictReport{Siblings: &pb.SiblingReport{
			Buckets: []*pb.BucketSiblings{{Bucket: "b", Reads: 2, LastReadMs: ms}},
			Samples: []*pb.SiblingSample{{Key: &pb.ItemKey{}, ReadMs: ms}},
		}}})
	}
	m.Add(&peerpb.ReadActivityReply{Resources: &pb.NodeResources{Name: "release-0.7"}, Conflicts: &pb.ConflictReport{}})
	got := m.Conflicts([]string{"dead"})
	want := &pb.ConflictReport{Missing: []string{"dead"}, Siblings: &pb.SiblingReport{
		Buckets: []*pb.BucketSiblings{{Bucket: "b", Reads: 4, LastReadMs: 9}},
		Samples: []*pb.SiblingSample{{Key: &pb.ItemKey{}, ReadMs: 9}}, Missing: []string{"dead", "release-0.7"},
	}}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
