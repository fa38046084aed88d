package coordinator

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/hedge"
	"github.com/starling-db/starling/ring"
)

// TestPaginationOmitsNoItems reads pages from replicas that hold different subsets of the items,
// including deleted and expired ones, and compares them with the merge of all owners. R+W>N, and
// each item is on at least W owners.
func TestPaginationOmitsNoItems(t *testing.T) {
	for seed := range uint64(60) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkPaginationOmitsNoItems(t, rand.New(rand.NewPCG(seed, 1))) })
		})
	}
}

func checkPaginationOmitsNoItems(t *testing.T, rng *rand.Rand) {
	c := newFakeCluster(t, 3)
	item, nodes := c.itemAndNodes("p", 3)
	want := map[string]bool{}
	for i := range 40 + rng.IntN(60) {
		at := item
		at.Sort = fmt.Appendf(nil, "%03d", rng.IntN(1000))
		w := testWrite(byte(i), "v"+string(at.Sort), causal.Past{})
		w.RequestID[14] = byte(i >> 4)
		w.Tombstone = rng.IntN(3) == 0
		if w.Tombstone {
			w.Context = mergedState(nodes, at).Context()
		}
		// The versions date from 1970, so a TTL of one hour has expired.
		w.TTL = []time.Duration{0, time.Hour, causal.MaxTTL}[rng.IntN(3)]
		state := createVersionOn(mergedState(nodes, at), causal.Actor(100+i), int64(2000+i), w)
		skip := rng.IntN(4) // one owner misses it, or none
		for j, n := range nodes {
			if j != skip {
				n.merge(at, state, ring.NodeID{})
			}
		}
		want[string(at.Sort)] = state.LiveAt(causal.NewHLC(time.Now().UnixMilli(), 0))
	}
	var sorted []string
	for sort, live := range want {
		if live {
			sorted = append(sorted, sort)
		}
	}
	slices.Sort(sorted)
	reverse := rng.IntN(2) == 0
	if reverse {
		slices.Reverse(sorted)
	}
	if got := readAllSortKeys(t, nodes[rng.IntN(3)], item, 1+rng.IntN(20), reverse); !slices.Equal(got, sorted) {
		t.Errorf("read %v\nwant %v", got, sorted)
	}
}

func mergedState(nodes []*fakeNode, item causal.ItemKey) causal.State {
	var out causal.State
	for _, n := range nodes {
		out = causal.Merge(causal.Siblings, out, n.state(item))
	}
	return out
}

func readAllSortKeys(t *testing.T, n *fakeNode, item causal.ItemKey, limit int, reverse bool) []string {
	prefix := []byte(encodeItem(item))
	req := PageRequest{
		Bucket: item.Bucket, Group: 3, R: 2, Strict: true, Token: ring.TokenOf(item.Bucket, item.Partition),
		Start: prefix, End: append(bytes.Clone(prefix), 0xff), Reverse: reverse, LimitItems: limit,
	}
	var out []string
	for pages := 0; ; pages++ {
		if pages > 200 {
			t.Fatal("pagination does not terminate")
		}
		page, err := n.coord.Range(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if len(page.Items) > limit {
			t.Fatalf("%d items, limit %d", len(page.Items), limit)
		}
		for _, it := range page.Items {
			out = append(out, string(it.Key[len(prefix):]))
		}
		if page.Done {
			return out
		}
		if reverse {
			req.End = page.LastKey
		} else {
			req.Start = append(bytes.Clone(page.LastKey), 0)
		}
	}
}

// itemHeldBy creates an item with the sort key "a" on only the node at index holder of its
// preference list.
func (c *fakeCluster) itemHeldBy(holder, n int) (causal.ItemKey, []*fakeNode) {
	item, nodes := c.itemAndNodes("p", n)
	item.Sort = []byte("a")
	nodes[holder].merge(item, createVersionOn(causal.State{}, 9, 2000, testWrite(1, "v", causal.Past{})), ring.NodeID{})
	return item, nodes
}

// firstPageRequest returns a request, with read quorum r, for the first page of item's partition key.
func firstPageRequest(item causal.ItemKey, r int) PageRequest {
	prefix := []byte(encodeItem(causal.ItemKey{Bucket: item.Bucket, Partition: item.Partition}))
	return PageRequest{
		Bucket: item.Bucket, Group: 3, R: r, Token: ring.TokenOf(item.Bucket, item.Partition),
		Start: prefix, End: append(bytes.Clone(prefix), 0xff), LimitItems: 5,
	}
}

// TestRangeWritesBackDivergentItems checks that an item returned in a page is on at least N-R+1
// owners.
func TestRangeWritesBackDivergentItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemHeldBy(0, 3)
		if got := readAllSortKeys(t, nodes[0], causal.ItemKey{Bucket: 1, Partition: item.Partition},
			5, false); !slices.Equal(got, []string{"a"}) {
			t.Fatalf("read %v", got)
		}
		holders := 0
		for _, n := range nodes {
			holders += len(n.state(item).Versions)
		}
		if holders < 2 {
			t.Errorf("%d owners hold the returned state, want 2", holders)
		}
	})
}

