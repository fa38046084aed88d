package activity

import (
	"cmp"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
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

func (t *conflictTotals) add(reply *peerpb.ReadActivityReply) {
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
	out := &pb.ConflictReport{
		Samples: newestPerItem(t.samples, (*pb.ConflictSample).GetDetectedMs),
		Missing: sortedNames(unresponsive, t.missingNodes), Siblings: m.siblings.report(unresponsive),
	}
	for _, name := range slices.Sorted(maps.Keys(t.countByBucket)) {
		out.Buckets = append(out.Buckets, &pb.BucketConflicts{Bucket: name, Count: t.countByBucket[name]})
	}
	return out
}

// newestPerItem returns up to maxConflictSamples of the samples, newest first and at most one per item. It
// sorts samples in place.
func newestPerItem[S interface{ GetKey() *pb.ItemKey }](samples []S, timeMs func(S) int64) (out []S) {
	slices.SortStableFunc(samples, func(a, b S) int { return cmp.Compare(timeMs(b), timeMs(a)) })
	for _, s := range samples {
		sameItem := func(o S) bool { return proto.Equal(o.GetKey(), s.GetKey()) }
		if len(out) < maxConflictSamples && !slices.ContainsFunc(out, sameItem) {
			out = append(out, s)
		}
	}
	return out
}

func sortedNames(a, b []string) []string { return slices.Sorted(slices.Values(slices.Concat(a, b))) }
