package client

import (
	"context"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TaskState is the state of a task.
type TaskState uint8

// States of tasks. TaskDone and all states after it are final.
const (
	TaskUnknown TaskState = iota
	TaskRunning
	TaskDone
	// TaskFailed: the task could not do all of its work. Task.Error says why, and Task.Parts says which parts failed.
	TaskFailed
	// TaskCancelled: the task was cancelled by CancelTask, or because its node stopped.
	TaskCancelled
)

// String returns "running", "done", "failed", "cancelled" or "unknown".
func (s TaskState) String() string {
	return word(s, "unknown", "running", "done", "failed", "cancelled")
}

// Task describes a long operation that runs on a node, as it is at one moment.
type Task struct {
	// ID is unique in the cluster. It contains the name of the task's node.
	ID string
	// Kind says what the task does, such as "repair".
	Kind string
	// Node and NodeName are the id and the name of the node that runs the task.
	Node     NodeID
	NodeName string
	// Arguments are the arguments with which it was started.
	Arguments []TaskArgument
	State     TaskState
	// Started and Ended are times by the clock of its node. Ended is zero while the task runs.
	Started, Ended time.Time
	// Counters say how much the task has done.
	Counters []TaskCounter
	// Parts are the parts of the task that have ended. They are missing in a list of tasks. PartsLeftOut is the number of parts for
	// which there was no space.
	Parts        []TaskPart
	PartsLeftOut int
	// Error says why the task failed.
	Error string

	version uint64
}

// TaskArgument is one argument of a task.
type TaskArgument struct{ Name, Value string }

// TaskCounter counts one kind of work of a task. Total is 0 if it is not known.
type TaskCounter struct {
	Name        string
	Done, Total int64
}

// TaskPart is a part of a task that has ended. In a repair it is the comparison of two nodes.
type TaskPart struct {
	// Nodes are the names of the nodes that took part.
	Nodes    []string
	Counters []TaskCounter
	// Error says why the part was not completed. It is empty if it was.
	Error string
}

// Counter returns the counter with this name, or a zero counter if there is none.
func (t *Task) Counter(name string) TaskCounter { return counterOf(t.Counters, name) }

// Counter returns the counter with this name, or a zero counter if there is none.
func (p *TaskPart) Counter(name string) TaskCounter { return counterOf(p.Counters, name) }

func counterOf(counters []TaskCounter, name string) TaskCounter {
	for _, c := range counters {
		if c.Name == name {
			return c
		}
	}
	return TaskCounter{Name: name}
}

// Tasks lists the tasks of live nodes.
type Tasks struct {
	// Tasks are in the order of their start, the latest first.
	Tasks []Task
	// Missing has the names of the nodes that did not answer. Their tasks are not listed.
	Missing []string
}

// RepairScope says what to repair. The zero value means everything.
type RepairScope struct {
	// Bucket is the name of the bucket to repair. Empty: all buckets.
	Bucket string
	// Partitions are the partitions to repair. Empty: all partitions.
	Partitions []int
	// Node limits the repair to partitions that this member owns. Zero: all members.
	Node NodeID
}

// StartRepair starts a task in which each two members compare the data that both own, and repair the differences. It returns when
// the task has started: WaitTask waits for its end. The task continues if the caller ends. Errors: ErrUnknownBucket,
// ErrInvalidArgument, ErrOverloaded if too many tasks run, ErrUnavailable. After ErrOutcomeUnknown the task may be running: use Tasks to
// check. Options: Timeout.
func (c *Client) StartRepair(ctx context.Context, scope RepairScope, opts ...CallOption) (*Task, error) {
	req := &pb.StartRepairRequest{Bucket: scope.Bucket, Partitions: partitionsProto(scope.Partitions)}
	if !scope.Node.IsZero() {
		req.NodeId = scope.Node[:]
	}
	// Once: two would do the work twice.
	reply, err := ask(ctx, c, viewCall("start repair", kindOnce, opts), pb.ClusterClient.StartRepair, req)
	if err != nil {
		return nil, err
	}
	return taskFromProto(reply.GetTask()), nil
}

// Tasks returns the tasks of all live nodes. Options: Timeout, LocalOnly.
func (c *Client) Tasks(ctx context.Context, opts ...CallOption) (*Tasks, error) {
	req := &pb.ListTasksRequest{Local: newCallOptions(opts).local}
	reply, err := ask(ctx, c, viewCall("tasks", kindRead, opts, optLocal), pb.ClusterClient.ListTasks, req)
	if err != nil {
		return nil, err
	}
	return &Tasks{Missing: reply.Missing, Tasks: each(reply.Tasks, func(t *pb.Task) Task { return *taskFromProto(t) })}, nil
}

// Task returns a task. Errors: ErrUnknownTask, and ErrUnavailable if its node can't be reached. Options: Timeout.
func (c *Client) Task(ctx context.Context, id string, opts ...CallOption) (*Task, error) {
	return c.getTask(ctx, &pb.GetTaskRequest{Id: id}, opts)
}

func (c *Client) getTask(ctx context.Context, req *pb.GetTaskRequest, opts []CallOption) (*Task, error) {
	reply, err := ask(ctx, c, viewCall("task", kindRead, opts), pb.ClusterClient.GetTask, req)
	if err != nil {
		return nil, err
	}
	return taskFromProto(reply.GetTask()), nil
}

const (
	// taskWait is how long a node is asked to wait for a task to change, taskCall the time limit of such a call when no
	// option sets one, taskWaitShare the part of it that is waited at most: another node may have to be asked yet.
	taskWait      = 5 * time.Second
	taskCall      = 20 * time.Second
	taskWaitShare = 4
	// taskPace is the shortest time between two questions about a task: one that changes all the time is no reason to ask
	// all the time.
	taskPace = 100 * time.Millisecond
)

// WaitTask waits until a task has ended, or until ctx ends, and returns the task in its final state: Task.State says whether it was
// successful. WaitTask calls seen with the task at the beginning and after each change; seen may be nil. If ctx ends first, the task
// continues. Errors: as for Task. Options: Timeout, for each request to the node.
func (c *Client) WaitTask(ctx context.Context, id string, seen func(*Task), opts ...CallOption) (*Task, error) {
	timeout := newCallOptions(opts).timeout
	if timeout <= 0 {
		timeout = taskCall
	}
	opts = append(slices.Clip(opts), Timeout(timeout))
	req := &pb.GetTaskRequest{Id: id, WaitMs: min(taskWait, timeout/taskWaitShare).Milliseconds()}
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		t, err := c.getTask(ctx, req, opts)
		if err != nil {
			return nil, err
		}
		if seen != nil && (t.version != req.KnownVersion || t.State != TaskRunning) {
			seen(t)
		}
		if t.State != TaskRunning {
			return t, nil
		}
		req.KnownVersion = t.version
		pause.Reset(taskPace)
		select {
		case <-pause.C:
		case <-ctx.Done():
			return nil, contextError(ctx, "task")
		}
	}
}

