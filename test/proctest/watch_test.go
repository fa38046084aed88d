//go:build unix

package proctest

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/test/probe"
)

// detectionTimes records when the surviving nodes detected a failure.
type detectionTimes struct {
	// The times at which the last survivor stopped using the failed nodes, and declared them dead.
	avoidedAt, declaredDeadAt time.Time
}

// awaitFailureDetection polls the survivors until all have declared the lost nodes dead, or until limit has
// elapsed. The time of an event that was not observed is zero.
func awaitFailureDetection(c *Cluster, lost int, survivors []int, limit time.Duration) detectionTimes {
	var d detectionTimes
	var mu sync.Mutex
	var watching sync.WaitGroup
	advanceToNow := func(at *time.Time) {
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); now.After(*at) {
			*at = now
		}
	}
	declaredDead := make([]bool, len(survivors))
	deadline := time.Now().Add(limit)
	for n, i := range survivors {
		watching.Go(func() {
			avoided := false
			for time.Now().Before(deadline) {
				m, err := probe.Metrics(context.Background(), c.Node(i))
				if err == nil && !avoided && int(m[`starling_peers{state="alive"}`]) <= c.Size()-1-lost {
					avoided = true
					advanceToNow(&d.avoidedAt)
				}
				if err == nil && int(m[`starling_peers{state="dead"}`]) >= lost {
					declaredDead[n] = true
					advanceToNow(&d.declaredDeadAt)
					return
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	watching.Wait()
	for _, ok := range declaredDead {
		if !ok {
			d.declaredDeadAt = time.Time{}
		}
	}
	return d
}
