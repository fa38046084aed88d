package storage

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestSurveyCostIsIndependentOfPartitionSize(t *testing.T) {
	const sampled = SmallPartitionItems + 1
	for _, items := range []int{50, 500} {
		s := openTestStore(t, vfs.NewMem())
		for i := range items {
			s.overwrite(t, testKey("p", fmt.Sprint(i)), "old")
			s.overwrite(t, testKey("p", fmt.Sprint(i)), "new")
		}
		check := func(when string, limit int) {
			before := s.Metrics().RecordsExamined
			found, exhausted, err := s.Indexes().OccupiedPartitions(t.Context(), testKey("p", "").Bucket, 0, 2,
				func(token uint64) (first, last uint64) { return token, token })
			must(t, err)
			if len(found) != 1 || found[0].Small || !exhausted {
				t.Fatalf("got %+v, exhausted = %v; want one large partition", found, exhausted)
			}
			examined := int(s.Metrics().RecordsExamined - before)
			if examined < sampled || examined > limit {
				t.Errorf("%d items, %s: examined %d records, want %d to %d", items, when, examined, sampled, limit)
			}
		}
		check("with the old values in the memtable", 2*sampled)
		must(t, dbOf(s.engine).Flush())
		check("after a flush", sampled+1)
	}
}
