package storage

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// Usage estimates a bucket's size without a full scan, and excludes other buckets.
func TestBucketUsageEstimate(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	const items, small, large = 3000, 100, 1000
	for i := range items {
		k := testKey(fmt.Sprint(i), "")
		s.put(t, k, causal.Write{Value: make([]byte, small+i%2*(large-small))})
		k.Bucket++
		if i%10 == 0 {
			s.put(t, k, causal.Write{Value: make([]byte, 1<<12)})
		}
	}
	used, err := s.Usage(testKey("", "").Bucket)
	must(t, err)
	about := int64(items * (small + large) / 2)
	if used.Items != items || used.Bytes < about || used.Bytes > about*3/2 {
		t.Errorf("%+v, want %d items of a little more than %d bytes", used, items, about)
	}
	if none, err := s.Usage(99); err != nil || none != (Usage{}) {
		t.Errorf("a bucket without items: %+v, %v", none, err)
	}
}

// The space of a dropped bucket is reclaimed even without further writes.
func TestDropBucketReclaimsSpace(t *testing.T) {
	mem := vfs.NewMem()
	s := openTestStore(t, mem, withEagerBlobRewrites)
	for i := range 2000 {
		s.put(t, testKey(fmt.Sprint(i), ""), s.newWrite(largeValue(i)))
	}
	must(t, s.engine.db.Flush())
	before := diskUsage(t, mem)
	must(t, s.DropBucket(context.Background(), testKey("", "").Bucket))
	var after uint64
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(10 * time.Millisecond) {
		if after = diskUsage(t, mem); after < before/4 {
			return
		}
	}
	t.Errorf("%d bytes of tables and blob files before, %d after", before, after)
}

func TestUsageSamplesOnlyChangedBuckets(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("k", "")
	for _, size := range []int{10, 1000} {
		s.overwrite(t, k, string(make([]byte, size)))
		first, err := s.Usage(k.Bucket)
		must(t, err)
		before := s.Metrics().RecordsExamined
		second, err := s.Usage(k.Bucket)
		must(t, err)
		if first.Bytes < int64(size) || second != first {
			t.Errorf("a value of %d bytes: got %+v, then %+v", size, first, second)
		}
		if examined := s.Metrics().RecordsExamined - before; examined > 0 {
			t.Errorf("examined %d records of an unchanged bucket", examined)
		}
	}
}

func TestSampleOfLargeBucketExpires(t *testing.T) {
	sample := sizeSample{leaves: Leaf{Items: 5000}}
	for _, c := range []struct {
		items int64
		age   time.Duration
		want  bool
	}{{5000, time.Hour, true}, {5100, time.Second, true}, {5100, time.Hour, false}, {6000, 0, false}, {4000, 0, false}} {
		if got := sample.describes(Leaf{Items: c.items}, sample.taken.Add(c.age)); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

func TestDeletedItems(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	key := func(i int) Key { return testKey("queue", fmt.Sprintf("%05d", i)) }
	check := func(want, maxExamined int64) {
		t.Helper()
		before := s.Metrics().RecordsExamined
		got, err := s.DeletedItems(key(0).Bucket)
		must(t, err)
		if examined := int64(s.Metrics().RecordsExamined - before); got != want || examined > maxExamined {
			t.Errorf("got %d from %d records, want %d from at most %d", got, examined, want, maxExamined)
		}
	}
	for i := range 5000 {
		s.overwrite(t, key(i), "value")
	}
	check(0, 0)
	s.putWithTTL(t, key(0), "queued, but not deleted", time.Hour)
	s.delete(t, key(1))
	s.delete(t, key(2))
	check(2, 20)
	check(2, 0)
	s.overwrite(t, key(2), "again")
	check(1, 20)
	for i := range 4000 {
		s.delete(t, key(i))
	}
	check(4000, 3*maxPurgeSampleItems)
	s.delete(t, key(4000))
	check(4001, 0)
}
