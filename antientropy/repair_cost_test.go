package antientropy

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/storage"
)

// With ten times the older items, the first repair after a restart costs at most 1.5 times as much.
func TestRepairCostFollowsDifferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var costs [2]map[string]int64
		for i, n := range []int{1000, 10_000} {
			p := newWidePair(t, n, 512)
			for d := range 10 {
				p.put(wideKey(d*n/10), p.newState("new"), d%2)
			}
			time.Sleep(time.Minute)
			report, bytesRead := p.measuredSync()
			if report.Fetched != 10 || report.Pushed != 5 {
				t.Errorf("fetched %d and pushed %d items, want 10 and 5", report.Fetched, report.Pushed)
			}
			costs[i] = map[string]int64{
				"bytes read": bytesRead, "items compared": int64(report.Items),
				"bytes sent": p.overheadBytes, "requests": int64(p.messageCount),
			}
			t.Logf("%d items: %v", n, costs[i])
			p.requireEqual()
		}
		for name, small := range costs[0] {
			if large := costs[1][name]; small == 0 || 2*large > 3*small {
				t.Errorf("%s: %d, and %d with ten times the items", name, small, large)
			}
		}
	})
}

var (
	olderItemsFlag = flag.Int("older-items", 20_000, "the items that TestRepairBesideWrites loads")
	writeTimeFlag  = flag.Duration("write-time", 2500*time.Millisecond, "how long it writes before the repair")
)

// Four leaves receive 1,000 writes a second, which reach the responder 5 ms late, also during the repair.
func TestRepairBesideWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const leaves, lag, missedOneIn = 4, 5, 100
		n := *olderItemsFlag
		key := func(i int) storage.Key { return itemKey(bucketA, fmt.Sprint(i*leaves/n), fmt.Sprintf("%08d", i)) }
		p := newLoadedPair(t, 0, func(p *replicaPair, s *storage.Store) {
			merges, state := make([]storage.MergeRequest, 0, 50_000), p.newState("sixteen bytes...")
			for i := range n {
				merges = append(merges, storage.MergeRequest{Key: key(i), State: state, Background: true})
				if len(merges) == cap(merges) || (i+1)%(n/leaves) == 0 {
					errs, commit := s.StartBulkMerge(t.Context(), merges)
					p.must(append(errs, commit.Wait(t.Context()))...)
					merges = merges[:0]
				}
			}
		})
		p.opts.Peer = nearPair{p}
		rng := rand.New(rand.NewPCG(1, 2))
		var inFlight []storage.MergeRequest
		deliver := func(keep int) {
			for ; len(inFlight) > keep; inFlight = inFlight[1:] {
				p.put(inFlight[0].Key, inFlight[0].State, 1)
			}
		}
		write := func(isMissed bool) {
			m := storage.MergeRequest{Key: key(rng.IntN(n)), State: p.newState("new")}
			if p.put(m.Key, m.State, 0); !isMissed {
				inFlight = append(inFlight, m)
			}
			deliver(lag)
			time.Sleep(time.Millisecond)
		}
		numWrites := int(writeTimeFlag.Milliseconds())
		for i := range numWrites {
			write(i%missedOneIn == 0)
		}
		var writer sync.WaitGroup
		stop := make(chan struct{}, 1)
		writer.Go(func() {
			for len(stop) == 0 {
				write(false)
			}
		})
		report, bytesRead := p.measuredSync()
		stop <- struct{}{}
		writer.Wait()
		deliver(0)
		missed := numWrites / missedOneIn
		t.Logf("%d items, %d missed writes: read %d bytes per missed write; %d requests with %d bytes besides items",
			n, missed, bytesRead/int64(missed), p.messageCount, p.overheadBytes)
		if int(report.Items) > missed+10*leaves*lag {
			t.Errorf("compared %d items for %d missed writes", report.Items, missed)
		}
		if report := p.sync(); report.PartitionsDiffered != 0 {
			t.Errorf("the replicas still differed: %v", report)
		}
	})
}

const largeValueBytes = 100_000

// newLargeValuePair returns equal replicas with large values in a leaf that has no log.
func newLargeValuePair(t *testing.T) *replicaPair {
	return newLoadedPair(t, 0, func(p *replicaPair, s *storage.Store) {
		for i := range 15 {
			m := storage.MergeRequest{Key: wideKey(i), State: p.newState(string(make([]byte, largeValueBytes)))}
			p.must(s.Merge(t.Context(), []storage.MergeRequest{m})...)
		}
	})
}

func TestRepairLoadsOnlyDifferingValues(t *testing.T) {
	for side := range 2 {
		synctest.Test(t, func(t *testing.T) {
			p := newLargeValuePair(t)
			p.put(wideKey(100), p.newState("small"), side)
			if _, read := p.measuredSync(); read >= largeValueBytes {
				t.Errorf("replica %d: the repair of a small item read %d bytes", side, read)
			}
			p.must(p.stores[side].FaultInjector().InjectLoss(t.Context(), wideKey(7), false))
			if _, read := p.measuredSync(); read >= 2*largeValueBytes {
				t.Errorf("replica %d: the repair of one large item read %d bytes", side, read)
			}
			state, err := p.stores[side].Get(t.Context(), wideKey(7))
			if p.must(err); state.ValueBytes() != largeValueBytes {
				t.Errorf("replica %d received a value of %d bytes", side, state.ValueBytes())
			}
			p.requireEqual()
		})
	}
}

func TestCorruptValueWithIntactSummaryIsUnresolved(t *testing.T) {
	for side := range 2 {
		synctest.Test(t, func(t *testing.T) {
			p := newLargeValuePair(t)
			p.must(p.stores[side].FaultInjector().InjectCorruption(t.Context(), wideKey(7)))
			p.must(p.stores[1-side].FaultInjector().InjectLoss(t.Context(), wideKey(7), false))
			if report := p.sync(); len(report.Doubtful) != 1 || report.Fetched+report.Pushed != 0 {
				t.Errorf("corrupt on replica %d: want one unresolved partition and no transfer: %v", side, report)
			}
		})
	}
}

func TestReadsCountTowardThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 16 << 20
		p := newWidePair(t, 8000, 1<<20)
		p.opts.Budget = budget.New(budget.Settings{RepairRate: rate, MaxSlowdown: 2, Now: time.Now})
		// Slow clients keep the throttle below the configured rate.
		ctx, cancel := context.WithCancel(t.Context())
		var background sync.WaitGroup
		defer background.Wait()
		defer cancel()
		background.Go(func() { p.opts.Budget.RunThrottle(ctx) })
		background.Go(func() {
			for workers.Sleep(ctx, 10*time.Millisecond) {
				p.opts.Budget.ObserveLatency(time.Millisecond)
				p.opts.Budget.ReportPeerClientsSlow()
			}
		})
		time.Sleep(time.Minute)
		p.put(wideKey(0), p.newState("v"), 0)
		before, reduced := p.stores[0].Metrics().BytesRead, p.opts.Budget.RepairRate()
		_, err := New(p.opts).Sync(t.Context(), responderID, Scope{Group: 3, Partitions: p.plan.Groups[0].Partitions})
		p.must(err)
		read := p.stores[0].Metrics().BytesRead - before
		if got := p.opts.Budget.ThrottledTime(); got.Seconds() < float64(read)/reduced/2 {
			t.Errorf("reading %d bytes at %v a second waited only %v", read, reduced, got)
		}
	})
}
