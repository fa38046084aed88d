package admin

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/peers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// taskHandler starts repair tasks and undo tasks (which revert a bucket's changes in a time
// window), and lists, awaits and cancels tasks on any node.
type taskHandler struct {
	cfg             config.Config
	self            ring.NodeID
	log             *slog.Logger
	stopping        context.Context // canceled when the node begins to shut down
	clock           *causal.Clock
	tasks           *task.Registry
	metadataManager *metadata.Manager
	view            *cluster.View
	buckets         *cluster.BucketResolver
	detector        *membership.Detector
	peers           *peers.Peers
	repairSessions  *repair.Sessions
	backup          *backup.Service
	undoRunner      *undo.Runner
	tableKeys       TableKeyChecker

	// undoMu is held from the check for a conflicting undo task until the new one has started, so
	// that two requests cannot both pass the check.
	undoMu sync.Mutex
}

// ListTasks lists the tasks of all nodes that respond, newest first. It includes bucket restores,
// which are cluster-wide tasks.
func (s *taskHandler) ListTasks(ctx context.Context, req *pb.ListTasksRequest) (*pb.ListTasksResponse, error) {
	out := s.LocalTasks()
	if !req.GetLocal() {
		out.Missing = s.peers.Broadcast(ctx, s.view, &peerpb.PeerRequest{
			Body: &peerpb.PeerRequest_ListTasks{ListTasks: &pb.ListTasksRequest{}},
		},
			func(_ ring.NodeID, reply *peerpb.PeerReply) {
				out.Tasks = append(out.Tasks, reply.GetListTasks().GetTasks()...)
			})
	}
	out.Tasks = append(out.Tasks, s.listRestoreTasks()...)
	slices.SortStableFunc(out.Tasks, func(a, b *pb.Task) int { return cmp.Compare(b.StartedMs, a.StartedMs) })
	return out, nil
}

// LocalTasks returns this node's tasks. It omits their Parts (such as a repair's result for each
// node pair), which can number in the thousands.
func (s *taskHandler) LocalTasks() *pb.ListTasksResponse {
	out := &pb.ListTasksResponse{}
	for _, t := range s.tasks.List() {
		t.Parts = nil
		out.Tasks = append(out.Tasks, s.taskProto(t))
	}
	return out
}

// GetTask returns a task, forwarding the request to the node that runs it.
func (s *taskHandler) GetTask(ctx context.Context, req *pb.GetTaskRequest) (*pb.GetTaskResponse, error) {
	if s.findRestore(req.GetId()) != nil && req.GetErasureBucket() == "" {
		return s.awaitRestoreTask(ctx, req)
	}
	nodeID, err := s.nodeRunningTask(req.GetId())
	if err != nil {
		return nil, err
	}
	if nodeID == s.self {
		return s.GetLocalTask(ctx, req)
	}
	if req.GetErasureBucket() != "" { // a node of release 0.8 would ignore the field, and return any task
		if err := s.metadataManager.Snapshot().CheckFeature(metadata.ErasureFeatureLevel); err != nil {
			return nil, rpcerr.FromBucketError(err)
		}
	}
	reply, err := s.forwardToTaskNode(ctx, nodeID, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_GetTask{GetTask: req}})
	return reply.GetGetTask(), err
}

// CancelTask cancels a task, forwarding the request to the node that runs it.
func (s *taskHandler) CancelTask(ctx context.Context, req *pb.CancelTaskRequest) (*pb.CancelTaskResponse, error) {
	if r := s.findRestore(req.GetId()); r != nil {
		return s.cancelRestoreTask(ctx, r)
	}
	nodeID, err := s.nodeRunningTask(req.GetId())
	if err != nil {
		return nil, err
	}
	if nodeID == s.self {
		return s.CancelLocalTask(req)
	}
	reply, err := s.forwardToTaskNode(ctx, nodeID,
		&peerpb.PeerRequest{Body: &peerpb.PeerRequest_CancelTask{CancelTask: req}})
	return reply.GetCancelTask(), err
}

// nodeRunningTask returns the member named in a task ID, or an unknown-task error if there is none.
func (s *taskHandler) nodeRunningTask(id string) (ring.NodeID, error) {
	name, ok := task.NodeNameFromID(id)
	switch {
	case ok && name == s.cfg.Name:
		return s.self, nil
	case ok:
		for _, m := range s.metadataManager.Snapshot().Members() {
			if s.view.Attributes(m.ID).Name == name {
				return m.ID, nil
			}
		}
	}
	return ring.NodeID{}, errUnknownTask("task " + rpcerr.QuoteTruncated(id) + " was not found on any member " +
		"(starling task list shows all tasks)")
}

func errUnknownTask(message string) *rpcerr.Fault {
	return &rpcerr.Fault{Code: codes.NotFound, Reason: pb.Reason_REASON_UNKNOWN_TASK, Message: message}
}

