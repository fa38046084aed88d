package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A repair that leaves a replica without an item has not succeeded.
func TestRepairFailsIfItemsAreRejected(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }})
		c.SetDiskFree(2, 4<<30)
		c.Stop(2) // a node measures only a disk whose size it knew at its start
		c.Start(2)
		c.WaitReady()
		c.SetDiskFree(2, 1<<20)
		time.Sleep(15 * time.Second) // the node measures its disk
		c.put(0, &pb.PutRequest{Key: key("ann", ""), Value: []byte("Oslo")})
		got := c.waitTask(0, c.startRepair(0, &pb.StartRepairRequest{}).GetId())
		if got.GetState() != pb.TaskState_TASK_STATE_FAILED || !strings.Contains(got.String(), "still differ") {
			t.Errorf("with a full disk: %v", got)
		}
		c.SetDiskFree(2, 4<<30)
		time.Sleep(15 * time.Second)
		if got := c.waitTask(0, c.startRepair(0, &pb.StartRepairRequest{}).GetId()); got.GetState() != pb.TaskState_TASK_STATE_DONE {
			t.Errorf("with free space: %v", got)
		}
	})
}
