package kv

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"math"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/sessiontoken"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestIncrementCoalescer(t *testing.T) {
	type call struct {
		at, timeout, cancelAfter time.Duration // in milliseconds; zero timeouts are long
		delta                    int64
		want                     pb.Reason
	}
	for name, test := range map[string]struct {
		exclusive   bool
		writeTime   time.Duration
		calls       []call
		wantSums    []int64
		wantWriters int
	}{
		"each call keeps its deadline": {
			writeTime: 100 * time.Millisecond, wantSums: []int64{1, 1100}, wantWriters: 1,
			calls: []call{
				{delta: 1},
				{at: 1, delta: 10, timeout: 50, want: pb.Reason_REASON_OVERLOADED},
				{at: 2, delta: 100, timeout: 150, want: pb.Reason_REASON_OUTCOME_UNKNOWN},
				{at: 3, delta: 1000},
			},
		},
		"the sender disconnects": {
			writeTime: 100 * time.Millisecond, wantSums: []int64{1, 110}, wantWriters: 1,
			calls: []call{{delta: 1}, {at: 1, delta: 10}, {at: 2, delta: 100, cancelAfter: 150}},
		},
		"overflow": {
			writeTime: 100 * time.Millisecond, wantSums: []int64{1, math.MaxInt64, 2}, wantWriters: 1,
			calls: []call{{delta: 1}, {at: 1, delta: math.MaxInt64}, {at: 2, delta: 2}},
		},
		"a stalled write is overtaken": {
			writeTime: 5000 * time.Millisecond, wantSums: []int64{1, 110}, wantWriters: 2,
			calls: []call{{delta: 1}, {at: 1, delta: 10}, {at: 600, delta: 100}},
		},
		"exclusive": {
			exclusive: true, writeTime: 100 * time.Millisecond, wantSums: slices.Repeat([]int64{1}, 20), wantWriters: maxWritersPerQueue,
			calls: slices.Repeat([]call{{delta: 1}}, 20),
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var sums []int64
			busyUntil := map[*counterWriter]time.Time{}
			send := func(ctx context.Context, b *incrementBatch) (*pb.PutResponse, error) {
				w := b.writer
				mu.Lock()
				if busyUntil[w].After(time.Now()) {
					t.Errorf("%s: two writes share a writer", name)
				}
				busyUntil[w] = time.Now().Add(test.writeTime)
				sums = append(sums, b.sum)
				mu.Unlock()
				workers.Sleep(ctx, test.writeTime)
				return &pb.PutResponse{}, ctx.Err()
			}
			var c incrementCoalescer
			var running sync.WaitGroup
			for _, call := range test.calls {
				running.Go(func() {
					time.Sleep(call.at * time.Millisecond)
					ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(call.timeout*time.Millisecond, time.Hour))
					defer cancel()
					if call.cancelAfter > 0 {
						time.AfterFunc(call.cancelAfter*time.Millisecond, cancel)
					}
					_, _, err := c.add(ctx, incrementQueueKey{exclusive: test.exclusive}, call.delta, send)
					var got pb.Reason
					if err != nil {
						got = rpcerr.From(err).Reason
					}
					if got != call.want {
						t.Errorf("%s: adding %d returned %v, want %v", name, call.delta, err, call.want)
					}
				})
			}
			running.Wait()
			if !slices.Equal(sums, test.wantSums) || len(busyUntil) != test.wantWriters {
				t.Errorf("%s: %d writers sent %v, want %d and %v", name, len(busyUntil), sums, test.wantWriters, test.wantSums)
			}
		})
	}
}

func TestIncrementCoalescerEvictsColdCounters(t *testing.T) {
	var c incrementCoalescer
	writerOf := func(counter uint32) (used *counterWriter) {
		var key incrementQueueKey
		binary.BigEndian.PutUint32(key.digest[:], counter)
		_, _, _ = c.add(t.Context(), key, 1, func(_ context.Context, b *incrementBatch) (*pb.PutResponse, error) {
			used = b.writer
			return nil, nil
		})
		return used
	}
	hot := writerOf(0)
	for i := range uint32(maxIdleIncrementQueues + 200) {
		writerOf(i)
		if i%100 == 0 && writerOf(0) != hot {
			t.Fatalf("the hot counter lost its writer after %d other counters", i)
		}
	}
	if len(c.queues) != maxIdleIncrementQueues {
		t.Errorf("got %d queues, want %d", len(c.queues), maxIdleIncrementQueues)
	}
}

func TestIncrementsWithDifferentOptionsAreNotCombined(t *testing.T) {
	b := &metadata.Bucket{ID: 1}
	seen := map[incrementQueueKey]bool{}
	for _, w := range []*write{
		{bucket: b}, {bucket: &metadata.Bucket{ID: 2}},
		{bucket: b, PutRequest: coordinator.PutRequest{W: 1}},
		{bucket: b, PutRequest: coordinator.PutRequest{Strict: true}},
		{bucket: b, PutRequest: coordinator.PutRequest{Sync: true}},
		{bucket: b, options: &pb.WriteOptions{Datacenter: "east"}},
		{bucket: b, PutRequest: coordinator.PutRequest{Item: causal.ItemKey{Partition: []byte("k")}}},
		{bucket: b, PutRequest: coordinator.PutRequest{Item: causal.ItemKey{Sort: []byte("k")}}},
	} {
		if seen[incrementQueueKeyOf(w)] {
			t.Errorf("%+v shares a queue", w)
		}
		seen[incrementQueueKeyOf(w)] = true
	}
	for _, w := range []*write{
		{bucket: b, PutRequest: coordinator.PutRequest{Explain: true}},
		{bucket: b, PutRequest: coordinator.PutRequest{SessionToken: new(sessiontoken.Token)}},
	} {
		if !incrementQueueKeyOf(w).exclusive {
			t.Errorf("%+v may share a write", w)
		}
	}
}

func TestCounterWriterTotals(t *testing.T) {
	var w counterWriter
	var previous causal.Tally
	for i, step := range []struct {
		second, sum int64
		err         error
		wantTotal   int64
		wantNewID   bool
	}{
		{0, 1, nil, 1, true},
		{0, 10, rpcerr.NotReady("rejected"), 11, false},
		{0, 100, unconfirmedIncrementError(), 101, false},
		{10, 1000, nil, 1101, false},
		{11, 1, unconfirmedIncrementError(), 1, true}, // the first ID has expired
		{551, 1, unconfirmedIncrementError(), 2, false},
		{552, 1, nil, 1, true}, // unknown outcomes do not pass to the next ID
		{552, math.MaxInt64, nil, math.MaxInt64, true},
		{400, -1, causal.ErrWriterClosed, -1, true}, // the clock stepped back
		{400, 1, nil, 1, true},
	} {
		id, err := causal.NewRequestID(1e12+step.second*1000, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
		got := w.nextTally(id, step.sum)
		w.recordOutcome(got, step.err)
		newID := got.Writer != previous.Writer
		reusesSequence := !newID && got.Sequence <= previous.Sequence
		if got.Total != step.wantTotal || newID != step.wantNewID || reusesSequence {
			t.Errorf("step %d: got %+v after %+v, want %+v", i, got, previous, step)
		}
		previous = got
	}
}
