package kv

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A read that started before a waiter registered may return a version older than the one that the
// waiter knows. It must not be reported as a change.
func TestWaiterIgnoresEarlierReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w WaitRegistry
		item := causal.ItemKey{Bucket: 1, Partition: []byte("k")}
		now := causal.HLC(1) // timestamp of the item's latest write
		reads := 0
		read := func() (pollResult, error) {
			reads++
			found := pollResult{current: &pb.Version{Dot: &pb.Dot{Hlc: uint64(now)}}, nextPollDelay: time.Minute}
			time.Sleep(time.Second) // simulate the reply's latency
			return found, nil
		}
		await := func(known causal.HLC) <-chan causal.HLC {
			result := make(chan causal.HLC, 1)
			go func() {
				found, err := w.await(t.Context(), item, causal.Dot{HLC: known}, read)
				if err != nil {
					t.Error(err)
				}
				result <- found.dot().HLC
			}()
			synctest.Wait()
			return result
		}
		first := await(1)
		now = 2 // the in-flight read misses this write
		second := await(2)
		if got := <-first; got != 2 {
			t.Errorf("the first waiter got version %d", got)
		}
		time.Sleep(10 * time.Second)
		select {
		case got := <-second:
			t.Fatalf("the second waiter got version %d although nothing changed", got)
		default:
		}
		before := reads
		now = 3
		w.OnAccepted(causal.ItemKey{Bucket: 1, Partition: []byte("other")})
		w.OnAccepted(item)
		if got := <-second; got != 3 || reads != before+1 {
			t.Errorf("the second waiter got version %d after %d reads", got, reads-before)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if found, err := w.await(ctx, item, causal.Dot{HLC: 3}, read); found != nil || err != nil {
			t.Errorf("a timed-out waiter got %v, %v", found, err)
		}
		w.pollers.Wait()
		if w.numItems.Load() != 0 || len(w.items) != 0 {
			t.Errorf("%d items remain registered without waiters", len(w.items))
		}
	})
}
