package replag

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// twoRegions simulates 299 peers, half of them 150 ms away. Of their answers, 2% take 1.5 s longer and 1% fail.
type twoRegions struct {
	ids []ring.NodeID

	mu      sync.Mutex
	rngs    map[ring.NodeID]*rand.Rand // one per peer, so that its draws do not depend on the order of the requests
	hung    ring.NodeID                // answers no request
	stuck   ring.NodeID                // has delivered no write since stuckAt
	stuckAt time.Time
}

func newTwoRegions() *twoRegions {
	r := &twoRegions{rngs: make(map[ring.NodeID]*rand.Rand)}
	for i := 1; i < 300; i++ {
		var id ring.NodeID
		binary.BigEndian.PutUint16(id[:], uint16(i))
		r.ids = append(r.ids, id)
		r.rngs[id] = rand.New(rand.NewPCG(1, uint64(i)))
	}
	return r
}

func (r *twoRegions) Alive(ring.NodeID) bool { return true }

func (r *twoRegions) Name(id ring.NodeID) string {
	return fmt.Sprint("n", binary.BigEndian.Uint16(id[:]))
}

func (r *twoRegions) ask(ctx context.Context, id ring.NodeID) (*peerpb.DeliveryReport, error) {
	r.mu.Lock()
	luck, delay := r.rngs[id].IntN(100), time.Millisecond
	report := &peerpb.DeliveryReport{WallMs: time.Now().UnixMilli(), PendingMs: 10}
	if id == r.stuck {
		report.PendingMs = time.Since(r.stuckAt).Milliseconds() + 1
	}
	if id == r.hung {
		delay = time.Hour
	}
	r.mu.Unlock()
	if binary.BigEndian.Uint16(id[:]) >= 150 {
		delay += 150 * time.Millisecond
	}
	if luck < 2 {
		delay += 1500 * time.Millisecond
	}
	if !workers.Sleep(ctx, delay) || luck == 2 {
		return nil, errors.New("no answer")
	}
	return report, nil
}

func TestBoundAmong300Nodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTwoRegions()
		c := newCollector(r, r.ask)
		defer c.requests.Wait()
		var bound time.Time
		var reason string
		pollFor := func(d time.Duration) (worstLag time.Duration) {
			for start := time.Now(); time.Since(start) < d; time.Sleep(pollInterval) {
				answers, silent := c.collect(t.Context(), r.ids)
				worstLag = max(worstLag, time.Since(bound))
				result := combine(&ring.Epoch{}, answers, silent)
				if reason = result.reason; result.beforeMs > bound.UnixMilli() {
					bound = time.UnixMilli(result.beforeMs)
				}
			}
			return worstLag
		}
		pollFor(10 * time.Second)
		if lag := pollFor(2 * time.Minute); lag > 10*time.Second {
			t.Errorf("the lag reached %v", lag)
		}

		r.mu.Lock()
		r.stuck, r.stuckAt = r.ids[200], time.Now()
		r.mu.Unlock()
		if pollFor(30 * time.Second); bound.After(r.stuckAt) {
			t.Errorf("the bound %v has passed a write from %v that is not delivered", bound, r.stuckAt)
		}

		hungAt := time.Now()
		r.mu.Lock()
		r.stuck, r.hung = ring.NodeID{}, r.ids[9]
		r.mu.Unlock()
		if pollFor(30 * time.Second); bound.After(hungAt) || reason != "no response from n10" {
			t.Errorf("%v after a node fell silent, the bound is %v later, and the reason is %q",
				time.Since(hungAt), bound.Sub(hungAt), reason)
		}
	})
}
