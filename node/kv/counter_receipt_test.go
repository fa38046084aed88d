package kv

import (
	"context"
	"crypto/rand"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A caller leaves with a receipt while its write is in flight. The writer's next tally must match that
// receipt exactly if it includes the increment.
func TestEarlyReceiptMatchesOnlyCountedIncrement(t *testing.T) {
	for name, test := range map[string]struct {
		outcome     error
		wantCounted bool
	}{
		"acknowledged": {nil, true},
		"unknown":      {unconfirmedIncrementError(), true},
		"rejected":     {rpcerr.NotReady("rejected"), false},
	} {
		synctest.Test(t, func(t *testing.T) {
			var last causal.Tally
			send := func(_ context.Context, b *incrementBatch) (_ *pb.PutResponse, err error) {
				id, _ := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
				last = b.nextTally(id)
				time.Sleep(100 * time.Millisecond)
				if len(b.members) > 1 {
					err = test.outcome
				}
				b.recordOutcome(last, err)
				return nil, err
			}
			var c incrementCoalescer
			add := func(delta int64, timeout time.Duration) causal.Receipt {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				_, receipt, _ := c.add(ctx, incrementQueueKey{}, delta, send)
				return receipt
			}
			var running sync.WaitGroup
			running.Go(func() { add(0, time.Hour) })
			synctest.Wait()
			running.Go(func() { add(0, time.Hour) })
			receipt := add(1, 150*time.Millisecond)
			running.Wait()
			add(0, time.Hour)

			now := causal.NewHLC(time.Now().UnixMilli(), 0)
			v, _, err := causal.WriteCounter(causal.State{}, 1, now, causal.Write{Counter: &causal.CounterWrite{Tally: last}}, 0)
			_, found := receipt.FindTally(causal.State{Versions: []causal.Version{v}})
			if counted := last.Total == 1; err != nil || found != test.wantCounted || counted != test.wantCounted {
				t.Errorf("%s: the next tally is %+v, and matches the receipt: %t (%v)", name, last, found, err)
			}
		})
	}
}

func TestWriterEndsAtLastReceiptSequence(t *testing.T) {
	id, _ := causal.NewRequestID(1e12, rand.Reader)
	w := counterWriter{causal.Tally{Writer: id, Sequence: causal.MaxReceiptSequence, Total: 5}}
	if got := w.nextTally(id, 1); got.Writer == id || got.Sequence != 1 || got.Total != 1 {
		t.Errorf("got %+v, want the first tally of a new writer", got)
	}
}

func TestUnconfirmedTalliesAreBounded(t *testing.T) {
	var u unconfirmedTallies
	w := &write{bucket: &metadata.Bucket{ID: 1}}
	const last = 2 * maxUnconfirmedTallies
	for i := range uint64(last) {
		u.add(w, causal.Tally{Sequence: i + 1})
	}
	for sequence, want := range map[uint64]bool{last: true, last - maxUnconfirmedTallies/2: true, last - maxUnconfirmedTallies: false} {
		if _, found := u.find(w, causal.NewReceipt(causal.Tally{Sequence: sequence}, 1)); found != want {
			t.Errorf("tally %d is remembered: %t, want %t", sequence, found, want)
		}
	}
}