// CancelTask cancels a task, and returns it. The task may still run for a moment: use WaitTask to wait for its end. It is not an
// error if the task has already ended; it then stays as it is. Errors: as for Task. Options: Timeout.
func (c *Client) CancelTask(ctx context.Context, id string, opts ...CallOption) (*Task, error) {
	op := viewCall("cancel task", kindWrite, opts)
	reply, err := ask(ctx, c, op, pb.ClusterClient.CancelTask, &pb.CancelTaskRequest{Id: id})
	if err != nil {
		return nil, err
	}
	return taskFromProto(reply.GetTask()), nil
}

func taskFromProto(t *pb.Task) *Task {
	out := &Task{
		ID: t.GetId(), Kind: t.GetKind(), Node: nodeID(t.GetNodeId()), NodeName: t.GetNode(), State: TaskState(t.GetState()),
		Started: time.UnixMilli(t.GetStartedMs()), Counters: countersFromProto(t.GetCounters()),
		PartsLeftOut: int(t.GetPartsLeftOut()), Error: t.GetError(), version: t.GetVersion(),
		Arguments: each(t.GetArguments(), func(a *pb.TaskArgument) TaskArgument { return TaskArgument{a.Name, a.Value} }),
		Parts: each(t.GetParts(), func(p *pb.TaskPart) TaskPart {
			return TaskPart{Nodes: p.Nodes, Counters: countersFromProto(p.Counters), Error: p.Error}
		}),
	}
	if t.GetEndedMs() != 0 {
		out.Ended = time.UnixMilli(t.GetEndedMs())
	}
	return out
}

func countersFromProto(counters []*pb.TaskCounter) []TaskCounter {
	return each(counters, func(c *pb.TaskCounter) TaskCounter { return TaskCounter{c.Name, c.Done, c.Total} })
}
