package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The rates in these tests make the work last much longer than the quiet period of Settle.

func (c *cluster) putMebibyte() {
	for i := range 32 {
		c.put(0, &pb.PutRequest{Key: key(fmt.Sprint(i), ""), Value: make([]byte, 32<<10)})
	}
}

func TestSettleWaitsForGossipAndHints(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.HintRate, cfg.RepairInterval = 64<<10, 0
		}})
		c.Crash(2)
		c.putMebibyte()
		c.Settle()
		if got := c.Liveness(2, 1); got != pb.Liveness_LIVENESS_DEAD {
			t.Errorf("the crashed node appears as %v", got)
		}
		if got := c.pendingHints(0); got != 32 {
			t.Errorf("the crashed node has %d hints, want 32", got)
		}
		c.Start(2)
		c.Settle()
		if got := c.pendingHints(0); got != 0 {
			t.Errorf("%d hints remain", got)
		}
	})
}

func TestSettleWaitsForRebalance(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, SpareNodes: 1, Configure: func(_ int, cfg *config.Config) {
			cfg.TransferRate, cfg.AutoJoin = 32<<10, true
		}})
		c.putMebibyte()
		c.Start(3)
		c.Settle()
		for i := range c.Size() {
			if got := len(c.Node(i).Epoch().Base.Members()); got != 4 {
				t.Errorf("%s has committed a ring of %d members, want 4", c.Name(i), got)
			}
		}
		if got := hooks(c.Node(3)).rangeStreamer.MissingRanges().Total; got != 0 {
			t.Errorf("the new node lacks %d ranges", got)
		}
	})
}

func TestSettleWaitsForBackup(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		useArchive := newArchiveConfigurer(t)
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			useArchive(i, cfg)
			cfg.ArchiveInterval = 10 * time.Second
		}})
		c.setArchiving(true)
		c.Settle()
		if got := c.describeArchive(1).GetFullBackup(); !got.GetDone() {
			t.Errorf("the full backup is incomplete: %v", got)
		}
		written := time.Now().UnixMilli()
		c.put(0, &pb.PutRequest{Key: key("k", "")})
		c.Settle()
		if got := c.describeArchive(1).GetUntilMs(); got < written {
			t.Errorf("the archive ends %d ms before the write", written-got)
		}
	})
}
