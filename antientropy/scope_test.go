package antientropy

import (
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

// A session scoped to one bucket repairs only that bucket, even in leaves that it shares with
// another.
func TestSessionScopedToBucket(t *testing.T) {
	p := newReplicaPair(t)
	for i := range 50 {
		for _, bucket := range []uint64{bucketA, bucketB} {
			k := itemKey(bucket, fmt.Sprint("item-", i), "")
			p.put(k, p.newState("both"), 0, 1)
			if i%5 == 0 {
				p.put(k, p.newState("one"), i%2)
			}
		}
	}
	r := New(p.opts)
	got, err := r.Sync(t.Context(), responderID, Scope{Bucket: bucketA})
	if err != nil || got.Items != 10 || got.Pushed != 5 {
		t.Errorf("%+v, %v", got, err)
	}
	for bucket, want := range map[uint64]uint64{bucketA: 0, bucketB: 10} {
		if got, err := r.Sync(t.Context(), responderID, Scope{Bucket: bucket, DryRun: true}); err != nil || got.Unlike != want {
			t.Errorf("bucket %d: %d items differ, want %d, %v", bucket, got.Unlike, want, err)
		}
	}
	if got, err := r.Sync(t.Context(), responderID, Scope{Bucket: 99}); err != nil || got.Partitions != 0 {
		t.Errorf("a bucket that is not shared: %+v, %v", got, err)
	}
	p.sync()
	p.requireEqual()
}

func TestSyncPlanForBucket(t *testing.T) {
	plan := SyncPlan{Epoch: 1, Groups: []SharedReplicationGroup{
		{Group: 2, Buckets: []uint64{1, 2}, Policies: []causal.Policy{causal.Siblings, causal.LastWriteWins}, Partitions: []int{7}},
		{Group: 3, Buckets: []uint64{3}, Policies: []causal.Policy{causal.Siblings}, Partitions: []int{8}},
	}}
	only := plan.ForBucket(2)
	if len(only.Groups) != 1 || !slices.Equal(only.Groups[0].Buckets, []uint64{2}) ||
		!slices.Equal(only.Groups[0].Policies, []causal.Policy{causal.LastWriteWins}) || only.Groups[0].Partitions[0] != 7 {
		t.Errorf("%+v", only)
	}
	if got := plan.ForBucket(0); len(got.Groups) != 2 || len(plan.Groups[0].Buckets) != 2 {
		t.Errorf("%+v", got)
	}
	if got := plan.ForBucket(4); len(got.Groups) != 0 {
		t.Errorf("%+v", got)
	}
	for _, s := range []Scope{{DryRun: true}, {Partitions: []int{1}}, {Bucket: 1}} {
		if s.isFullRepair() {
			t.Errorf("%+v counts as a full repair", s)
		}
	}
}
