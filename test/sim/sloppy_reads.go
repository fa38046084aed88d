package sim

import (
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// sloppyReads records when a coordinator read each item without a quorum of its owners. Replies do not show that
// for the reads that a write makes. The other sloppy requests have all guarantees of strict ones, beyond the
// owners' confirmation: reads are monotonic, and sets replace all versions. The zero value is ready to use.
type sloppyReads struct {
	mu    sync.Mutex
	times map[sloppyItem][]time.Time
}

type sloppyItem struct {
	bucket          uint64
	partition, sort string
}

func (s *sloppyReads) record(k causal.ItemKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.times == nil {
		s.times = map[sloppyItem][]time.Time{}
	}
	key := sloppyItem{k.Bucket, string(k.Partition), string(k.Sort)}
	s.times[key] = append(s.times[key], time.Now())
}

// markReadsFromOwners sets ReadFromOwners in the sloppy operations during which their item had no sloppy read.
// The nodes must have stopped.
func (r *run) markReadsFromOwners(ops []history.Op) {
	for i := range ops {
		op := &ops[i]
		// A sloppy read does not write back the versions that it fetches for its session.
		if op.Strict || op.FromQuery || op.HasToken && op.Kind == history.Read {
			continue
		}
		end := op.End
		if op.Kind != history.Read && (op.Outcome != history.Done || op.Attempts > 1 || op.End-op.Start >= item.HedgeDelay) {
			end = history.Never // another attempt can outlast the operation
		}
		times := r.c.sloppyReads.times[sloppyItem{r.bucketIDs[op.Key.Bucket], op.Key.Partition, op.Key.Sort}]
		op.ReadFromOwners = !slices.ContainsFunc(times, func(t time.Time) bool {
			return t.Sub(r.log.start) >= op.Start && t.Sub(r.log.start) <= end
		})
		if op.ReadFromOwners && op.ReplacesAll && op.Kind == history.Put && op.Outcome == history.Done {
			r.coverage.Reach(pathSloppySet, 1)
		}
		if op.Stale {
			r.coverage.Reach(pathStaleRead, 1)
		}
	}
}
