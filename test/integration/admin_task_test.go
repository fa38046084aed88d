package integration

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// getTask fetches a task's current state through a node.
func (c *cluster) getTask(at int, id string) (*pb.Task, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	reply, err := c.Admin(at).GetTask(ctx, &pb.GetTaskRequest{Id: id})
	return reply.GetTask(), err
}

// waitTask long-polls a node until the task ends, and returns its final state.
func (c *cluster) waitTask(at int, id string) *pb.Task {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for known := uint64(0); ; {
		reply, err := c.Admin(at).GetTask(ctx, &pb.GetTaskRequest{Id: id, WaitMs: 5000, KnownVersion: known})
		if err != nil {
			c.t.Fatal(err)
		}
		if known = reply.GetTask().GetVersion(); reply.GetTask().GetState() != pb.TaskState_TASK_STATE_RUNNING {
			return reply.GetTask()
		}
	}
}

func (c *cluster) startRepair(at int, req *pb.StartRepairRequest) *pb.Task {
	c.t.Helper()
	reply, err := c.Admin(at).StartRepair(c.t.Context(), req)
	if err != nil {
		c.t.Fatal(err)
	}
	return reply.GetTask()
}

func taskCounter(counters []*pb.TaskCounter, name string) *pb.TaskCounter {
	for _, k := range counters {
		if k.GetName() == name {
			return k
		}
	}
	return nil
}

