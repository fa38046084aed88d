package client_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// When one owner is slow, but not slow enough to time out, some reads are hedged to a second owner.
// Retries are disabled, so every extra request is a hedge.
func TestReadsAreHedged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := start(t, 3)
		c := open(t, cluster, client.MaxTries(1))
		without := open(t, cluster, client.MaxTries(1), client.HedgeShare(0))
		key := client.NewKey("k", "")
		seen := func(method string) (n int) {
			for _, calls := range calls(cluster.Nodes, method) {
				n += calls
			}
			return n
		}
		cluster.Intercept(answersAfter(time.Millisecond))
		for range 150 { // warm up the latency estimates
			get(t, c, key)
			get(t, without, key)
		}
		cluster.Owners(t, key.Partition)[0].Intercept(answersAfter(40 * time.Millisecond))

		before := seen("Get")
		for range 30 {
			get(t, without, key)
		}
		if n := seen("Get") - before; n != 30 {
			t.Errorf("%d requests for 30 gets with hedging disabled", n)
		}
		put(t, c, key, "v")
		if n := seen("Put"); n != 1 {
			t.Errorf("%d requests for one put", n)
		}
		before = seen("Get")
		deadline := time.Now().Add(30 * time.Second)
		for n := 1; ; n++ {
			get(t, c, key)
			if seen("Get")-before > n {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("none of %d gets was hedged", n)
			}
		}
	})
}
