package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/antientropy/repair"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/erase"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// erasureTaskKind is the task kind of an erasure.
	erasureTaskKind = "erase"
	// maxRunningErasures limits a node's erasures. They can wait for days, and must leave room for other tasks.
	maxRunningErasures = 8
)

// ItemEraser deletes the live items of an erasure.
type ItemEraser interface {
	CheckErasure(context.Context, *metadata.Bucket, archive.Selection) error
	ErasePage(context.Context, erase.PageRequest) (erase.PageResult, error)
}

// erasureHandler starts erasures, and serves this node's part in those of other nodes.
type erasureHandler struct {
	taskHandler     *taskHandler
	items           ItemEraser
	admission       *admission.Gate
	store           *storage.Store
	watermarkRounds *repair.Rounds
	slots           chan struct{} // a semaphore of the running erasures
}

// StartErasure starts a task that deletes a partition key or a prefix and hides its past or, in a dry run, only
// counts the items. It returns once the archive has the record, so that every later restore or undo honors it.
func (s *erasureHandler) StartErasure(ctx context.Context, req *pb.StartErasureRequest) (*pb.StartErasureResponse, error) {
	job, err := s.planErasure(ctx, req)
	if err != nil {
		return nil, err
	}
	select {
	case s.slots <- struct{}{}:
	default:
		return nil, taskRPCError(task.ErrTooManyRunning)
	}
	bucket, cutoff := job.Bucket.Name, job.Cutoff // the running job can move its cutoff
	// The arguments omit even a hash of the key, which anyone who may list tasks could use to confirm a guess.
	arguments := []task.Argument{{Name: "bucket", Value: bucket}, {Name: "cutoff", Value: formatUTC(cutoff.Time())}}
	if job.Apply {
		arguments = append(arguments, undoApplyArgument)
	}
	recorded := make(chan error, 1)
	started, err := job.tasks.Start(erasureTaskKind, arguments, func(ctx context.Context, p *task.Progress) error {
		defer func() { <-s.slots }()
		job.progress = p
		err := job.run(ctx, recorded)
		job.log.Info("erasure finished", "bucket", job.Bucket.Name, "apply", job.Apply, "error", err)
		return err
	})
	if err != nil {
		<-s.slots
		return nil, taskRPCError(err)
	}
	select {
	case err = <-recorded:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, rpcerr.From(err)
	}
	return &pb.StartErasureResponse{
		Task: job.taskProto(started), Bucket: bucket, CutoffMs: cutoff.Millis(),
		Covered: job.plan.Covered, Unreached: job.plan.Unreached, Retained: job.plan.Retained,
	}, nil
}

// planErasure validates a request, and returns its job.
func (s *erasureHandler) planErasure(ctx context.Context, req *pb.StartErasureRequest) (*erasureJob, error) {
	t := s.taskHandler
	if (len(req.GetPartitionKey()) == 0) == (len(req.GetPrefix()) == 0) {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "an erasure needs either a partition key or a prefix")
	}
	selection := archive.Selection{Key: req.GetPartitionKey()}
	if len(req.GetPrefix()) > 0 {
		selection = archive.Selection{Key: req.GetPrefix(), IsPrefix: true}
	}
	if err := t.metadataManager.Snapshot().CheckFeature(metadata.ErasureFeatureLevel); err != nil {
		return nil, rpcerr.FromBucketError(err)
	}
	b, err := t.buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return nil, err
	}
	if err := s.items.CheckErasure(ctx, b, selection); err != nil {
		return nil, err
	}
	job := &erasureJob{taskHandler: t, handler: s, pacer: s.admission.NewTaskPacer(ctx), checked: make(map[ring.NodeID]bool)}
	job.isResumed = req.GetCutoffMs() != 0
	job.PageRequest = erase.PageRequest{Bucket: b, Selection: selection, Apply: req.GetApply()}
	if job.Cutoff, err = s.erasureCutoff(b, req.GetCutoffMs()); err != nil {
		return nil, err
	}
	// An undo that raced an interrupted run has revived items after the cutoff, which this run would spare.
	job.startedMillis = min(t.clock.WallTime().UnixMilli(), job.Cutoff.Millis()-t.clock.MaxOffset().Milliseconds()-1)
	if job.plan, err = t.backup.Eraser.Plan(ctx, b); err != nil {
		return nil, archiveRPCError(err)
	}
	if !job.Apply {
		return job, nil
	}
	all, err := t.ListTasks(ctx, &pb.ListTasksRequest{})
	if err != nil {
		return nil, err
	}
	if id := cmp.Or(findUndoSince(all.GetTasks(), b.Name, math.MaxInt64), job.findRunningRestore()); id != "" {
		return nil, archiveRPCError(fmt.Errorf("a restore or undo of this bucket is running, and could bring the items back; "+
			"wait for it (starling task wait %s) or cancel it", id))
	}
	return job, nil
}

