package metadata

import (
	"errors"
	"testing"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestLimitsMergeAndMatch(t *testing.T) {
	c := bootstrapCluster(t, 3)
	set := func(node int, pattern string, each, total uint64) {
		t.Helper()
		req := &pb.SetBucketLimitRequest{Pattern: pattern, MaxBytes: &each, TotalBytes: &total}
		if _, err := c.node(node).SetBucketLimit(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	set(0, "*", 1, 100)
	set(1, "a*", 2, 100)
	set(2, "ab", 3, 0)
	set(2, "ac*", 0, 100)
	set(0, "removed", 4, 100)
	c.converge(t)
	set(1, "removed", 0, 0)
	c.converge(t)
	for name, want := range map[string]struct{ each, numTotals int }{
		"b": {1, 1}, "a": {2, 2}, "a*": {2, 2}, "ab": {3, 2}, "abc": {2, 2}, "ac": {2, 3}, "removed": {1, 1},
		TableLeaseBucket: {}, TransactionBucket: {},
	} {
		each, totals := c.node(0).Snapshot().LimitsFor(name)
		if int(each.GetMaxBytes()) != want.each || len(totals) != want.numTotals {
			t.Errorf("%s: got %v and %v, want %+v", name, each, totals, want)
		}
	}
	one := new(uint64(1))
	for _, req := range []*pb.SetBucketLimitRequest{
		{MaxBytes: one}, {Pattern: "a"}, {Pattern: "*a", MaxBytes: one}, {Pattern: StreamLogPrefix + "*", MaxBytes: one},
		{Pattern: "a", TotalBytes: new(uint64(1 << 63))},
	} {
		if _, err := c.node(0).SetBucketLimit(t.Context(), req); !errors.Is(err, ErrInvalidBucketSettings) {
			t.Errorf("%v: %v", req, err)
		}
	}
}

func TestQuotaKeepsItsMeaningUntilSetAgain(t *testing.T) {
	c, ctx := bootstrapCluster(t, 1), t.Context()
	catalog := c.node(0).Catalog()
	check := func(step string, b *Bucket, err error, want bool) {
		t.Helper()
		if err != nil || b.MaxBytesCoversAll != want {
			t.Fatalf("%s: %+v, %v", step, b, err)
		}
	}
	b, _, err := catalog.Create(ctx, &pb.Bucket{Name: "team", MaxBytes: 1000})
	check("a new bucket", b, err, true)
	// A quota of release 0.5 covers only items.
	c.storeOldState(t, func(w *peerpb.ClusterDocument) { w.Buckets["team"].Bucket.MaxBytesCoversAll = false })
	b, _, err = catalog.Create(ctx, &pb.Bucket{Name: "team", MaxBytes: 1000})
	check("a program's next start", b, err, false)
	b, err = catalog.Alter(ctx, &pb.AlterBucketRequest{Name: "team", RpoMs: new(int64(5000))})
	check("another setting", b, err, false)
	b, err = catalog.Alter(ctx, &pb.AlterBucketRequest{Name: "team", MaxBytes: new(uint64(1000))})
	check("set again", b, err, true)
}