// forwardToTaskNode forwards a request to the node that runs the task.
func (s *taskHandler) forwardToTaskNode(
	ctx context.Context, nodeID ring.NodeID, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	if s.detector.State(nodeID) == membership.Dead {
		return nil, rpcerr.NotReady("the task ended because the node that was running it (%s) is dead",
			s.view.Name(nodeID))
	}
	reply, err := s.peers.Call(ctx, nodeID, req)
	if err == nil {
		return reply, nil
	}
	_, unreachable := errors.AsType[*transport.UnreachableError](err)
	_, expired := errors.AsType[*transport.ExpiredError](err)
	if unreachable || expired {
		return nil, rpcerr.NotReady("the task was started on node %s, which is unreachable: %v",
			s.view.Name(nodeID), err)
	}
	return nil, taskRPCError(err)
}

// taskRPCError converts a task error to an RPC error.
func taskRPCError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, task.ErrNotFound):
		return errUnknownTask(err.Error())
	case errors.Is(err, task.ErrTooManyRunning):
		return &rpcerr.Fault{Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_OVERLOADED, Message: err.Error()}
	case errors.Is(err, task.ErrClosed):
		return rpcerr.NotReady("the node is stopping")
	}
	return rpcerr.From(err)
}

// Limits on long polling for a task. The reply must arrive well before the caller's deadline.
const (
	maxTaskWait        = 30 * time.Second
	replyMarginDivisor = 4 // reserve 1/replyMarginDivisor of the remaining time for the reply
)

// longPollContext returns a context that ends when the requested wait is over or the node stops.
func (s *taskHandler) longPollContext(
	ctx context.Context, req *pb.GetTaskRequest,
) (context.Context, context.CancelFunc) {
	wait := time.Duration(min(max(req.GetWaitMs(), 0), maxTaskWait.Milliseconds())) * time.Millisecond
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		wait = min(wait, left-left/replyMarginDivisor)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	stop := context.AfterFunc(s.stopping, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// GetLocalTask returns a task of this node, after waiting for a change if the request asks for
// that.
func (s *taskHandler) GetLocalTask(ctx context.Context, req *pb.GetTaskRequest) (*pb.GetTaskResponse, error) {
	if bucket := req.GetErasureBucket(); bucket != "" { // the caller may not see other tasks
		t, err := s.tasks.Get(req.GetId())
		if err != nil || t.Kind != erasureTaskKind || !hasArgument(s.taskProto(t), "bucket", bucket) {
			return nil, taskRPCError(task.ErrNotFound)
		}
	}
	ctx, cancel := s.longPollContext(ctx, req)
	defer cancel()
	t, err := s.tasks.Wait(ctx, req.GetId(), req.GetKnownVersion())
	if err != nil {
		return nil, taskRPCError(err)
	}
	return &pb.GetTaskResponse{Task: s.taskProto(t)}, nil
}

// CancelLocalTask cancels a task of this node.
func (s *taskHandler) CancelLocalTask(req *pb.CancelTaskRequest) (*pb.CancelTaskResponse, error) {
	t, err := s.tasks.Cancel(req.GetId())
	if err != nil {
		return nil, taskRPCError(err)
	}
	s.log.Info("task canceled", "task", t.ID, "kind", t.Kind)
	return &pb.CancelTaskResponse{Task: s.taskProto(t)}, nil
}

var taskStateToProto = map[task.State]pb.TaskState{
	task.Running: pb.TaskState_TASK_STATE_RUNNING, task.Done: pb.TaskState_TASK_STATE_DONE,
	task.Failed: pb.TaskState_TASK_STATE_FAILED, task.Cancelled: pb.TaskState_TASK_STATE_CANCELLED,
}

func (s *taskHandler) taskProto(t task.Task) *pb.Task {
	out := &pb.Task{
		Id: t.ID, Kind: t.Kind, NodeId: s.self[:], Node: s.cfg.Name, State: taskStateToProto[t.State],
		StartedMs: t.Started.UnixMilli(), Awaiting: t.Awaiting,
		Counters: countersProto(t.Counters), PartsLeftOut: uint32(t.PartsOmitted), Error: t.Error, Version: t.Version,
		ArchiveIncomplete: errors.Is(t.Cause, history.ErrNotRestorable) ||
			errors.As(t.Cause, new(*archive.DamagedError)),
	}
	if !t.Ended.IsZero() {
		out.EndedMs = t.Ended.UnixMilli()
	}
	for _, a := range t.Arguments {
		out.Arguments = append(out.Arguments, &pb.TaskArgument{Name: a.Name, Value: a.Value})
	}
	for _, p := range t.Parts {
		out.Parts = append(out.Parts, &pb.TaskPart{Nodes: p.Nodes, Counters: countersProto(p.Counters), Error: p.Error})
	}
	return out
}

func countersProto(counters []task.Counter) (out []*pb.TaskCounter) {
	for _, c := range counters {
		out = append(out, &pb.TaskCounter{Name: c.Name, Done: c.Done, Total: c.Total})
	}
	return out
}

// Compare runs an anti-entropy session between two members, neither of which has to be this node.
func (s *taskHandler) Compare(ctx context.Context, req *pb.CompareRequest) (*pb.CompareResponse, error) {
	initiator, err := s.repairSessions.ParseMemberID(req.GetNodeId())
	if err != nil {
		return nil, err
	}
	return s.repairSessions.CompareOnNode(ctx, initiator, req)
}