// A node silently loses items of two buckets. A repair of one bucket leaves the other alone, and a
// repair of that node fixes the rest. The task is visible through any node.
func TestRepairIsATask(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }})
		c.createBucket(&pb.Bucket{Name: "other"})
		buckets := []string{"default", "other"}
		const items = 10
		for _, b := range buckets {
			for i := range items {
				c.put(0, &pb.PutRequest{
					Bucket: b, Key: key(fmt.Sprint("item-", i), ""),
					Value: []byte("v"), Options: &pb.WriteOptions{W: levelAll},
				})
			}
		}
		ids := []uint64{c.lookUpBucket(0, "default").GetId(), c.lookUpBucket(0, "other").GetId()}
		c.crashAndWaitDead(2)
		s := c.Storage(2)
		for _, id := range ids {
			for i := range items {
				part := fmt.Append(nil, "item-", i)
				k := storage.Key{Bucket: id, Token: uint64(ring.TokenOf(id, part)), Partition: part}
				if err := s.FaultInjector().InjectLoss(context.Background(), k, false); err != nil {
					t.Fatal(err)
				}
			}
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}

		c.step("a node that is down is named", func() {
			got := c.waitTask(1, c.startRepair(0, &pb.StartRepairRequest{}).GetId())
			if got.GetState() != pb.TaskState_TASK_STATE_FAILED || len(got.GetParts()) != 3 || !strings.Contains(got.GetError(), "2 of 3 node pairs") {
				t.Fatalf("%v", got)
			}
			for _, p := range got.GetParts() {
				if away := strings.Contains(strings.Join(p.GetNodes(), " "), c.Name(2)); away != strings.Contains(p.GetError(), "is dead") {
					t.Errorf("%v", p)
				}
			}
		})
		c.startAndWaitReady(2)
		c.Eventually("all see each other", func() bool {
			for of := range 3 {
				for by := range 3 {
					if of != by && c.Liveness(of, by) != pb.Liveness_LIVENESS_ALIVE {
						return false
					}
				}
			}
			return true
		})

		c.step("one bucket", func() {
			task := c.startRepair(1, &pb.StartRepairRequest{Bucket: "other"})
			got := c.waitTask(2, task.GetId())
			if got.GetState() != pb.TaskState_TASK_STATE_DONE || taskCounter(got.GetCounters(), "mended").GetDone() != items {
				t.Fatalf("%v", got)
			}
			if k := taskCounter(got.GetCounters(), "ranges"); k.GetDone() != k.GetTotal() || k.GetTotal() != 3*64 {
				t.Errorf("%v", k)
			}
			if k := taskCounter(got.GetCounters(), "pairs"); k.GetDone() != 3 || k.GetTotal() != 3 {
				t.Errorf("%v", k)
			}
			if a := got.GetArguments(); len(a) != 1 || a[0].GetValue() != "other" || got.GetNode() != c.Name(1) {
				t.Errorf("%v", got)
			}
		})
		c.step("one node", func() {
			id := c.ID(2)
			got := c.waitTask(0, c.startRepair(0, &pb.StartRepairRequest{NodeId: id[:]}).GetId())
			if got.GetState() != pb.TaskState_TASK_STATE_DONE || taskCounter(got.GetCounters(), "mended").GetDone() != items || len(got.GetParts()) != 2 {
				t.Fatalf("%v", got)
			}
		})
		c.step("some partitions, and nothing to do", func() {
			got := c.waitTask(0, c.startRepair(0, &pb.StartRepairRequest{Partitions: []uint32{63, 0, 7, 7}}).GetId())
			if taskCounter(got.GetCounters(), "ranges").GetDone() != 3*3 || taskCounter(got.GetCounters(), "mended").GetDone() != 0 || got.GetArguments()[0].GetValue() != "0,7,63" {
				t.Fatalf("%v", got)
			}
		})
		c.step("invalid requests", func() {
			for reason, req := range map[pb.Reason]*pb.StartRepairRequest{
				pb.Reason_REASON_UNKNOWN_BUCKET:   {Bucket: "nothing"},
				pb.Reason_REASON_INVALID_ARGUMENT: {Partitions: []uint32{64}},
			} {
				_, err := c.Admin(0).StartRepair(t.Context(), req)
				wantReason(t, "repair", err, reason)
			}
			_, err := c.Admin(0).StartRepair(t.Context(), &pb.StartRepairRequest{Partitions: make([]uint32, 65)})
			wantReason(t, "repair of too many partitions", err, pb.Reason_REASON_INVALID_ARGUMENT)
			_, err = c.Admin(0).StartRepair(t.Context(), &pb.StartRepairRequest{NodeId: make([]byte, 16)})
			wantReason(t, "repair of an unknown node", err, pb.Reason_REASON_INVALID_ARGUMENT)
			for _, id := range []string{"", "n1", "n1:", ":1", "n1:nothing", "n2:nothing", "nobody:1"} {
				_, err := c.getTask(0, id)
				wantReason(t, "get "+id, err, pb.Reason_REASON_UNKNOWN_TASK)
				_, err = c.Admin(0).CancelTask(t.Context(), &pb.CancelTaskRequest{Id: id})
				wantReason(t, "cancel "+id, err, pb.Reason_REASON_UNKNOWN_TASK)
				if status.Code(err) != codes.NotFound {
					t.Errorf("%q: %v", id, err)
				}
			}
		})
		c.step("lists", func() {
			var list *pb.ListTasksResponse
			c.Eventually("all nodes report their tasks", func() (ok bool) { // a busy node may time out
				var err error
				list, err = c.Admin(2).ListTasks(t.Context(), &pb.ListTasksRequest{})
				return err == nil && len(list.GetMissing()) == 0
			})
			if len(list.GetTasks()) != 4 {
				t.Fatal(list)
			}
			for i, got := range list.GetTasks() {
				if len(got.GetParts()) != 0 || i > 0 && got.GetStartedMs() > list.GetTasks()[i-1].GetStartedMs() {
					t.Errorf("%v", got)
				}
			}
			if own, err := c.Admin(1).ListTasks(t.Context(), &pb.ListTasksRequest{Local: true}); err != nil || len(own.GetTasks()) != 1 {
				t.Errorf("%v, %v", own, err)
			}
		})
		c.step("cancelled by way of another node", func() {
			for _, other := range []int{0, 2} {
				c.SetLinkDelay(1, other, time.Second)
				c.SetLinkDelay(other, 1, time.Second)
			}
			defer c.Heal()
			task := c.startRepair(2, &pb.StartRepairRequest{})
			if got, err := c.Admin(0).CancelTask(t.Context(), &pb.CancelTaskRequest{Id: task.GetId()}); err != nil || got.GetTask().GetId() != task.GetId() {
				t.Fatalf("%v, %v", got, err)
			}
			// Only the pair without the slow node can finish before the cancellation. The other two
			// pairs share that node, so at most one of them has started.
			if got := c.waitTask(0, task.GetId()); got.GetState() != pb.TaskState_TASK_STATE_CANCELLED || len(got.GetParts()) > 2 || got.GetEndedMs() == 0 {
				t.Errorf("%v", got)
			}
		})
		c.step("a task whose node is down", func() {
			task := c.startRepair(1, &pb.StartRepairRequest{})
			c.waitTask(1, task.GetId())
			c.crashAndWaitDead(1)
			_, err := c.getTask(0, task.GetId())
			wantReason(t, "get", err, pb.Reason_REASON_NOT_READY)
			if !strings.Contains(err.Error(), c.Name(1)) {
				t.Error(err)
			}
			if list, err := c.Admin(0).ListTasks(t.Context(), &pb.ListTasksRequest{}); err != nil || len(list.GetMissing()) != 1 || list.GetMissing()[0] != c.Name(1) {
				t.Errorf("%v, %v", list, err)
			}
		})
	})
}

// Shutdown waits neither for running tasks nor for clients that are long-polling them.
func TestStopEndsTasks(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
		// Use a long drain timeout, because a short one would mask a blocked shutdown.
		cfg.RepairInterval, cfg.DrainTimeout = 0, 2*time.Minute
	}})
	for from := range 3 {
		for to := range 3 {
			c.SetLinkDelay(from, to, 300*time.Millisecond)
		}
	}
	const wait = 30 * time.Second
	task := c.startRepair(0, &pb.StartRepairRequest{})
	pollErr := make(chan error, 1)
	conn := c.Admin(0)
	go func() {
		for known := uint64(0); ; {
			reply, err := conn.GetTask(t.Context(), &pb.GetTaskRequest{Id: task.GetId(), WaitMs: wait.Milliseconds(), KnownVersion: known})
			if err != nil {
				pollErr <- err
				return
			}
			known = reply.GetTask().GetVersion()
		}
	}()
	began := time.Now()
	c.Stop(0)
	if took := time.Since(began); took >= wait {
		t.Errorf("Stop took %v: it waited for the long poll", took)
	}
	if err := <-pollErr; status.Code(err) != codes.Unavailable {
		t.Errorf("the long poll returned %v", err)
	}
}
