package task

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"time"
)

var (
	// ErrNotFound means that the task is not in the registry. It may have been evicted or lost in a
	// restart.
	ErrNotFound = errors.New("task not found; it may have finished long ago, or the node that ran it may have restarted (starling task list)")
	// ErrTooManyRunning means that the maximum number of tasks is running.
	ErrTooManyRunning = errors.New("too many tasks are running; wait for one to finish, or cancel one (starling task list)")
	// ErrClosed means that the node is shutting down.
	ErrClosed = errors.New("task: the registry is closed")
)

const (
	// maxRunning limits the number of concurrent tasks. maxFinishedTasks limits how many finished
	// tasks are retained. maxPartResults limits how many finished units of work (see PartResult) each
	// task retains.
	maxRunning       = 16
	maxFinishedTasks = 100
	maxPartResults   = 10_000
)

// idSeparator follows the node name in a task ID. Node names cannot contain it.
const idSeparator = ":"

// NodeNameFromID returns the node name in a task ID. ok is false if the ID is malformed.
func NodeNameFromID(id string) (node string, ok bool) {
	node, rest, ok := strings.Cut(id, idSeparator)
	return node, ok && node != "" && rest != ""
}

// Registry runs and tracks the tasks of one node. It is safe for concurrent use.
type Registry struct {
	nodeName string
	now      func() time.Time
	ctx      context.Context // canceled by Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup // counts task goroutines

	mu         sync.Mutex
	closed     bool
	lastID     int64 // numeric part of the latest task ID
	numRunning int
	tasksByID  map[string]*entry
}

// entry is the registry's state for one task. Registry.mu guards all fields except cancel.
type entry struct {
	task   Task
	cancel context.CancelFunc
	// cancelRequested is true if Cancel was called while the task was running.
	cancelRequested bool
	// changed is closed when the task is next updated. It is nil until a caller waits.
	changed chan struct{}
}

// New returns a registry whose task IDs start with the node name. The caller must close it.
func New(node string, now func() time.Time) *Registry {
	r := &Registry{nodeName: node, now: now, tasksByID: make(map[string]*entry)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Start calls run in a new goroutine and returns the new task. run must return promptly when its
// context is canceled. A nil result makes the task Done. An error makes it Failed, or Cancelled if
// cancellation was requested. Start returns ErrTooManyRunning or ErrClosed if it cannot start the
// task.
func (r *Registry) Start(
	kind string, arguments []Argument, run func(ctx context.Context, p *Progress) error,
) (Task, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return Task{}, ErrClosed
	case r.numRunning >= maxRunning:
		return Task{}, ErrTooManyRunning
	}
	now := r.now()
	ctx, cancel := context.WithCancel(r.ctx)
	e := &entry{cancel: cancel, task: Task{
		ID: r.newID(now), Kind: kind, Arguments: append([]Argument(nil), arguments...), Started: now, Version: 1,
	}}
	r.tasksByID[e.task.ID] = e
	r.numRunning++
	r.wg.Go(func() {
		defer cancel()
		r.finish(e, run(ctx, &Progress{r, e}))
	})
	return e.task.clone(), nil
}

// newID returns an increasing ID based on the time, so that a restarted node does not reuse IDs.
func (r *Registry) newID(now time.Time) string {
	r.lastID = max(r.lastID+1, now.UnixMilli())
	return r.nodeName + idSeparator + strconv.FormatInt(r.lastID, 36)
}

// finish records a task's result and evicts the oldest finished tasks beyond maxFinishedTasks.
func (r *Registry) finish(e *entry, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.numRunning--
	t := &e.task
	t.Ended = r.now()
	switch {
	case err == nil:
		t.State = Done
	case e.cancelRequested || r.closed:
		t.State = Cancelled
	default:
		t.State, t.Error, t.Cause = Failed, err.Error(), err
	}
	e.bumpVersionAndNotify()
	ended := 0
	for _, old := range newestFirst(r.tasksByID) {
		if old.task.State == Running {
			continue
		}
		if ended++; ended > maxFinishedTasks {
			delete(r.tasksByID, old.task.ID)
		}
	}
}

// bumpVersionAndNotify increments the task's version and wakes all waiters. Registry.mu must be
// held.
func (e *entry) bumpVersionAndNotify() {
	e.task.Version++
	if e.changed != nil {
		close(e.changed)
		e.changed = nil
	}
}

// List returns all tasks, newest first.
func (r *Registry) List() []Task {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]Task, 0, len(r.tasksByID))
	for _, e := range newestFirst(r.tasksByID) {
		out = append(out, e.task.clone())
	}
	return out
}

// Get returns a snapshot of a task, or ErrNotFound.
func (r *Registry) Get(id string) (Task, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.tasksByID[id]
	if e == nil {
		return Task{}, ErrNotFound
	}
	return e.task.clone(), nil
}

// Wait blocks until the task's version differs from version, the task finishes or ctx is done, and
// returns a snapshot. A timeout is not an error; compare versions to detect it. The only error is
// ErrNotFound.
func (r *Registry) Wait(ctx context.Context, id string, version uint64) (Task, error) {
	for {
		r.mu.Lock()
		e := r.tasksByID[id]
		if e == nil {
			r.mu.Unlock()
			return Task{}, ErrNotFound
		}
		snapshot := e.task.clone()
		if snapshot.Version != version || snapshot.State != Running || ctx.Err() != nil {
			r.mu.Unlock()
			return snapshot, nil
		}
		if e.changed == nil {
			e.changed = make(chan struct{})
		}
		changed := e.changed
		r.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// Cancel requests cancellation and returns a snapshot. The task may still be running; use Wait to
// observe its end. Canceling a finished task has no effect. The only error is ErrNotFound.
func (r *Registry) Cancel(id string) (Task, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := r.tasksByID[id]
	if e == nil {
		return Task{}, ErrNotFound
	}
	if e.task.State == Running {
		e.cancelRequested = true
		e.cancel()
	}
	return e.task.clone(), nil
}

// Close cancels all tasks and waits for them to finish. They can still be queried afterward.
func (r *Registry) Close() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.cancel()
	r.wg.Wait()
}
