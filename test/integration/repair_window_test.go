package integration

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// Outside the repair window, nodes start no anti-entropy sessions or watermark rounds despite a
// one-second interval, but still repair on request.
func TestNoRepairOutsideOfTheWindow(t *testing.T) {
	long.Test(t)
	from := time.Now().Add(2 * time.Hour)
	later, err := config.ParseWindow(from.Format("15:04") + "-" + from.Add(time.Hour).Format("15:04"))
	if err != nil {
		t.Fatal(err)
	}
	c := newParallelCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) {
		cfg.RepairInterval, cfg.RepairWindow = time.Second, later
	}})
	exchanges := func(nodes ...int) (sum int) {
		for _, i := range nodes {
			sum += c.repairMetric(i, "exchanges_total")
		}
		return sum
	}
	time.Sleep(4 * time.Second)
	if n := exchanges(0, 1, 2, 3, 4); n != 0 {
		t.Errorf("%d anti-entropy sessions outside the repair window", n)
	}
	if got := c.waitTask(0, c.startRepair(0, &pb.StartRepairRequest{}).GetId()); got.GetState() != pb.TaskState_TASK_STATE_DONE || exchanges(0, 1) == 0 {
		t.Errorf("%v", got)
	}
}
