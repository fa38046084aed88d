package antientropy

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const maxReadsPerRebuiltItem = 2.5

// rebuildLoad is a data set in which groups of items share a partition key, and thus a Merkle leaf.
type rebuildLoad struct{ items, valueBytes, itemsPerLeaf int }

// newVersions returns merges that create the items, and merges that overwrite them. In a single
// partition, even a few items need several pages.
func (p *replicaPair) newVersions(load rebuildLoad, singlePartition bool) (old, current []storage.MergeRequest) {
	value := make([]byte, load.valueBytes)
	for n := 0; len(old) < load.items; n++ {
		if singlePartition && itemKey(bucketA, fmt.Sprint(n), "").Token>>(64-partitionBits) != 0 {
			continue
		}
		for i := range load.itemsPerLeaf {
			m := storage.MergeRequest{Key: itemKey(bucketA, fmt.Sprint(n), fmt.Sprint(i)), BypassCache: true}
			m.State = p.newState(string(value))
			old = append(old, m)
			p.hlc++
			m.State, _ = causal.Mint(causal.Siblings, m.State, 1, p.hlc, causal.Write{Value: value, Context: m.State.Context()})
			current = append(current, m)
		}
	}
	return old, current
}

// recordsRead returns the number of records that the stores have read.
func recordsRead(stores ...*storage.Store) (n float64) {
	synctest.Wait()
	for _, s := range stores {
		n += float64(s.Metrics().RecordsExamined)
	}
	return n
}

func TestRebuildReadsEachItemOnce(t *testing.T) {
	loads := map[string]rebuildLoad{
		"16 bytes": {1500, 16, 1}, "1 KiB": {2000, 1 << 10, 1}, "40 KiB": {100, 40 << 10, 1}, "large leaves": {2000, 16, 100},
	}
	for name, load := range loads {
		for behind, role := range []string{"initiator", "responder"} {
			for _, condition := range []string{"empty", "outdated"} {
				t.Run(fmt.Sprintf("%s/%s %s", name, condition, role), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { testRebuildReads(t, load, behind, condition == "outdated") })
				})
			}
		}
	}
}

func testRebuildReads(t *testing.T, load rebuildLoad, behind int, hasOldVersions bool) {
	p := newReplicaPair(t)
	old, current := p.newVersions(load, true)
	p.must(p.stores[1-behind].Merge(t.Context(), current)...)
	if hasOldVersions {
		p.must(p.stores[behind].Merge(t.Context(), old)...)
	}
	p.mutateReply = func(reply *peerpb.CompareItemsReply) {
		if n := len(reply.Items); n > maxBatchItems || (n-1)*load.valueBytes > maxBatchBytes {
			t.Errorf("a reply has %d items", n)
		}
	}
	before := recordsRead(p.stores[:]...)
	report := p.sync()
	perItem := (recordsRead(p.stores[:]...) - before) / float64(load.items)
	t.Logf("%.2f records per item, in %d messages", perItem, p.messageCount)
	if perItem > maxReadsPerRebuiltItem || report.Pushed != uint64(behind*load.items) {
		t.Errorf("read %.2f records per item, want at most %v: %v", perItem, maxReadsPerRebuiltItem, report)
	}
	for i, s := range p.stores {
		if n := s.Metrics().ItemCacheBytes; n != 0 {
			t.Errorf("the item cache of store %d has %d bytes", i, n)
		}
	}
	p.requireEqual()
}

// The responder returns at most 32 items per reply. The initiator's pages shrink to match.
func TestPagesFollowSmallReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, replyItems = 2000, 32
		p := newReplicaPair(t)
		old, current := p.newVersions(rebuildLoad{items, 16, 1}, true)
		p.must(p.stores[0].Merge(t.Context(), old)...)
		p.must(p.stores[1].Merge(t.Context(), current)...)
		p.mutateReply = func(reply *peerpb.CompareItemsReply) {
			if len(reply.Items) > replyItems {
				reply.Items, reply.Through = reply.Items[:replyItems], reply.Items[replyItems-1].Key
			}
		}
		before := recordsRead(p.stores[0])
		p.sync()
		if perItem := (recordsRead(p.stores[0]) - before) / items; perItem > maxReadsPerRebuiltItem {
			t.Errorf("the initiator read %.2f records per item", perItem)
		}
		p.requireEqual()
	})
}

