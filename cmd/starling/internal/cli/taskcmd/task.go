package taskcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// New returns the task command.
func New(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "task",
		Short: "Manage long-running tasks",
		Long: `List, inspect, wait for and cancel tasks. A task is a long-running operation on a node, such as a
repair, that runs whether or not a command is waiting for it.

Each node retains its last 100 finished tasks. Restarting a node clears this history and ends its
running tasks. You can query a task through any node. The task ID starts with its node's name.

A restore runs on all nodes and survives restarts. Its task ID starts with "restore:".`,
		Example: `  starling task list
  starling task wait n1:mwr7ndj7`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef("task: missing subcommand: list, show, wait or cancel (see starling task --help)")
		},
	}
	cmd.AddCommand(taskListCommand(env), taskShowCommand(env), taskWaitCommand(env), taskCancelCommand(env))
	return cmd
}

func taskListCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List the tasks of all reachable nodes",
		Long: `List the tasks of all reachable nodes, newest first. Nodes that do not respond are listed on stderr,
and their tasks are not shown.`,
		Example: `  starling task list
  starling task list --local -o json`,
		Args: cobra.NoArgs,
		RunE: cmdenv.SingleRequestRunE(env, (*client.Client).Tasks, showTasks),
	}
	cmdenv.AddLocalFlag(cmd)
	return cmd
}

func taskShowCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:     "show ID",
		Short:   "Show the progress or result of a task",
		Long:    `Show the progress or result of a task. The exit code is 5 if the task is not found.`,
		Example: `  starling task show n1:mwr7ndj7`,
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			t, err := c.Task(ctx, args[0])
			if err != nil {
				return err
			}
			return showTask(env, t)
		}),
	}
}

func taskWaitCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "wait ID",
		Short: "Wait for a task to finish and show its result",
		Long: `Wait for a task to finish and show its result. If you interrupt the command, the task continues. The
exit code is 1 if the task failed or was canceled, and 5 if the task is not found.`,
		Example: `  starling task wait n1:mwr7ndj7`,
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			t, err := env.AwaitTask(ctx, c, args[0], func(t *client.Task) (int64, int64, string) {
				first := humanize.ProgressCounter(t)
				return first.Done, first.Total, humanize.Counters(t.Counters)
			})
			if err != nil {
				return err
			}
			if err := showTask(env, t); err != nil {
				return err
			}
			if t.State != client.TaskDone {
				return &cmdenv.SilentError{Code: cmdenv.ExitFailed}
			}
			return nil
		}),
	}
}

func taskCancelCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "cancel ID",
		Short: "Cancel a task",
		Long: `Cancel a task. The task may take a moment to stop, and its completed work is not rolled back.
Canceling a finished task has no effect. The exit code is 5 if the task is not found.

Canceling a restore drops the incomplete bucket. It requires admin permission, all members up and no
running rebalance. Restores into existing buckets cannot be canceled.`,
		Example: `  starling task cancel n1:mwr7ndj7`,
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			// Look up the task's state before canceling it. For a restore task, CancelTask returns
			// the state "canceled" whether this call or an earlier one canceled it. The earlier
			// state only selects the message to print, so a failed lookup is not an error.
			before, lookupErr := c.Task(ctx, args[0])
			wasRunning := lookupErr == nil && before.State == client.TaskRunning
			t, err := c.CancelTask(ctx, args[0])
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(t)
			}
			switch {
			case t.State == client.TaskRunning:
				env.Notef("The task is being canceled.")
			case t.State == client.TaskCancelled && wasRunning:
				env.Notef("The task was canceled.")
			default:
				env.Notef("The task had already finished (state: %s).", t.State)
			}
			return nil
		}),
	}
}