// erasureCutoff checks that b can be erased, and returns the cutoff. resumedMillis is 0 for a new erasure.
func (s *erasureHandler) erasureCutoff(b *metadata.Bucket, resumedMillis int64) (causal.HLC, error) {
	const invalid = pb.Reason_REASON_INVALID_ARGUMENT
	clock := s.taskHandler.clock
	// A node whose clock is ahead may have acknowledged a write with a timestamp in our future.
	millis := clock.PeekVerified().Millis() + clock.MaxOffset().Milliseconds() + 1
	switch earliest := max(b.CreatedAt, b.RestoreStartedAt()); {
	case b.Internal, b.IsStreamLog():
		return 0, rpcerr.Invalid(invalid, "bucket %s is internal, and cannot be erased", rpcerr.QuoteTruncated(b.Name))
	case s.taskHandler.cfg.RepairInterval == 0:
		return 0, &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: invalid,
			Message: "an erasure needs anti-entropy, which --repair-interval 0 has disabled"}
	case resumedMillis == 0:
	case resumedMillis > millis:
		return 0, rpcerr.Invalid(invalid, "the cutoff (%s) is in the future", formatUTC(time.UnixMilli(resumedMillis)))
	case resumedMillis < earliest.Millis():
		// Restored items are dated at the restore, so an earlier cutoff would spare them all.
		return 0, rpcerr.Invalid(invalid, "bucket %s was created or restored after the cutoff; erase without a cutoff",
			rpcerr.QuoteTruncated(b.Name))
	default:
		millis = resumedMillis
	}
	return cutoffAt(millis), nil
}

// cutoffAt returns the cutoff for a time in Unix milliseconds. It leaves the millisecond's last timestamp for the
// deletes that feeds date just after the cutoff.
func cutoffAt(millis int64) causal.HLC { return causal.NewHLC(millis, math.MaxUint16-1) }

// findUndoSince returns the ID of an undo that writes to a bucket, and is running or has ended after the given
// time in Unix milliseconds. It returns "" if there is none.
func findUndoSince(tasks []*pb.Task, bucket string, millis int64) string {
	for _, t := range tasks {
		isRecent := t.GetState() == pb.TaskState_TASK_STATE_RUNNING || t.GetEndedMs() > millis
		if isRecent && t.GetKind() == undo.TaskKind && hasArgument(t, "bucket", bucket) &&
			hasArgument(t, undoApplyArgument.Name, undoApplyArgument.Value) {
			return t.GetId()
		}
	}
	return ""
}

func hasArgument(t *pb.Task, name, value string) bool {
	return slices.ContainsFunc(t.GetArguments(), func(a *pb.TaskArgument) bool {
		return a.GetName() == name && a.GetValue() == value
	})
}

// ConfirmLocalErasure stores the record of an erasure on this node, and reports what the erasure must wait for.
func (s *erasureHandler) ConfirmLocalErasure(ctx context.Context, req *peerpb.ConfirmErasure) (*peerpb.ConfirmErasureReply, error) {
	t := s.taskHandler
	id, err := t.backup.Erasures.Add(ctx, req.GetRecord())
	if err != nil {
		return nil, err
	}
	snap := t.metadataManager.Snapshot()
	b, ok := snap.BucketByID(id)
	if !ok {
		return nil, errors.New("the bucket of the erasure is unknown")
	}
	reply := &peerpb.ConfirmErasureReply{UndoTask: findUndoSince(t.LocalTasks().GetTasks(), b.Name, req.GetStartedMs())}
	if s.hasCaughtUp(snap.Epoch, b, req) {
		reply.CaughtUpEpoch = new(snap.Epoch.Number)
	} else if req.GetExpedite() {
		s.watermarkRounds.ExpediteRounds()
	}
	return reply, nil
}

// hasCaughtUp reports whether this node's replicas that an erasure affects have every write up to req.Through.
func (s *erasureHandler) hasCaughtUp(epoch *ring.Epoch, b *metadata.Bucket, req *peerpb.ConfirmErasure) bool {
	if epoch.Joint() { // a rebalance may still be streaming old versions to new owners
		return false
	}
	group := epoch.Column(b.ID, b.ReplicationGroup)
	for p := range epoch.Partitions() {
		isAffected := req.Token == nil || epoch.PartitionOf(ring.Token(req.GetToken())) == p
		first, _ := epoch.PartitionRange(p)
		if isAffected && epoch.IsOwner(p, group, s.taskHandler.self) &&
			s.store.WatermarksFor(group, uint64(first)).LowWatermark < causal.HLC(req.GetThrough()) {
			return false
		}
	}
	return true
}
