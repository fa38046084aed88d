package sim

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
)

// TestSparseScan scans a growing bucket whose new items the coordinator lacks. Scans must return the
// same items with and without surveys, and must not read the empty partitions.
func TestSparseScan(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := new(switchableTap)
		r := newScriptedClusterOfSize(t, 3, 0, w.dispatch, useLongRequestTimeout)
		var reads atomic.Int64
		var dropSurveys atomic.Bool
		(&rebalanceScenario{scriptedCluster: r, switchableTap: w}).dropRequests(func(m message) bool {
			if matchRequests(0, -1, "Range")(m) {
				reads.Add(1)
			}
			return dropSurveys.Load() && matchRequests(0, -1, "ReadIndex")(m)
		})
		c := client.Through(r.c.members[0].conn)
		scan := func(o client.ScanOptions) (keys []string, pages int) {
			for {
				before := len(keys)
				for page, err := range c.Scan(t.Context(), "default", o) {
					r.must(err)
					pages++
					o.Resume = page.Resume
					for _, item := range page.Items {
						keys = append(keys, string(item.Key.Partition))
					}
				}
				if o.Limit == 0 || len(keys)-before != o.Limit {
					return keys, pages
				}
			}
		}
		stored := 0
		for _, size := range []int{0, 2, 20, 60} {
			for ; stored < size; stored++ {
				write := causal.Write{Value: []byte("v")}
				if stored == 30 {
					write.Value = make([]byte, storage.SmallPartitionBytes)
				}
				state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, causal.NewHLC(time.Now().UnixMilli(), 0), write)
				for _, node := range []int{1, 2} {
					r.must(r.store(node).Merge(t.Context(), []storage.MergeRequest{{Key: r.key(fmt.Sprint(stored)), State: state}})[0])
				}
			}
			reads.Store(0)
			got, _ := scan(client.ScanOptions{})
			if n := int(reads.Load()); len(got) != size || n == 0 || n > 2*(size+1) {
				t.Fatalf("a scan returned %d of %d items with %d remote reads", len(got), size, n)
			}
			paged, _ := scan(client.ScanOptions{Limit: 7})
			_, prefixPages := scan(client.ScanOptions{Prefix: []byte("other")})
			dropSurveys.Store(true)
			want, partitions := scan(client.ScanOptions{})
			dropSurveys.Store(false)
			if !slices.Equal(got, want) || !slices.Equal(paged, want) {
				t.Errorf("got %v, and %v in pages; want %v", got, paged, want)
			}
			if prefixPages != partitions {
				t.Errorf("a prefix scan reveals the gaps: %d pages for %d partitions", prefixPages, partitions)
			}
		}
	})
}
