package transfer

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// distantMembers places every source in another datacenter.
type distantMembers struct{ Members }

func (distantMembers) IsDistant(ring.NodeID) bool { return true }

// A stream that can only retry must not hold up anti-entropy and handovers, although it receives replies.
func TestRetriesDoNotCountAsMoving(t *testing.T) {
	for name, block := range map[string]func(*streamFixture){
		// The new owner discards every item, until a watermark round has advanced the sources.
		"sources behind": func(r *streamFixture) { r.setWatermarks(r.store, 0, r.hlc) },
		"distant sources refuse": func(r *streamFixture) {
			r.opts.Members = distantMembers{r}
			r.interceptReply = func(_ ring.NodeID, _ *peerpb.PullRangeReply, err *error) {
				time.Sleep(time.Second)
				*err = ErrRebuilding
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithFixture(t, func(t *testing.T, r *streamFixture) {
				r.fillSourcesWith(30, 10)
				block(r)
				s := r.newStreamer()
				ctx, cancel := context.WithCancel(t.Context())
				var running sync.WaitGroup
				running.Go(func() { _ = s.Stream(ctx, 6, []Task{r.streamTask}) })
				movesWithin := func(d time.Duration) (moved bool) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
						moved = moved || s.activity.isMoving()
					}
					return moved
				}
				if !movesWithin(3 * maxFetchPause) {
					t.Error("the first reads did not count as moving")
				}
				if movesWithin(3 * maxBackoff) {
					t.Error("the retries count as moving")
				}
				cancel()
				running.Wait()
				if len(r.requests) <= 2*len(r.sources) || r.isRangeComplete() {
					t.Errorf("the stream did not keep retrying: %d requests", len(r.requests))
				}
			})
		})
	}
}
