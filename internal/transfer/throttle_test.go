package transfer

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// streamUnderSlowClients streams from one source whose clients are slow. It returns the rate in bytes per
// second.
func (r *streamFixture) streamUnderSlowClients(floor int64) float64 {
	r.streamTask.NumRequiredSources = 1
	r.opts.Budget = budget.New(budget.Settings{StreamRate: 50 << 20, StreamFloor: floor, Now: time.Now})
	r.interceptReply = func(_ ring.NodeID, page *peerpb.PullRangeReply, _ *error) {
		page.Clients, page.Slow = true, true
	}
	began := time.Now()
	p := r.streamToEnd()
	return float64(p.Progress().BytesSinceStartup) / time.Since(began).Seconds()
}

// Slow clients hold streaming at the floor. The request limit does not slow even the smallest items further.
func TestStreamKeepsFloor(t *testing.T) {
	const floor = 2 << 20
	for size, items := range map[int]int{16: 45_000, 1 << 10: 4000} {
		runWithFixture(t, func(t *testing.T, r *streamFixture) {
			r.fillSourcesWith(items, size)
			if rate := r.streamUnderSlowClients(floor); rate < 0.95*floor || rate > 1.2*floor {
				t.Errorf("items of %d bytes: %.0f bytes/s, want %d", size, rate, floor)
			}
		})
	}
}

// Items that both nodes read count toward the request limit, although their states are not sent.
func TestOmittedItemsAreThrottled(t *testing.T) {
	runWithFixture(t, func(t *testing.T, r *streamFixture) {
		r.opts.Budget = budget.New(budget.Settings{StreamRate: 1 << 20, StreamFloor: 1 << 20, Now: time.Now})
		sr := sourceReader{streamer: r.newStreamer()}
		page := &peerpb.PullRangeReply{Items: make([]*peerpb.ComparedItem, MaxPageItems)}
		began := time.Now()
		for range 9 {
			if err := sr.throttlePage(t.Context(), page, 0); err != nil {
				t.Fatal(err)
			}
		}
		if took := time.Since(began); took < 2*time.Second {
			t.Errorf("nine pages of matching items took %v, want at least 2s", took)
		}
	})
}
