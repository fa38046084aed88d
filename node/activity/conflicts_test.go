package activity

import (
	"slices"
	"testing"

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
		m.Add(&pb.ReadActivityReply{Conflicts: report})
	}
	m.Add(&pb.ReadActivityReply{Resources: &pb.NodeResources{Name: "old"}})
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
