package integration

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

func TestConcurrentCounterSetsDoNotAddUp(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		ctx, cl := t.Context(), c.Client()
		c.createViews(cl)
		c.SetDistance([]int{0}, []int{1, 2}, 10*time.Millisecond)
		c.SetDistance([]int{1}, []int{2}, 10*time.Millisecond) // both sets read before either writes
		for i := range 10 {
			k := client.NewKey(fmt.Sprint(i), "")
			counter := cl.Counter("views", k)
			_, err := counter.Add(ctx, 7, client.W(client.All))
			must(t, err)
			var sets sync.WaitGroup
			for node := range 2 {
				sets.Go(func() {
					if _, err := c.through(node).Put(ctx, "views", k, []byte("100")); err != nil {
						t.Error(err)
					}
				})
			}
			sets.Wait()
			wantCount(t, counter, 100, client.R(client.All))
			_, err = counter.Add(ctx, 1)
			must(t, err)
			wantCount(t, counter, 101, client.R(client.All))
		}
	})
}

// The second set cannot read the first, and its request ID is older, so only the nodes' clocks can order them.
func TestLaterCounterSetWinsDespiteSlowClientClock(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		ctx, cl := t.Context(), c.Client()
		views := c.createViews(cl)
		c.split([]int{0}, []int{1, 2})
		older := client.RequestID(requestID())
		time.Sleep(10 * time.Millisecond)
		_, err := c.through(0).Put(ctx, "views", homeKey, []byte("300"), client.R(client.One), client.W(client.One))
		must(t, err)
		time.Sleep(10 * time.Millisecond)
		_, err = c.through(1).Put(ctx, "views", homeKey, []byte("100"),
			client.WithRequestID(older), client.WithAttempt(client.FirstAttempt))
		must(t, err)
		c.Heal()
		c.WaitReady()
		c.Settle()
		wantCount(t, views, 100, client.R(client.All))
	})
}
