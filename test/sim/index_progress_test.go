package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/indexcheck"
)

// indexedCluster has three nodes and a built index "n" on the default bucket.
type indexedCluster struct{ *rebalanceScenario }

func withIndexedCluster(t *testing.T, configure func(*cluster), test func(indexedCluster)) {
	bubble.Test(t, func(t *testing.T) {
		w := new(switchableTap)
		c := indexedCluster{&rebalanceScenario{scriptedCluster: newScriptedClusterOfSize(t, 3, 0, w.dispatch, configure), switchableTap: w}}
		_, err := c.indexesVia(0).Create(t.Context(), "n", indexcheck.NumericValueFields)
		c.must(errors.Join(err, c.indexesVia(0).Wait(t.Context(), "n", nil)))
		test(c)
	})
}

func (c indexedCluster) indexesVia(node int) client.Indexes {
	return client.Through(c.scriptedCluster.c.members[node].conn).Indexes("default")
}

// storeItems stores n items on every node. Their keys start with prefix.
func (c indexedCluster) storeItems(prefix string, n int, value string, ttl time.Duration) {
	now := causal.NewHLC(time.Now().UnixMilli(), 0)
	state, _ := causal.Mint(causal.Siblings, causal.State{}, 1, now, causal.Write{Value: []byte(value), TTL: ttl})
	var items []storage.MergeRequest
	for i := range n {
		items = append(items, storage.MergeRequest{Key: c.key(fmt.Sprint(prefix, i)), State: state})
	}
	for node := range 3 {
		c.must(errors.Join(c.store(node).Merge(c.Context(), items)...))
	}
}

func TestIndexQuerySkipsExpiredItemsInOneCall(t *testing.T) {
	withIndexedCluster(t, useLongRequestTimeout, func(c indexedCluster) {
		var fetches, reads atomic.Int64
		c.dropRequests(func(m message) bool {
			if matchRequests(0, 1, "ReadIndex")(m) {
				fetches.Add(1)
			} else if !m.isReply && m.from == 0 && strings.HasPrefix(m.kind, "Read") {
				reads.Add(1)
			}
			return false
		})
		c.storeItems("expired", 300, "1", time.Millisecond)
		c.storeItems("live", 5, "2", 0)
		time.Sleep(10 * time.Millisecond)
		for page, err := range c.indexesVia(0).Query(c.Context(), "n", client.IndexRange{Limit: 1}) {
			if err != nil || len(page.Items) != 1 || fetches.Load() > 5 || reads.Load() > 100 {
				c.Fatalf("got %d items after %d fetches and %d reads: %v", len(page.Items), fetches.Load(), reads.Load(), err)
			}
		}
		if got, err := queryFrom(c.Context(), c.indexesVia(0), "n", "0"); err != nil || len(got) != 5 {
			c.Errorf("got %v, %v; want 5 items", got, err)
		}
	})
}

func TestIndexReadinessWaitsForLiveNodes(t *testing.T) {
	withIndexedCluster(t, useLongRequestTimeout, func(c indexedCluster) {
		c.dropRequests(func(m message) bool {
			if m.to == 2 && m.request.GetIndexProgress() != nil {
				time.Sleep(2 * time.Second)
			}
			return false
		})
		if got, err := c.indexesVia(0).List(c.Context()); err != nil || !got[0].Ready {
			c.Errorf("with a slow node that has confirmed before: got %+v, %v", got, err)
		}
		c.dropRequests(func(m message) bool { return m.to == 2 && m.request.GetIndexProgress() != nil })
		got, err := c.indexesVia(1).List(c.Context())
		if err != nil || got[0].Ready || !slices.Equal(got[0].Building, []string{nodeName(2)}) {
			c.Errorf("with a live node that has never confirmed: got %+v, %v", got, err)
		}
		c.dropRequests()
		time.Sleep(2 * time.Second)
		c.scriptedCluster.c.crash(2, 100)
		time.Sleep(30 * time.Second)
		if got, err := c.indexesVia(1).List(c.Context()); err != nil || !got[0].Ready {
			c.Errorf("with a dead node: got %+v, %v", got, err)
		}
	})
}

func TestIndexQueryAfterMissedDrop(t *testing.T) {
	withIndexedCluster(t, useLongRequestTimeout, func(c indexedCluster) {
		for _, want := range []error{nil, client.ErrUnknownIndex} {
			var queried atomic.Bool
			c.dropRequests(func(m message) bool {
				if matchRequests(0, -1, "ReadIndex")(m) {
					queried.Store(true)
				}
				return !queried.Load() && epochUpdatesFor(0)(m)
			})
			c.must(c.indexesVia(1).Drop(c.Context(), "n"))
			if want == nil {
				_, err := c.indexesVia(1).Create(c.Context(), "n", indexcheck.NumericValueFields)
				c.must(err)
			}
			time.Sleep(time.Second)
			if _, err := queryFrom(c.Context(), c.indexesVia(0), "n", "0"); !errors.Is(err, want) || !queried.Load() {
				c.Errorf("got %v, want %v; contacted the owners: %t", err, want, queried.Load())
			}
		}
	})
}

func TestSlowIndexScrubDoesNotBlockItemScrub(t *testing.T) {
	slowScrub := func(c *cluster) { c.members[0].cfg.ScrubRate, c.members[0].cfg.ScrubInterval = 8<<10, time.Second }
	withIndexedCluster(t, slowScrub, func(c indexedCluster) {
		c.storeItems("item", 100, "1", 0) // an index pass takes at least 50 seconds
		time.Sleep(30 * time.Second)
		p, err := c.store(0).MerkleTrees().ScrubProgress()
		c.must(err)
		age, running := time.Since(time.UnixMilli(p.LastEndMillis)), c.store(0).Indexes().HasUnfinishedScrub()
		if age > 15*time.Second || !running {
			c.Errorf("the last record pass ended %v ago; index pass running: %t", age, running)
		}
	})
}
