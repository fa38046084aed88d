package integration

import (
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	mathrand "math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

var (
	freshnessOps  = flag.Int("ops", 0, "successful operations of TestFreshness; 0: 6,000")
	freshnessSeed = flag.Uint64("seed", 1, "seed of TestFreshness")
)

// Parameters of TestFreshness.
const (
	freshnessWriters     = 12
	freshnessReaders     = 12
	freshnessTimeout     = time.Second // per attempt
	freshnessMaxAttempts = 3           // maximum attempts per write
	writesPerItem        = 60          // limits the causal history, which grows with overwrites
	freshnessMaxSkew     = 100 * time.Millisecond
)

// TestFreshness checks three invariants of strict quorums with R+W>N: a read that starts after a
// write was acknowledged returns that write or a successor, reads are monotonic, and a rejected
// write is never visible. It injects partitions, latency, crashes and clock skew within the maximum
// offset. Siblings are allowed after a write with an unknown outcome.
func TestFreshness(t *testing.T) {
	long.Test(t)
	ops := *freshnessOps
	if ops == 0 {
		ops = 6_000
	}
	seed := *freshnessSeed
	t.Logf("%d operations, seed %d", ops, seed)
	c := newCluster(t, testcluster.Options{})
	rng := mathrand.New(mathrand.NewPCG(seed, 0))
	for i := range c.Size() {
		c.SetClockOffset(i, time.Duration(rng.Int64N(int64(2*freshnessMaxSkew)))-freshnessMaxSkew)
	}
	f := &freshnessWorkload{c: c, targetOps: int64(ops), items: make([]atomic.Pointer[trackedItem], freshnessWriters)}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var workers, faults sync.WaitGroup
	start := time.Now()
	for w := range freshnessWriters {
		f.items[w].Store(newTrackedItem(w, 0))
		workers.Go(func() { f.runWriter(w, mathrand.New(mathrand.NewPCG(seed, uint64(1+w)))) })
	}
	for r := range freshnessReaders {
		workers.Go(func() { f.runReader(mathrand.New(mathrand.NewPCG(seed, uint64(100+r)))) })
	}
	faults.Go(func() { f.injectFaults(ctx, rng) })
	workers.Wait()
	cancel()
	faults.Wait()
	t.Logf("%v: writes %d acknowledged, %d refused, %d unknown; reads %d answered, %d failed; with siblings %d; faults: %d cuts, %d delays, %d crashes",
		time.Since(start).Round(time.Millisecond), f.ackedWrites.Load(), f.rejectedWrites.Load(),
		f.unknownWrites.Load(), f.successfulReads.Load(), f.failedReads.Load(),
		f.siblingReads.Load(), f.netPartitions.Load(), f.delays.Load(), f.crashes.Load())
	f.finalCheck(t)
}

// trackedItem is an item's key and its operation history.
type trackedItem struct {
	key     *pb.ItemKey
	history *itemHistory
}

func newTrackedItem(writer, n int) *trackedItem {
	return &trackedItem{key: key(fmt.Sprintf("w%d-%d", writer, n), ""), history: newItemHistory()}
}

type freshnessWorkload struct {
	c             *cluster
	targetOps     int64
	successfulOps atomic.Int64 // operations that succeeded
	items         []atomic.Pointer[trackedItem]

	mu           sync.Mutex
	retiredItems []*trackedItem // items that are no longer written
	violations   int
	stop         atomic.Bool

	ackedWrites, rejectedWrites, unknownWrites, successfulReads, failedReads, siblingReads atomic.Int64

	netPartitions, delays, crashes atomic.Int64
}

// shouldContinue reports whether to continue. Unless stopped early, the run lasts until it has completed the
// requested operations and injected at least one partition and one crash.
func (f *freshnessWorkload) shouldContinue() bool {
	return (f.successfulOps.Load() < f.targetOps || f.netPartitions.Load() == 0 || f.crashes.Load() == 0) &&
		!f.stop.Load()
}

// reportViolation reports a non-nil err as an invariant violation, and stops the run after five.
func (f *freshnessWorkload) reportViolation(item *trackedItem, err error) {
	if err == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.c.t.Errorf("item %q: %v", item.key.GetPartitionKey(), err)
	if f.violations++; f.violations >= 5 {
		f.stop.Store(true)
	}
}

// runWriter is the loop of writer w. It writes increasing numbers to one item after another.
func (f *freshnessWorkload) runWriter(w int, rng *mathrand.Rand) {
	for n := 0; f.shouldContinue(); n++ {
		if n > 0 {
			last := f.items[w].Swap(newTrackedItem(w, n))
			f.mu.Lock()
			f.retiredItems = append(f.retiredItems, last)
			f.mu.Unlock()
		}
		f.writeItem(f.items[w].Load(), rng)
	}
}

func (f *freshnessWorkload) writeItem(item *trackedItem, rng *mathrand.Rand) {
	var token []byte // causal context covering the writes in seen
	var seen []int
	for n := 1; n <= writesPerItem && f.shouldContinue(); n++ {
		item.history.beginWrite(n, seen)
		resp, outcome := f.put(item, n, token, rng)
		switch {
		case outcome == nil && len(resp.GetContext()) > 0:
			token, seen = resp.GetContext(), []int{n}
			continue
		case outcome != nil && rng.IntN(2) == 0:
			continue // keep the old context, possibly creating a sibling
		}
		if got, returned, ok := f.readOnce(item, rng); ok && len(returned) > 0 {
			token, seen = got.GetContext(), returned
		}
	}
}

// put writes one number. It retries failures with the same request ID, up to the attempt limit.
func (f *freshnessWorkload) put(item *trackedItem, n int, token []byte, rng *mathrand.Rand) (*pb.PutResponse, error) {
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		f.reportViolation(item, err)
	}
	req := &pb.PutRequest{
		Key: item.key, Value: []byte(strconv.Itoa(n)), Context: token, RequestId: id[:],
		Options: &pb.WriteOptions{W: levelQuorum, Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
	}
	unknown, last := false, error(nil)
	for range freshnessMaxAttempts {
		ctx, cancel := context.WithTimeout(context.Background(), freshnessTimeout)
		resp, err := f.c.KV(rng.IntN(f.c.Size())).Put(ctx, req)
		cancel()
		if err == nil {
			item.history.recordAck(n)
			f.ackedWrites.Add(1)
			f.successfulOps.Add(1)
			return resp, nil
		}
		unknown = unknown || !definitelyNotApplied(err)
		last = err
		time.Sleep(time.Duration(rng.IntN(20)) * time.Millisecond)
	}
	if unknown {
		f.unknownWrites.Add(1)
		return nil, last
	}
	f.rejectedWrites.Add(1)
	f.reportViolation(item, item.history.recordRejection(n))
	return nil, last
}

// definitelyNotApplied reports whether an error guarantees that the write was not applied.
func definitelyNotApplied(err error) bool {
	switch reasonOf(err) {
	case "QUORUM_UNAVAILABLE", "NOT_READY", "OVERLOADED", "CLOCK_OFFSET":
		return true
	default:
		return false
	}
}

func (f *freshnessWorkload) runReader(rng *mathrand.Rand) {
	for f.shouldContinue() {
		item := f.items[rng.IntN(len(f.items))].Load()
		f.mu.Lock()
		if len(f.retiredItems) > 0 && rng.IntN(10) == 0 {
			item = f.retiredItems[rng.IntN(len(f.retiredItems))]
		}
		f.mu.Unlock()
		if _, _, ok := f.readOnce(item, rng); !ok {
			time.Sleep(time.Duration(rng.IntN(20)) * time.Millisecond)
		}
	}
}

// readOnce reads an item at quorum and checks the result against its history.
func (f *freshnessWorkload) readOnce(item *trackedItem, rng *mathrand.Rand) (*pb.GetResponse, []int, bool) {
	required := item.history.requiredWrites()
	ctx, cancel := context.WithTimeout(context.Background(), freshnessTimeout)
	defer cancel()
	got, err := f.c.KV(rng.IntN(f.c.Size())).Get(ctx, &pb.GetRequest{
		Key: item.key, Options: &pb.ReadOptions{R: levelQuorum, Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
	})
	if err != nil {
		f.failedReads.Add(1)
		return nil, nil, false
	}
	var returned []int
	for _, v := range got.GetVersions() {
		n, err := strconv.Atoi(string(v.GetValue()))
		if err != nil {
			f.reportViolation(item, err)
		}
		returned = append(returned, n)
	}
	f.reportViolation(item, item.history.checkRead(required, returned))
	f.successfulReads.Add(1)
	f.successfulOps.Add(1)
	if len(returned) > 1 {
		f.siblingReads.Add(1)
	}
	return got, returned, true
}

// injectFaults injects and heals faults until ctx is done. Before returning, it heals the network and
// restarts the crashed nodes.
func (f *freshnessWorkload) injectFaults(ctx context.Context, rng *mathrand.Rand) {
	var down []int
	defer func() {
		f.c.Heal()
		f.restart(down)
	}()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(100+rng.IntN(400)) * time.Millisecond):
		}
		if len(down) > 1 { // few operations succeed with several nodes down
			f.restart(down)
			down = nil
		}
		switch order := rng.Perm(f.c.Size()); rng.IntN(10) {
		case 0:
			f.c.CutLink(order[0], order[1])
			f.netPartitions.Add(1)
		case 1:
			f.c.CutLinkBothWays(order[0], order[1])
			f.netPartitions.Add(1)
		case 2: // delay each of one node's outgoing links by a different amount
			for _, to := range order[1:] {
				f.c.SetLinkDelay(order[0], to, time.Duration(rng.IntN(150))*time.Millisecond)
			}
			f.delays.Add(1)
		case 3, 4, 5:
			if len(down) > 0 {
				f.restart(down)
				down = nil
				break
			}
			down = order[:1]
			if rng.IntN(3) == 0 {
				down = order[:3] // may include every replica of a write
			}
			var crashing sync.WaitGroup
			for _, i := range down {
				crashing.Go(func() { f.c.Crash(i) })
			}
			crashing.Wait()
			f.crashes.Add(int64(len(down)))
		default:
			f.c.Heal()
		}
	}
}

func (f *freshnessWorkload) restart(nodes []int) {
	for _, i := range nodes {
		if err := f.c.TryStart(i); err != nil {
			f.c.t.Errorf("restart %s: %v", f.c.Name(i), err)
			f.stop.Store(true)
		}
	}
}

// finalCheck reads every item again after all faults have healed.
func (f *freshnessWorkload) finalCheck(t *testing.T) {
	f.c.WaitReady()
	for w := range f.items {
		f.retiredItems = append(f.retiredItems, f.items[w].Load())
	}
	rng := mathrand.New(mathrand.NewPCG(1, 1))
	for _, item := range f.retiredItems {
		f.c.Eventually("a last read of every item", func() bool { _, _, ok := f.readOnce(item, rng); return ok })
	}
	if t.Failed() {
		t.Log("see above for the seed")
	}
}
