package activity

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxConflictSamples is the maximum number of example conflicts in a merged report.
const maxConflictSamples = 20

// conflictTotals accumulates the conflict reports of several nodes. A conflict occurs when
// last-write-wins discards a version that the winning write had not seen.
type conflictTotals struct {
	countByBucket map[string]uint64
	samples       []*pb.ConflictSample
	missingNodes  []string // names of the nodes whose reply had no conflict report
}

func (t *conflictTotals) add(reply *pb.ReadActivityReply) {
	if reply.GetConflicts() == nil {
		t.missingNodes = append(t.missingNodes, reply.GetResources().GetName())
		return
	}
	if t.countByBucket == nil {
		t.countByBucket = make(map[string]uint64)
	}
	for _, b := range reply.GetConflicts().GetBuckets() {
		t.countByBucket[b.GetBucket()] += b.GetCount()
	}
	t.samples = append(t.samples, reply.GetConflicts().GetSamples()...)
}

// Conflicts returns the merged conflict reports. unresponsive names the nodes that did not reply.
func (m *Merger) Conflicts(unresponsive []string) *pb.ConflictReport {
	t := &m.conflicts
	out := &pb.ConflictReport{Missing: slices.Concat(unresponsive, t.missingNodes)}
	slices.Sort(out.Missing)
	for _, name := range slices.Sorted(maps.Keys(t.countByBucket)) {
		out.Buckets = append(out.Buckets, &pb.BucketConflicts{Bucket: name, Count: t.countByBucket[name]})
	}
	slices.SortStableFunc(t.samples, func(a, b *pb.ConflictSample) int {
		return cmp.Compare(b.GetDetectedMs(), a.GetDetectedMs())
	})
	for _, s := range t.samples {
		sameItem := func(o *pb.ConflictSample) bool { return proto.Equal(o.GetKey(), s.GetKey()) }
		if len(out.Samples) < maxConflictSamples && !slices.ContainsFunc(out.Samples, sameItem) {
			out.Samples = append(out.Samples, s)
		}
	}
	return out
}
