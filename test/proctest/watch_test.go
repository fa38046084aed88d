//go:build unix

package proctest

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/test/probe"
)

// detection records when the surviving nodes detected a failure.
type detection struct {
	// The times at which the last survivor stopped using the failed nodes, and declared them dead.
	avoided, confirmed time.Time
}

// detect polls the survivors until all have declared the lost nodes dead, or until limit has
// elapsed. The time of an event that was not observed is zero.
func detect(c *Cluster, lost int, survivors []int, limit time.Duration) detection {
	var d detection
	var mu sync.Mutex
	var watching sync.WaitGroup
	late := func(at *time.Time) {
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); now.After(*at) {
			*at = now
		}
	}
	sure := make([]bool, len(survivors))
	deadline := time.Now().Add(limit)
	for n, i := range survivors {
		watching.Go(func() {
			avoided := false
			for time.Now().Before(deadline) {
				m, err := probe.Metrics(context.Background(), c.Node(i))
				if err == nil && !avoided && int(m[`starling_peers{state="alive"}`]) <= c.Size()-1-lost {
					avoided = true
					late(&d.avoided)
				}
				if err == nil && int(m[`starling_peers{state="dead"}`]) >= lost {
					sure[n] = true
					late(&d.confirmed)
					return
				}
				time.Sleep(20 * time.Millisecond)
			}
		})
	}
	watching.Wait()
	for _, ok := range sure {
		if !ok {
			d.confirmed = time.Time{}
		}
	}
	return d
}
