package httpapi

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
)

func TestMaxStaleness(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 3, API: New, Configure: func(i int, cfg *config.Config) {
			cfg.Zone, cfg.Partitions = []string{"eu/a", "us/a", "ap/a"}[i], 16
		}})
		time.Sleep(5500 * time.Millisecond) // the nodes poll each other
		item := "http://" + c.Node(0).Addrs().API + "/v1/buckets/default/items/k"
		wantProof := func(bound, proof string) {
			reply, err := c.HTTPClient().Get(item + "?explain&max_staleness=" + bound)
			if err != nil {
				t.Fatal(err)
			}
			reply.Body.Close()
			if got := reply.Header.Get("Starling-Explain"); !strings.Contains(got, `"staleness_proof":"`+proof) {
				t.Errorf("the bound %s: got %s with the trace %s, want the proof %s", bound, reply.Status, got, proof)
			}
		}
		wantProof("5s", "replica")
		wantProof("1ms", "all_nodes")
		c.Crash(2)
		time.Sleep(20 * time.Second)
		wantProof("5s&written_at=quorum", "reachable_nodes")
	})
}
