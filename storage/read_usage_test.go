package storage

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The space of a dropped bucket is reclaimed even without further writes.
func TestDropBucketReclaimsSpace(t *testing.T) {
	mem := vfs.NewMem()
	s := openTestStore(t, mem, withEagerBlobRewrites)
	for i := range 2000 {
		s.put(t, testKey(fmt.Sprint(i), ""), s.newWrite(largeValue(i)))
	}
	must(t, dbOf(s.engine).Flush())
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
