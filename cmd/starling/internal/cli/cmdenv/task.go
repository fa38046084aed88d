package cmdenv

import (
	"context"
	"errors"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
)

// AwaitTask shows a progress bar until a task ends. If the user interrupts the wait, AwaitTask
// prints the commands to wait for the task again or cancel it.
func (env *Env) AwaitTask(
	ctx context.Context, c *client.Client, id string, describe func(*client.Task) (done, total int64, text string),
) (*client.Task, error) {
	bar := env.NewProgress("waiting for "+id, -1, false)
	defer bar.Finish()
	t, err := c.WaitTask(ctx, id, func(t *client.Task) { bar.Update(describe(t)) }, client.Timeout(env.Timeout))
	if errors.Is(err, context.Canceled) && ctx.Err() != nil {
		bar.Finish()
		env.Notef("The task continues in the background. Wait for it with starling task wait %s, "+
			"or cancel it with starling task cancel %[1]s", shellquote.Positional(id))
		return nil, &SilentError{Code: ExitFailed}
	}
	if err != nil && !errors.Is(err, client.ErrUnknownTask) {
		bar.Finish()
		env.Notef("The task may still be running. To see its state, run starling task show %s",
			shellquote.Positional(id))
	}
	return t, err
}

// CheckTaskResult returns an error, and prints the reason, unless the finished task t succeeded. A
// repair task has one entry in t.Parts for each pair of nodes that it compares. The errors of those
// entries are printed too.
func (env *Env) CheckTaskResult(t *client.Task) error {
	for _, p := range t.Parts {
		if p.Error != "" {
			env.Notef("Failed to compare %s: %s", strings.Join(p.Nodes, " with "), p.Error)
		}
	}
	switch t.State {
	case client.TaskDone:
		return nil
	case client.TaskCancelled:
		env.Notef("Task %s was canceled.", t.ID)
	default:
		env.Notef("Task %s failed: %s", t.ID, t.Error)
	}
	return &SilentError{Code: ExitFailed}
}
