package client_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/long"
)

// TestRepairTaskLifecycle runs against real nodes, with delayed messages to keep the repair task running.
func TestRepairTaskLifecycle(t *testing.T) {
	long.Test(t)
	cluster := testcluster.New(t, testcluster.Options{Nodes: 3})
	c := cluster.Client()
	for want, scope := range map[error]client.RepairScope{
		client.ErrUnknownBucket:   {Bucket: "nothing"},
		client.ErrInvalidArgument: {Partitions: []int{1 << 20}},
	} {
		if _, err := c.StartRepair(t.Context(), scope); !errors.Is(err, want) {
			t.Errorf("%+v: %v", scope, err)
		}
	}
	for from := range 3 {
		for to := range 3 {
			cluster.SetLinkDelay(from, to, 100*time.Millisecond)
		}
	}
	started, err := c.StartRepair(t.Context(), client.RepairScope{Bucket: "default"})
	if err != nil || started.State != client.TaskRunning || started.Kind != "repair" ||
		started.Arguments[0] != (client.TaskArgument{Name: "bucket", Value: "default"}) {
		t.Fatalf("%+v, %v", started, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	if _, err := c.WaitTask(ctx, started.ID, func(*client.Task) { cancel() }); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled WaitTask returned %v", err)
	}
	// The timeout applies to each poll, and is shorter than the task.
	last := int64(0)
	planned := false // the task counts its ranges after StartRepair has returned
	done, err := c.WaitTask(t.Context(), started.ID, func(now *client.Task) {
		ranges := now.Counter("ranges")
		planned = planned || ranges.Total != 0 || ranges.Done != 0
		if planned && (ranges.Done < last || ranges.Total != 3*64) {
			t.Errorf("%+v after %d", ranges, last)
		}
		last = ranges.Done
	}, client.Timeout(2*time.Second))
	if err != nil || done.State != client.TaskDone || last != 3*64 || len(done.Parts) != 3 ||
		done.Ended.Before(done.Started) {
		t.Fatalf("%+v, %v", done, err)
	}
	if p := done.Parts[0]; len(p.Nodes) != 2 || p.Counter("ranges").Done != 64 || p.Counter("nothing").Done != 0 {
		t.Errorf("%+v", p)
	}
	list, err := c.Tasks(t.Context())
	if err != nil || len(list.Tasks) != 1 || list.Tasks[0].ID != started.ID ||
		list.Tasks[0].NodeName != started.NodeName || len(list.Missing) != 0 {
		t.Errorf("%+v, %v", list, err)
	}
	if got, err := c.CancelTask(t.Context(), started.ID); err != nil || got.State != client.TaskDone {
		t.Errorf("CancelTask of a finished task: %+v, %v", got, err)
	}
	for _, id := range []string{"", "nobody:1", started.NodeName + ":nothing"} {
		_, got := c.Task(t.Context(), id)
		_, waited := c.WaitTask(t.Context(), id, nil)
		_, cancelled := c.CancelTask(t.Context(), id)
		if !errors.Is(got, client.ErrUnknownTask) || !errors.Is(waited, client.ErrUnknownTask) ||
			!errors.Is(cancelled, client.ErrUnknownTask) {
			t.Errorf("%q: %v, %v, %v", id, got, waited, cancelled)
		}
	}
	if got := client.TaskState(9).String() + client.TaskCancelled.String(); got != "unknowncancelled" {
		t.Error(got)
	}
}
