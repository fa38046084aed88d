package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/cmd/starling/internal/cli/tablekey"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func undoCommand(env *cmdenv.Env) *cobra.Command {
	var from, to, fence string
	var prefix cmdflag.Filter
	var key undoKeyFlags
	var r client.UndoRequest
	cmd := &cobra.Command{
		Use:   "undo BUCKET",
		Short: "Revert the changes that a bucket received during a time window",
		Long: `List the items that changed from --from until just before --to. With --apply, return them to their
state at --from in the live bucket, including siblings. Values keep their original expiration time.
An item is skipped if it was written at --to or later (written-since), has a higher fencing token
than at --from (fenced), or is a lease. Backups must be enabled.
If a value's original expiration time has passed, an item that still has the value keeps it
(renewed), and an item that was overwritten with another value is deleted (expired).

A concurrent write wins in a linearizable bucket, and becomes a sibling in a bucket with siblings.
In a last-write-wins bucket, a concurrent write, or one on unreachable replicas, can be lost.

The undo changes nothing if it would revert only part of a transaction. If it skips other items, it
reverts the rest and then fails. --allow-partial accepts both results.

The undo runs as a task. To resume it, run the command again with the same absolute times. The table
shows 50 items per outcome, with keys that you can paste into a shell; -o json and -o raw list all.
The exit code is 1 if the undo was refused or left items unreverted, and 5 if the archive lacks an
exact record of the window.`,
		Example: `  starling undo carts --from 2026-05-04T12:03:00Z --to 2026-05-04T12:10:00Z
  starling undo carts --from 15m --to 5m --prefix user: --apply
  starling undo tags --from 15m --to 5m --key user:42 --all --apply`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if r.Bucket = args[0]; r.Bucket == "" {
				return cmdenv.Usagef("the bucket name is empty")
			}
			if r.Prefix, err = prefix.Bytes("--prefix", "to undo the whole bucket, omit it"); err != nil {
				return err
			}
			if err = key.parse(env, cmd, &r); err != nil {
				return err
			}
			if r.From, r.To, err = parseWindow(from, to, time.Now()); err != nil {
				return err
			}
			if cmdflag.Changed(cmd, "fence") {
				var invalid bool
				if r.Fence, invalid = cmdflag.ParseHexID(fence); invalid || r.Fence == 0 {
					return cmdenv.Usagef("invalid --fence %q: a fencing token must be 16 hex digits and not zero",
						fence)
				}
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				return runUndo(cmd.Context(), env, c, r)
			})
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&from, "from", "",
		"start of the window, rounded down to a second: 2026-05-04T12:03:00Z, or 15m for 15 minutes ago")
	flags.StringVar(&to, "to", "", "end of the window, in the same form; a timestamp may have milliseconds")
	flags.Var(&prefix, "prefix", "consider only items whose partition key has this prefix")
	flags.StringVar(&key.partition, "key", "", "consider only the item with this partition key and --sort; see starling history")
	flags.StringVar(&key.sort, "sort", "", "sort key of the item")
	flags.BoolVar(&key.all, "all", false, "with --key, consider all items with that partition key, such as a whole set or map")
	key.base64.Register(cmd)
	flags.StringVar(&fence, "fence", "", "fencing token with which to revert fenced items, from a lease that you hold")
	flags.BoolVar(&r.AllowPartial, "allow-partial", false,
		"succeed even if items are skipped, or transactions are reverted only in part")
	flags.BoolVar(&r.Apply, "apply", false, "revert the items instead of only listing them")
	return cmd
}

// undoKeyFlags holds the flags that select one item or one partition key.
type undoKeyFlags struct {
	partition, sort string
	all             bool
	base64          cmdflag.Base64
}

// parse sets r.Key or r.Partition if the flags select one.
func (f *undoKeyFlags) parse(env *cmdenv.Env, cmd *cobra.Command, r *client.UndoRequest) error {
	if !cmdflag.Changed(cmd, "key") {
		for _, name := range []string{"sort", "all", "base64"} {
			if cmdflag.Changed(cmd, name) {
				return cmdenv.Usagef("--%s requires --key", name)
			}
		}
		return nil
	}
	switch {
	case cmdflag.Changed(cmd, "prefix"):
		return cmdenv.Usagef("--key cannot be combined with --prefix")
	case f.all && cmdflag.Changed(cmd, "sort"):
		return cmdenv.Usagef("--all selects every sort key of --key, so it cannot be combined with --sort")
	}
	partition, err := env.ReadArgument(f.partition, "--key")
	if err != nil {
		return err
	}
	key, err := f.base64.Decode(client.Key{Partition: partition, Sort: []byte(f.sort)})
	switch {
	case err != nil:
		return err
	case len(key.Partition) == 0:
		return cmdenv.Usagef("--key is empty; to undo the whole bucket, omit it")
	case f.all:
		r.Partition = key.Partition
	default:
		r.Key = &key
	}
	return nil
}