// nearPair is a replicaPair whose messages take a millisecond, so that concurrent sessions interleave.
type nearPair struct{ *replicaPair }

func (p nearPair) Call(
	ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	time.Sleep(time.Millisecond)
	return p.replicaPair.Call(ctx, id, epoch, req)
}

func (p nearPair) Push(ctx context.Context, id ring.NodeID, items []storage.MergeRequest) []error {
	time.Sleep(time.Millisecond)
	return p.replicaPair.Push(ctx, id, items)
}

// Two sources that fill one replica at the same time share the work.
func TestTwoSourcesShareRebuild(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			const items = 1600
			pairs := []*replicaPair{newReplicaPair(t), newReplicaPair(t)}
			pairs[1].stores[1] = pairs[0].stores[1]
			stores := []*storage.Store{pairs[0].stores[0], pairs[1].stores[0], pairs[0].stores[1]}
			_, current := pairs[0].newVersions(rebuildLoad{items, 16, 1}, false)
			for _, p := range pairs {
				p.must(p.stores[0].Merge(t.Context(), slices.Clone(current))...)
			}
			before := recordsRead(stores...)
			var sessions sync.WaitGroup
			for i, p := range pairs {
				p.opts.Peer, p.opts.Rand = nearPair{p}, rand.New(rand.NewPCG(seed, uint64(i)))
				sessions.Go(func() {
					time.Sleep(time.Duration(i) * time.Millisecond / 2) // the sessions take turns
					if _, err := New(p.opts).Sync(t.Context(), responderID, Scope{}); err != nil {
						t.Error(err)
					}
				})
			}
			sessions.Wait()
			perItem := (recordsRead(stores...) - before) / items
			t.Logf("%.2f records per item", perItem)
			if perItem > maxReadsPerRebuiltItem {
				t.Errorf("seed %d: read %.2f records per item, want at most %v", seed, perItem, maxReadsPerRebuiltItem)
			}
			pairs[0].requireEqual()
		})
	}
}

// Both sides keep the records that they have listed. A write that follows the listing must survive the
// merge into such a record.
func TestWriteAfterListingSurvives(t *testing.T) {
	for behind := range 2 {
		p := newReplicaPair(t)
		old, current := p.newVersions(rebuildLoad{20, 16, 1}, true)
		p.must(p.stores[behind].Merge(t.Context(), old)...)
		p.must(p.stores[1-behind].Merge(t.Context(), current)...)
		k := old[7].Key
		p.mutateReply = func(*peerpb.CompareItemsReply) {
			p.mutateReply = nil
			sibling := storage.MergeRequest{Key: k, State: p.newState("sibling"), BypassCache: true}
			p.must(p.stores[behind].Merge(t.Context(), []storage.MergeRequest{sibling})...)
		}
		p.sync()
		if state, err := p.stores[behind].Get(t.Context(), k); err != nil || len(state.Versions) != 2 {
			t.Errorf("store %d has %v, error %v; want the repaired version and its sibling", behind, state, err)
		}
	}
}

func TestScheduledSessionSkipsRunningRebuild(t *testing.T) {
	p := newReplicaPair(t)
	_, current := p.newVersions(rebuildLoad{10, 16, 1}, true)
	p.must(p.stores[1].Merge(t.Context(), current)...)
	p.must(p.stores[0].WatermarkStore().Set(t.Context(), partitionBits, []storage.Watermarks{{Group: 3, Rebuilding: true}}))
	r := New(p.opts)
	endPass := r.BeginRebuildPass()
	p.must(r.runScheduled(t.Context(), responderID))
	if n := r.Stats().FetchedItems; n != 0 {
		t.Errorf("fetched %d items during a pass of the rebuild", n)
	}
	endPass()
	p.must(r.runScheduled(t.Context(), responderID))
	p.requireEqual()
}
