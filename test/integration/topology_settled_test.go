package integration

import (
	"net/http"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// As soon as a node that lost its disk is settled, a rollout may stop the next one.
func TestReadyzSettledAfterDiskLoss(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newHealingCluster(t, testcluster.Options{Nodes: 3})
		c.Crash(2)
		c.Wipe(2)
		c.Start(2)
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
			code, body := c.httpGet(2, "/readyz?settled")
			if code == http.StatusOK {
				break
			}
			if time.Now().After(deadline) {
				t.Fatalf("the replacement is not settled: %s", body)
			}
		}
		c.Crash(1)
		for _, k := range c.keys {
			req := &pb.GetRequest{Key: key(string(k.Partition), ""), Options: &pb.ReadOptions{Mode: pb.QuorumMode_QUORUM_MODE_STRICT}}
			if _, err := c.KV(0).Get(t.Context(), req); err != nil {
				t.Fatalf("strict read of %s: %v", k.Partition, err)
			}
		}
	})
}