// suggestUndo returns the command that makes the request r, whose keys must be as the user typed them. The
// command has absolute times, so it selects the same window whenever it runs.
func suggestUndo(env *cmdenv.Env, r client.UndoRequest) string {
	var flags []string
	if r.Key != nil || r.Partition != nil {
		partition, keyFlags := cmdflag.KeyArguments(*cmp.Or(r.Key, &client.Key{Partition: r.Partition}))
		flags = append([]string{"--key", partition}, keyFlags...)
	}
	if r.Partition != nil {
		flags = append(flags, "--all")
	}
	if r.Prefix != nil {
		flags = append(flags, "--prefix", string(r.Prefix))
	}
	flags = append(flags, "--from", render.FormatTimeSeconds(r.From), "--to", formatTimeMillis(r.To))
	if r.Fence != 0 {
		flags = append(flags, "--fence", humanize.Hex(r.Fence))
	}
	if r.AllowPartial {
		flags = append(flags, "--allow-partial")
	}
	if r.Apply {
		flags = append(flags, "--apply")
	}
	return env.Suggest("undo", r.Bucket, flags...)
}

// parseWindow parses --from and --to, the time window whose writes the undo command reverts. It
// truncates --from to a second and --to to a millisecond.
func parseWindow(fromText, toText string, now time.Time) (from, to time.Time, err error) {
	if fromText == "" || toText == "" {
		return from, to, cmdenv.Usagef("--from and --to are required: specify when the unwanted writes began and ended")
	}
	if from, err = cmdflag.ParseTime(fromText, now); err != nil {
		return from, to, cmdenv.Usagef("--from: %w", err)
	}
	if to, err = cmdflag.ParseTime(toText, now); err != nil {
		return from, to, cmdenv.Usagef("--to: %w", err)
	}
	if from, to = from.Truncate(time.Second), to.Truncate(time.Millisecond); !from.Before(to) {
		return from, to, cmdenv.Usagef("--from (%s) must be before --to (%s)",
			render.FormatTimeSeconds(from), formatTimeMillis(to))
	}
	return from, to, nil
}

// formatTimeMillis formats t as an RFC 3339 time in UTC, with milliseconds if they are nonzero.
func formatTimeMillis(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.999Z") }

// startUndo starts the undo r, whose keys are as the user typed them.
func startUndo(ctx context.Context, env *cmdenv.Env, c *client.Client, r client.UndoRequest) (*client.Task, error) {
	stored, err := tablekey.ToStored(ctx, c, r.Bucket, []client.Key{*cmp.Or(r.Key, &client.Key{Partition: r.Partition})})
	switch {
	case err != nil:
		return nil, err
	case r.Key != nil:
		r.Key = &stored[0]
	case r.Partition != nil:
		r.Partition = stored[0].Partition
	}
	started, err := c.StartUndo(ctx, r, client.Timeout(cmp.Or(env.Timeout, restorePlanTimeout)))
	if errors.Is(err, client.ErrUnknownBucket) {
		err = fmt.Errorf("%w\nIf the bucket was dropped, restore it instead:%s", err,
			env.Suggest("restore", r.Bucket, "--at", render.FormatTimeSeconds(r.From), "--to", r.Bucket))
	}
	return started, err
}

func runUndo(ctx context.Context, env *cmdenv.Env, c *client.Client, r client.UndoRequest) error {
	started, err := startUndo(ctx, env, c, r)
	if err != nil {
		return err
	}
	for _, text := range started.Warnings {
		env.FlushNotef("Warning: %s.", humanize.Printable([]byte(text)))
	}
	t, err := env.AwaitTask(ctx, c, started.ID, func(t *client.Task) (int64, int64, string) {
		return 0, 0, undoSummary(t)
	})
	if err == nil {
		t.Losses, t.Warnings = started.Losses, started.Warnings
		err = showUndo(ctx, env, c, r, t)
	}
	if err == nil {
		if err = env.CheckTaskResult(t); t.ArchiveIncomplete {
			env.Notef("No items were changed. Repair the archive, then run:%s", suggestUndo(env, r))
			return &cmdenv.SilentError{Code: cmdenv.ExitNotFound}
		}
		if t.Counter("obstacles").Done > 0 {
			return err // the same command would fail again
		}
	}
	if err != nil && r.Apply {
		env.Notef("To finish the undo, run:%s", suggestUndo(env, r))
	}
	return err
}

// undoOutcomeOrder lists the per-item outcomes of an undo in display order, with the most important
// ones last.
var undoOutcomeOrder = []client.UndoOutcome{
	client.UndoAlreadyReverted, client.UndoWouldRevert, client.UndoReverted,
	client.UndoSkipped, client.UndoOverwrote, client.UndoFailed,
}

// undoSummary returns a one-line count of an undo task's items by outcome.
func undoSummary(t *client.Task) string {
	var counts []string
	for _, outcome := range undoOutcomeOrder {
		if n := t.Counter(string(outcome)).Done; n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, outcome))
		}
	}
	if len(counts) == 0 && t.State != client.TaskDone {
		return "no items processed"
	}
	if len(counts) == 0 {
		return "no changed items found"
	}
	return fmt.Sprintf("%d changed (%s)", t.Counter("changed").Done, strings.Join(counts, ", "))
}
