package replag

import (
	"bytes"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

func TestCombine(t *testing.T) {
	start := time.Unix(0, 0)
	own := answer{
		name: "a", report: &peerpb.DeliveryReport{WallMs: 100_001, PendingMs: 10}, asked: start, received: start,
	}
	for name, tc := range map[string]struct {
		peer *peerpb.DeliveryReport
		want int64
	}{
		"pending writes":  {&peerpb.DeliveryReport{WallMs: 100_201, PendingMs: 3000}, 97_000},
		"peer is ahead":   {&peerpb.DeliveryReport{WallMs: 900_000, PendingMs: 3000}, 97_000},
		"poller is ahead": {&peerpb.DeliveryReport{WallMs: 50_201, PendingMs: 1}, 49_990},
		"other epoch":     {&peerpb.DeliveryReport{WallMs: 100_201, Epoch: 1}, 0},
		"undated gap":     {&peerpb.DeliveryReport{WallMs: 100_201, Gap: uint64(endOfTime)}, 0},
		"no report":       {nil, 0},
	} {
		peer := answer{name: "b", report: tc.peer, asked: start, received: start.Add(200 * time.Millisecond)}
		got := combine(&ring.Epoch{}, []answer{own, peer}, nil)
		if got.beforeMs != tc.want || (got.reason != "") != (tc.want == 0) {
			t.Errorf("%s: got %+v, want the bound %d", name, got, tc.want)
		}
	}
}

func TestBoundsEndWithTheirOwnership(t *testing.T) {
	c := completeness{epoch: 4, beforeMs: []int64{7}}
	next := &ring.Layout{}
	for e, want := range map[*ring.Epoch]int64{
		{Number: 4}: 7, {Number: 5, Next: next}: 7, {Number: 6}: 0, {Number: 7, Next: next}: 0,
	} {
		if got := groupBound(c.at(e), 0); got != want {
			t.Errorf("epoch %d: got %d, want %d", e.Number, got, want)
		}
	}
}

func TestBucketSurvival(t *testing.T) {
	linear := &metadata.Bucket{Policy: causal.Linear}
	for name, tc := range map[string]struct {
		bucket  *metadata.Bucket
		records survival
		want    int64
	}{
		"no transactions":      {&metadata.Bucket{Policy: causal.Siblings}, survival{unreplicated: true}, 5},
		"records are ahead":    {linear, survival{beforeMs: 9}, 5},
		"records are behind":   {linear, survival{beforeMs: 3}, 3},
		"records will be lost": {linear, survival{unreplicated: true}, 0},
		"restoring":            {&metadata.Bucket{Restore: &peerpb.Restore{}}, survival{beforeMs: 9}, 0},
	} {
		got := bucketSurvival(tc.bucket, survival{beforeMs: 5}, tc.records)
		if got.beforeMs != tc.want || got.unreplicated {
			t.Errorf("%s: got %+v, want the bound %d", name, got, tc.want)
		}
	}
}

func FuzzCompleteness(f *testing.F) {
	valid := completeness{epoch: 3, beforeMs: []int64{0, 1e12}}.encode()
	f.Add(valid)
	f.Add(valid[:len(valid)-1])
	f.Add(append([]byte{2}, valid[1:]...))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeCompleteness(b)
		if err == nil && !bytes.Equal(c.encode(), b) {
			t.Errorf("%x is encoded as %x", b, c.encode())
		}
	})
}

func TestRingChangeDate(t *testing.T) {
	stored := ringChange{epoch: 2, knownAt: 50}
	for name, tc := range map[string]struct {
		own  *peerpb.DeliveryReport
		want ringChange
	}{
		"restart":         {&peerpb.DeliveryReport{Epoch: 2, Gap: 90}, stored},
		"corrected clock": {&peerpb.DeliveryReport{Epoch: 2, Gap: 40}, ringChange{2, 40}},
		"new epoch":       {&peerpb.DeliveryReport{Epoch: 4, Gap: 90}, ringChange{4, 90}},
		"not ready":       {&peerpb.DeliveryReport{Epoch: 4, Gap: uint64(endOfTime)}, stored},
		"one datacenter":  {nil, stored},
	} {
		if got := stored.observe(tc.own); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
	if stored.isPassedBy(&ring.Epoch{Number: 4}, 90) {
		t.Error("the date of epoch 2 was used for epoch 4")
	}
}

func FuzzRingChange(f *testing.F) {
	valid := ringChange{epoch: 3, knownAt: 1e12}.encode()
	f.Add(valid)
	f.Add(valid[:len(valid)-1])
	f.Add(append([]byte{2}, valid[1:]...))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeRingChange(b)
		if err == nil && !bytes.Equal(c.encode(), b) {
			t.Errorf("%x is encoded as %x", b, c.encode())
		}
	})
}
