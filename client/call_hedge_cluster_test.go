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
		cluster := startCluster(t, 3)
		c := openClient(t, cluster, client.MaxTries(1))
		unhedged := openClient(t, cluster, client.MaxTries(1), client.HedgeShare(0))
		key := client.NewKey("k", "")
		totalCalls := func(method string) (n int) {
			for _, calls := range callCounts(cluster.Nodes, method) {
				n += calls
			}
			return n
		}
		cluster.Intercept(delayGetsAndPuts(time.Millisecond))
		for range 150 { // warm up the latency estimates
			mustGet(t, c, key)
			mustGet(t, unhedged, key)
		}
		cluster.Owners(t, key.Partition)[0].Intercept(delayGetsAndPuts(40 * time.Millisecond))

		before := totalCalls("Get")
		for range 30 {
			mustGet(t, unhedged, key)
		}
		if n := totalCalls("Get") - before; n != 30 {
			t.Errorf("%d requests for 30 gets with hedging disabled", n)
		}
		mustPut(t, c, key, "v")
		if n := totalCalls("Put"); n != 1 {
			t.Errorf("%d requests for one put", n)
		}
		before = totalCalls("Get")
		deadline := time.Now().Add(30 * time.Second)
		for n := 1; ; n++ {
			mustGet(t, c, key)
			if totalCalls("Get")-before > n {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("none of %d gets was hedged", n)
			}
		}
	})
}
