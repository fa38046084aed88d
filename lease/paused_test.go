package lease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/test/memcluster"
)

// hangInterceptor is an interceptor that makes a node unresponsive to clients while its connections
// stay open.
func hangInterceptor(ctx context.Context, _ string, _ any) error {
	<-ctx.Done()
	return ctx.Err()
}

// A waiting client acquires a released lease within 3 s of fake time, even if one node is paused.
// The test pauses each node in turn and varies the delay before the release.
func TestWaiterFailsOverFromPausedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 3)
		for _, paused := range cluster.Nodes {
			for _, delay := range []time.Duration{0, time.Second, 4 * time.Second} {
				held := mustAcquire(t, connect(t, cluster), "job", TTL(time.Hour))
				waiter := connect(t, cluster)
				var acquired time.Time
				next := make(chan *Held)
				go func() {
					held, err := Acquire(t.Context(), waiter.Client, "job")
					if acquired = time.Now(); err != nil {
						t.Error(err)
					}
					next <- held
				}()
				time.Sleep(time.Second)
				paused.Intercept(hangInterceptor)
				paused.InterceptReplies(hangInterceptor)
				time.Sleep(delay)
				mustRelease(t, held)
				freed := time.Now()
				if held = <-next; held == nil {
					return
				}
				if late := acquired.Sub(freed); late > 3*time.Second {
					t.Errorf("%s paused %v before the release: the waiter was %v late", paused.Name, delay, late)
				}
				cluster.Intercept(nil)
				cluster.InterceptReplies(nil)
				mustRelease(t, held)
			}
		}
	})
}
