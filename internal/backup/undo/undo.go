// Package undo reverts the changes that a live bucket received during a time window. It finds the
// changed items in the archive, and writes their earlier values as a client would.
//
// A Runner runs each undo as a task and keeps a report of the outcome for each item. Items that
// clients wrote after the window are skipped. Reverts are recognizable by their request IDs, so an
// interrupted undo can simply be run again.
//
// Unless it is allowed a partial result, an undo writes nothing if it would revert only part of a
// transaction, and it fails at its end if it has skipped any item.
package undo

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// TaskKind identifies undo tasks in the node's task.Registry.
	TaskKind = "undo"
	// maxReports is the number of finished undos whose reports are kept.
	maxReports = 8
	// reportFile is the name of the report in an undo's temporary directory.
	reportFile = "items"
)

// ItemStore reads and writes items in the running cluster, as opposed to the archive.
type ItemStore interface {
	// ReadState returns the state of an item and the time at which to evaluate expiration.
	ReadState(ctx context.Context, b *metadata.Bucket, key causal.ItemKey) (causal.State, causal.HLC, error)
	// Replace writes w over the versions that an earlier ReadState returned (the read argument). It
	// returns the causal history of the new version, if known. In a linearizable bucket, it fails
	// if the item has changed since ReadState, or if the item's fencing token is higher than fence.
	Replace(
		ctx context.Context, b *metadata.Bucket, key causal.ItemKey, read causal.State, w causal.Write,
		fence causal.HLC,
	) (causal.Past, error)
}

// Options are the dependencies of a Runner.
type Options struct {
	FS vfs.FS
	// Dir is the directory for temporary files. It belongs to the Runner.
	Dir      string
	Items    ItemStore
	Tasks    *task.Registry
	Metadata *metadata.Manager
	Clock    *causal.Clock
	Rand     io.Reader
	Log      *slog.Logger
}

// Request describes an undo.
type Request struct {
	Bucket *metadata.Bucket
	Window *restore.UndoWindow // time range to undo, with the archived views of the bucket around it
	// Prefix limits the undo to the items whose partition keys start with it.
	Prefix []byte
	// FencingToken is the fencing token to send when reverting an item that is protected by such a
	// token. If it is 0, the undo sends the token that the item had at the start of Window.
	FencingToken causal.HLC
	// Apply is false for a dry run.
	Apply bool
	// AllowPartial accepts skipped items, overwritten concurrent writes and partly reverted transactions.
	AllowPartial bool
	// Admit is called with the task's ID after the task has been registered and before it does any
	// work. It may block. If it returns an error, the task fails.
	Admit func(ctx context.Context, id string) error
}

// Runner runs the undos of a node and keeps their reports. It is safe for concurrent use.
type Runner struct {
	opts Options

	mu          sync.Mutex
	numStarted  int           // number of calls to Start; used to name each undo's directory
	taskRecords []*taskRecord // oldest first
}

// taskRecord holds the ID and the temporary directory of one undo task.
type taskRecord struct {
	taskID, dir string
	ended       bool // the task has finished, so its report can be read
}

// New returns a Runner. It first deletes o.Dir: tasks do not survive a restart, so any files there
// are obsolete.
func New(o Options) *Runner {
	r := &Runner{opts: o}
	r.removeDir(o.Dir)
	return r
}

// Start runs an undo as a task with the given arguments. It takes ownership of req.Window, and
// closes it even on failure.
func (r *Runner) Start(req Request, arguments []task.Argument) (task.Task, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.numStarted++
	current := &taskRecord{dir: r.opts.FS.PathJoin(r.opts.Dir, strconv.Itoa(r.numStarted))}
	t, err := r.opts.Tasks.Start(TaskKind, arguments, func(ctx context.Context, p *task.Progress) error {
		defer r.finishTask(current)
		defer req.Window.Close()
		defer context.AfterFunc(ctx, req.Window.Close)()
		if err := r.opts.FS.MkdirAll(current.dir, 0o755); err != nil {
			return err
		}
		r.mu.Lock() // waits until Start has set the ID
		id := current.taskID
		r.mu.Unlock()
		j := &job{Options: &r.opts, Request: req, progress: p, rules: revertRules{
			windowStart: req.Window.From, windowEnd: req.Window.To,
			fencingToken: req.FencingToken, policy: req.Bucket.Policy,
		}}
		err := j.run(ctx, id, current.dir)
		r.opts.Log.Info("undo finished", "bucket", req.Bucket.Name, "apply", req.Apply, "error", err)
		return err
	})
	if err != nil {
		req.Window.Close()
		return t, err
	}
	current.taskID, r.taskRecords = t.ID, append(r.taskRecords, current)
	return t, nil
}

// finishTask marks a task as ended, which makes its report available. If more than maxReports tasks
// have ended, it deletes the oldest report.
func (r *Runner) finishTask(current *taskRecord) {
	r.mu.Lock()
	current.ended = true
	r.taskRecords = append(slices.DeleteFunc(r.taskRecords, func(o *taskRecord) bool { return o == current }), current)
	ended := slices.DeleteFunc(slices.Clone(r.taskRecords), func(o *taskRecord) bool { return !o.ended })
	old := ended[:max(0, len(ended)-maxReports)]
	r.taskRecords = slices.DeleteFunc(r.taskRecords, func(o *taskRecord) bool { return slices.Contains(old, o) })
	r.mu.Unlock()
	for _, o := range old {
		r.removeDir(o.dir)
	}
}

// removeDir deletes a directory of temporary files, and logs any failure.
func (r *Runner) removeDir(dir string) {
	if err := r.opts.FS.RemoveAll(dir); err != nil {
		r.opts.Log.Warn("failed to delete the temporary files of an undo", "error", err)
	}
}

// ListItems returns a page of the items that a finished task processed. It returns task.ErrNotFound
// if this node has no such report.
func (r *Runner) ListItems(req *pb.ListUndoItemsRequest) (*pb.ListUndoItemsResponse, error) {
	var found taskRecord
	r.mu.Lock()
	if i := slices.IndexFunc(r.taskRecords, func(o *taskRecord) bool { return o.taskID == req.GetTaskId() }); i >= 0 {
		found = *r.taskRecords[i]
	}
	r.mu.Unlock()
	switch {
	case found.dir == "":
		return nil, task.ErrNotFound
	case !found.ended:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"task %s is still running; wait for it to end", found.taskID)
	}
	return readReport(r.opts.FS, r.opts.FS.PathJoin(found.dir, reportFile), req.GetPosition())
}