// TestRangeRequiresOwner checks that fallbacks alone cannot answer a range read, because they lack
// items written before they substituted for an owner.
func TestRangeRequiresOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemHeldBy(0, 5)
		nodes[0].delay = 300 * time.Millisecond
		c.setHealth(nodes[1].id, Down)
		c.setHealth(nodes[2].id, Down)
		req := firstPageRequest(item, 1)
		page, err := nodes[3].coord.Range(t.Context(), req)
		if err != nil || len(page.Items) != 1 || page.Fallbacks != 1 {
			t.Errorf("a late owner: %d items, %d fallbacks, %v", len(page.Items), page.Fallbacks, err)
		}
		nodes[0].down = true
		if page, err := nodes[4].coord.Range(t.Context(), req); !errors.Is(err, ErrTooFewOwners) {
			t.Errorf("no owner: %d items, %v, want %v", len(page.Items), err, ErrTooFewOwners)
		}
		nodes[0].down, nodes[0].unresponsive = false, true
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if page, err := nodes[4].coord.Range(ctx, req); !errors.Is(err, ErrTooFewOwners) ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a silent owner: %d items, %v", len(page.Items), err)
		}
	})
}

// A page from an owner that is still streaming the range does not satisfy a range read. The
// coordinator asks a second owner, and waits a full hedge delay before it asks a third.
func TestRangeSkipsIncompleteOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 3)
		item, nodes := c.itemHeldBy(2, 3)
		hedgeDelay := nodes[0].coord.cluster.HedgeDelay(nodes[1].id)
		nodes[0].stillStreaming, nodes[0].delay, nodes[1].unresponsive = true, hedgeDelay/2, true
		began := time.Now()
		page, err := nodes[0].coord.Range(t.Context(), firstPageRequest(item, 1))
		if took, want := time.Since(began), hedgeDelay/2+hedgeDelay; err != nil ||
			len(page.Items) != 1 || took != want {
			t.Errorf("%d items after %v, %v; want 1 after %v", len(page.Items), took, err, want)
		}
	})
}

// TestRangeWritesBackLateOwnerState checks that agreement between an owner and a fallback does not
// prevent a write-back if the awaited owner disagrees.
func TestRangeWritesBackLateOwnerState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 5)
		item, nodes := c.itemAndNodes("p", 5)
		item.Sort = []byte("a")
		both := createVersionOn(causal.State{}, 9, 2000, testWrite(1, "x", causal.Past{}))
		nodes[0].merge(item, createVersionOn(causal.State{}, 8, 3000, testWrite(2, "y", causal.Past{})), ring.NodeID{})
		nodes[0].delay = 300 * time.Millisecond
		c.setHealth(nodes[2].id, Down)
		nodes[1].merge(item, both, ring.NodeID{})
		nodes[3].merge(item, both, nodes[2].id)
		page, err := nodes[3].coord.Range(t.Context(), firstPageRequest(item, 2))
		if err != nil || len(page.Items) != 1 || len(page.Items[0].State.Versions) != 2 {
			t.Fatalf("%+v, %v", page, err)
		}
		holders := 0
		for _, n := range []*fakeNode{nodes[0], nodes[1], nodes[3]} {
			if len(n.state(item).Versions) == 2 {
				holders++
			}
		}
		if holders < 2 {
			t.Errorf("%d hold the returned state, want 2", holders)
		}
	})
}

// TestReadWaitsForSoleSlowOwner checks that a read contacts the only live owner even if it is slow, because
// fallbacks cannot confirm absence.
func TestReadWaitsForSoleSlowOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t, 6)
		item, nodes := c.itemAndNodes("p", 6)
		nodes[0].merge(item, createVersionOn(causal.State{}, 9, 2000, testWrite(1, "v", causal.Past{})), ring.NodeID{})
		nodes[0].delay = 200 * time.Millisecond
		c.setHealth(nodes[0].id, Slow)
		c.setHealth(nodes[1].id, Down)
		c.setHealth(nodes[2].id, Down)
		got, err := nodes[4].coord.Get(t.Context(), GetRequest{Item: item, Group: 3, R: 1, Sync: true, Accepts: StaleValue})
		if err != nil || len(got.State.Versions) != 1 || got.Stale {
			t.Errorf("%+v, %v", got, err)
		}
	})
}

type hedgeCounter struct {
	noopMetrics
	n int
}

func (c *hedgeCounter) RecordHedgedRead() { c.n++ }

func TestRangeHedgingHasBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, hedges := newFakeCluster(t, 3), new(hedgeCounter)
		item, nodes := c.itemHeldBy(2, 3)
		nodes[0].coord.metrics = hedges
		hedgeDelay := nodes[0].coord.cluster.HedgeDelay(nodes[1].id)
		const numReads = 200
		slowestOfReads := func() (slowest time.Duration) {
			for range numReads {
				began := time.Now()
				if _, err := nodes[0].coord.Range(t.Context(), firstPageRequest(item, 2)); err != nil {
					t.Fatal(err)
				}
				slowest = max(slowest, time.Since(began))
				time.Sleep(time.Second) // lets the abandoned read end
			}
			return slowest
		}

		// On a saturated cluster, every large page is slower than the hedge delay.
		nodes[1].setFaults(2*hedgeDelay, false, false)
		nodes[2].setFaults(2*hedgeDelay, false, false)
		slowestOfReads()
		if want := hedge.Burst + int(numReads*hedge.DefaultShare); hedges.n < want-1 || hedges.n > want {
			t.Errorf("%d of %d slow reads were hedged, want %d", hedges.n, numReads, want)
		}

		nodes[1].setFaults(0, false, true)
		nodes[2].setFaults(0, false, false)
		nodes[0].coord.hedgeBudget = hedge.Budget{}
		if took, want := slowestOfReads(), hedgeDelay+maxBatchTimeout; took != want {
			t.Errorf("without a budget, a read beside a silent owner took %v, want %v", took, want)
		}
		if took := slowestOfReads(); took != hedgeDelay {
			t.Errorf("after hedged reads have won, a read beside a silent owner took %v, want %v", took, hedgeDelay)
		}
	})
}
