package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/tablekey"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func eraseCommand(env *cmdenv.Env) *cobra.Command {
	var prefix cmdflag.Filter
	var base64 cmdflag.Base64
	var cutoff string
	var r client.ErasureRequest
	cmd := &cobra.Command{
		Use:   "erase [KEY]",
		Short: "Delete a partition key, and hide its past in the backups",
		Long: `Count the items with a partition key or a --prefix, and list the copies that an erasure cannot reach.
With --apply, delete the items so that no restore, undo, history, export or change feed returns their
earlier versions. This cannot be reverted. Writes that follow the command are ordinary data.

The erasure runs as a task, and succeeds only when all members have confirmed it. Until then, it names
the nodes that it awaits. If it is interrupted, resume it with the command that it prints. It refuses
to start while a restore or undo of the bucket runs. You need the manage permission.`,
		Example: `  starling erase user:42 -b profiles
  starling erase --prefix tenant7/ -b orders --apply`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if r.Prefix, err = prefix.Bytes("--prefix", "it would select the whole bucket"); err != nil {
				return err
			}
			if (r.Prefix == nil) == (len(args) == 0) {
				return cmdenv.Usagef("specify either a KEY or --prefix")
			}
			if r.Prefix != nil && cmdflag.Changed(cmd, "base64") {
				return cmdenv.Usagef("--base64 requires a KEY")
			}
			if len(args) > 0 {
				if r.Partition, err = parseErasedKey(env, &base64, args[0]); err != nil {
					return err
				}
			}
			if cmdflag.Changed(cmd, "cutoff") {
				if r.Cutoff, err = cmdflag.ParseTime(cutoff, time.Now()); err != nil {
					return cmdenv.Usagef("--cutoff: %w", err)
				}
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error { return runErasure(cmd.Context(), env, c, r) })
		},
	}
	flags := cmd.Flags()
	flags.StringVarP(&r.Bucket, "bucket", "b", metadata.DefaultBucket, "bucket name")
	flags.Var(&prefix, "prefix", "erase all partition keys with this prefix, instead of KEY")
	base64.Register(cmd)
	flags.StringVar(&cutoff, "cutoff", "", "resume the erasure that had this cutoff")
	flags.BoolVar(&r.Apply, "apply", false, "erase the items instead of only counting them")
	return cmd
}

func parseErasedKey(env *cmdenv.Env, base64 *cmdflag.Base64, arg string) ([]byte, error) {
	partition, err := env.ReadArgument(arg, "KEY")
	if err != nil {
		return nil, err
	}
	key, err := base64.Decode(client.Key{Partition: partition})
	if err == nil && len(key.Partition) == 0 {
		err = cmdenv.Usagef("the key is empty")
	}
	return key.Partition, err
}

// runErasure runs the erasure r, whose key is as the user typed it.
func runErasure(ctx context.Context, env *cmdenv.Env, c *client.Client, r client.ErasureRequest) error {
	request := r
	if r.Partition != nil {
		stored, err := tablekey.ToStored(ctx, c, r.Bucket, []client.Key{{Partition: r.Partition}})
		if err != nil {
			return err
		}
		request.Partition = stored[0].Partition
	}
	e, err := c.StartErasure(ctx, request, client.Timeout(cmp.Or(env.Timeout, restorePlanTimeout)))
	if err != nil {
		return err
	}
	t, err := awaitErasure(ctx, env, c, e)
	if err == nil {
		e.Task = t
		err = cmp.Or(showErasure(env, e, r.Apply), env.CheckTaskResult(t))
	}
	switch {
	case e.Task.State == client.TaskFailed && r.Apply:
		// A restore or undo may have written the items again, and the old cutoff would spare those copies.
		r.Cutoff = time.Time{}
		env.Notef("The erasure has not finished. Start a new one with:%s", suggestErasure(env, r))
	case err != nil && r.Apply:
		r.Cutoff = e.Cutoff
		env.Notef("The erasure has not finished. Unless task %s is still running, resume it with:%s", e.Task.ID, suggestErasure(env, r))
	case err == nil && !r.Apply:
		env.FlushNotef("This was a dry run. To erase the items, which cannot be reverted, run:%s", suggestErasure(env, r))
	}
	return err
}

// awaitErasure waits for the end of an erasure, and reports each change of what it waits for.
func awaitErasure(ctx context.Context, env *cmdenv.Env, c *client.Client, e *client.Erasure) (*client.Task, error) {
	var reported []string
	return c.WaitErasure(ctx, e, func(t *client.Task) {
		if len(t.Awaiting) > 0 && !slices.Equal(t.Awaiting, reported) {
			reported = t.Awaiting
			env.FlushNotef("Task %s is waiting for %s.", t.ID, humanize.Printable([]byte(strings.Join(t.Awaiting, ", "))))
		}
	}, client.Timeout(env.Timeout))
}

// showErasure prints the result of an erasure whose task has ended.
func showErasure(env *cmdenv.Env, e *client.Erasure, isApplied bool) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(e)
	}
	if e.Task.State != client.TaskDone {
		return nil
	}
	counter, label := "would-delete", "Items to delete"
	if isApplied {
		counter, label = "deleted", "Items deleted"
	}
	fmt.Fprintf(env.Stdout, "%s: %d\n", label, e.Task.Counter(counter).Done)
	if n := e.Task.Counter("spared").Done; n > 0 {
		fmt.Fprintf(env.Stdout, "Items kept because they were written after %s: %d\n", formatTimeMillis(e.Cutoff), n)
	}
	list := func(heading string, lines []string) {
		if len(lines) > 0 {
			fmt.Fprintln(env.Stdout, heading)
		}
		for _, line := range lines {
			fmt.Fprintf(env.Stdout, "  %s\n", humanize.Printable([]byte(line)))
		}
	}
	list("The erasure covers the backups of:", e.Covered)
	list("It cannot reach:", e.Unreached)
	if len(e.Covered) > 0 {
		fmt.Fprintln(env.Stdout, "The bytes stay in the archive, readable with its key, until prune removes them.")
	}
	list("These keep them beyond the retention period:", e.Retained)
	return nil
}

// suggestErasure returns the command that applies r.
func suggestErasure(env *cmdenv.Env, r client.ErasureRequest) string {
	key, flags := "", []string{"--prefix", string(r.Prefix)}
	if r.Partition != nil {
		key, flags = cmdflag.KeyArguments(client.Key{Partition: r.Partition})
	}
	flags = append(flags, "-b", r.Bucket)
	if !r.Cutoff.IsZero() {
		flags = append(flags, "--cutoff", formatTimeMillis(r.Cutoff))
	}
	return env.Suggest("erase", key, append(flags, "--apply")...)
}
