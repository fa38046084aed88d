package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A restore runs on all nodes and survives restarts, so it is not stored in a node's in-memory task
// registry. Instead, every node builds the same task description from the cluster metadata.

const (
	// restoreTaskKind is the task kind of a restore. It is also the prefix of a restore's task ID,
	// where other tasks have the name of their node.
	restoreTaskKind = "restore"
	// maxListedFinishedRestores is the maximum number of finished restores in a task list.
	maxListedFinishedRestores = 100
	// restorePollInterval is how often a waiting request checks a restore for progress.
	restorePollInterval = 200 * time.Millisecond
)

func restoreTaskID(r *metadata.RestoreRecord) string {
	return restoreTaskKind + ":" + strconv.FormatUint(r.ID^r.Restore.GetBegunHlc(), 36)
}

// listRestoreTasks returns the running restores and the most recent finished ones, newest first.
func (s *taskHandler) listRestoreTasks() (out []*pb.Task) {
	records := s.metadataManager.Restores()
	if len(records) == 0 {
		return nil
	}
	slices.SortFunc(records, func(a, b metadata.RestoreRecord) int {
		return cmp.Compare(b.Restore.GetBegunHlc(), a.Restore.GetBegunHlc())
	})
	progress, ended := s.backup.Monitor.Describe().GetRestores(), 0
	for i := range records {
		if records[i].EndedAt != 0 {
			if ended++; ended > maxListedFinishedRestores {
				continue
			}
		}
		t := restoreToTaskProto(&records[i], progress)
		t.Parts = nil
		out = append(out, t)
	}
	return out
}

// findRestore returns the restore with a task ID, or nil.
func (s *taskHandler) findRestore(id string) *metadata.RestoreRecord {
	if !strings.HasPrefix(id, restoreTaskKind+":") {
		return nil
	}
	for _, r := range s.metadataManager.Restores() {
		if restoreTaskID(&r) == id {
			return &r
		}
	}
	return nil
}

// restoreToTaskProto presents a restore as a task.
func restoreToTaskProto(r *metadata.RestoreRecord, progress []*pb.RestoreProgress) *pb.Task {
	t := &pb.Task{
		Id: restoreTaskID(r), Kind: restoreTaskKind, State: pb.TaskState_TASK_STATE_RUNNING, Version: 1,
		StartedMs: causal.HLC(r.Restore.GetBegunHlc()).Millis(),
		Arguments: []*pb.TaskArgument{
			{Name: "bucket", Value: r.Name},
			{Name: "at", Value: causal.HLC(r.Restore.GetAtHlc()).Next().Time().Format(time.RFC3339)},
		},
	}
	if id := r.Restore.GetClusterId(); r.Restore.GetWholeCluster() && len(id) == 16 {
		t.Arguments = append(t.Arguments, &pb.TaskArgument{Name: "cluster", Value: store.ClusterFolder([16]byte(id))})
	}
	if r.EndedAt != 0 {
		t.State, t.EndedMs, t.Version = pb.TaskState_TASK_STATE_DONE, r.EndedAt.Millis(), math.MaxInt64
		if r.Canceled() {
			t.State = pb.TaskState_TASK_STATE_CANCELLED
		}
		return t
	}
	for _, p := range progress {
		if p.GetBucket() != r.Name {
			continue
		}
		t.Counters = []*pb.TaskCounter{
			{Name: "nodes", Done: int64(p.GetNodesDone()), Total: int64(p.GetNodes())},
			{Name: "replicas", Done: int64(p.GetItems())},
		}
		t.Version += p.GetItems() + uint64(p.GetNodesDone())
		if node, problem, stuck := strings.Cut(p.GetProblem(), ": "); stuck {
			t.Parts = []*pb.TaskPart{{Nodes: []string{node}, Error: problem + " (the node will retry)"}}
		}
	}
	return t
}

// awaitRestoreTask is a long poll for the status of a restore. It returns when the task's Version,
// which grows with its progress, differs from req.KnownVersion, or when the requested wait is over.
func (s *taskHandler) awaitRestoreTask(ctx context.Context, req *pb.GetTaskRequest) (*pb.GetTaskResponse, error) {
	ctx, cancel := s.longPollContext(ctx, req)
	defer cancel()
	for {
		r := s.findRestore(req.GetId())
		if r == nil {
			return nil, errUnknownTask("restore task " + rpcerr.QuoteTruncated(req.GetId()) +
				" no longer exists because its destination bucket was dropped or a newer restore replaced the task")
		}
		t := restoreToTaskProto(r, s.backup.Monitor.Describe().GetRestores())
		if t.GetVersion() != req.GetKnownVersion() || r.EndedAt != 0 || !workers.Sleep(ctx, restorePollInterval) {
			return &pb.GetTaskResponse{Task: t}, nil
		}
	}
}

// cancelRestoreTask stops a restore by dropping the bucket that the restore created. That is safe
// because the bucket has never accepted a client write. If the bucket existed before the restore,
// cancelRestoreTask fails, because clients must never see a partially restored bucket.
func (s *taskHandler) cancelRestoreTask(
	ctx context.Context, r *metadata.RestoreRecord,
) (*pb.CancelTaskResponse, error) {
	b, exists := s.metadataManager.Snapshot().BucketByID(r.ID)
	if r.EndedAt == 0 && exists {
		if !r.CreatedBucket {
			return nil, errCannotCancel(r.Name)
		}
		switch err := s.metadataManager.Catalog().DropIfRestoring(ctx, b); {
		case errors.Is(err, metadata.ErrCancelBlocked):
			return nil, archiveRPCError(fmt.Errorf("%w; try again later, or drop bucket %s (starling bucket drop)",
				err, rpcerr.QuoteTruncated(r.Name)))
		case err != nil:
			return nil, rpcerr.FromBucketError(err)
		}
		s.log.Info("task canceled", "task", restoreTaskID(r), "kind", restoreTaskKind)
	}
	latest := cmp.Or(s.findRestore(restoreTaskID(r)), r)
	return &pb.CancelTaskResponse{Task: restoreToTaskProto(latest, nil)}, nil
}

func errCannotCancel(bucket string) error {
	message := "the restore cannot be canceled because bucket " + rpcerr.QuoteTruncated(bucket) +
		" existed before it and would be left with partial data"
	if bucket != metadata.DefaultBucket {
		message += "; to stop the restore, drop the bucket (starling bucket drop)"
	}
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_ARCHIVE, Message: message}
}
