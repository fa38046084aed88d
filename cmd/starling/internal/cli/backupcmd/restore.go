package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	// restoreAtLatest is the --at value that selects the most recent restorable second.
	restoreAtLatest = "latest"
	// restorePlanTimeout is how long a node may take to read the archive and plan a restore.
	// The node fails by itself if the archive stops sending, so this is only a backstop. --timeout
	// overrides it.
	restorePlanTimeout = 24 * time.Hour
	// restorePollInterval is the polling interval for a restore in progress.
	restorePollInterval = 500 * time.Millisecond
)

func restoreCommand(env *cmdenv.Env) *cobra.Command {
	var at, prefix string
	var all, noUsers, enableBackups bool
	var r client.RestoreRequest
	cmd := &cobra.Command{
		Use:   "restore [BUCKET]",
		Short: "Restore a bucket or a whole cluster to an earlier state (point-in-time recovery)",
		Long: `Perform point-in-time recovery: restore a bucket from the backup archive into a new bucket. You can
specify the time to the second. BUCKET is the name that the original bucket had at that time, even
if the bucket has since been dropped. For a recently dropped bucket, --at latest selects the last
second before the drop. Without --apply, the command only shows the plan. If the destination exists,
it must be empty; it keeps its N and takes the other archived settings.

With --all, restore all buckets, users, passwords, roles and grants into a new cluster, but no tokens
or drill buckets. The cluster's own passwords and revocations win. If interrupted, run it again.

--apply waits until the new bucket accepts requests; Ctrl-C does not stop the restore. The exit code
is 5 if the archive lacks the bucket's exact state at that time, and 7 if the new bucket exists.

If objects that the restore needs are missing or damaged, the command fails and names them. If only
the newest objects are gone, --at latest selects an earlier time. With --allow-partial, the bucket
gets the remaining data: items can be missing or outdated, and deleted items can reappear.`,
		Example: `  starling restore carts --at 2026-05-04T12:03:06Z --to carts-noon
  starling restore carts --at '2026-05-04 14:03:06' --to carts-noon --prefix user:42 --apply
  starling restore --all --enable-backups --apply`,
		Args: func(cmd *cobra.Command, args []string) error { return checkRestoreArguments(cmd, args, all) },
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if all && !cmd.Flags().Changed("at") {
				at = restoreAtLatest
			}
			switch at {
			case "":
				return cmdenv.Usagef("--at is required: specify a time or %s", restoreAtLatest)
			case restoreAtLatest:
			default:
				if r.At, err = cmdflag.ParseAt(env, at); err != nil {
					return err
				}
			}
			if all {
				request := client.ClusterRestoreRequest{
					At: r.At, Cluster: r.Cluster, AllowPartial: r.AllowPartial, SkipUsers: noUsers, Apply: r.Apply,
					AllowInexact: r.AllowInexact,
				}
				return env.WithClient(cmd.Context(), func(c *client.Client) error {
					return restoreAll(cmd.Context(), env, c, request, enableBackups)
				})
			}
			if r.Bucket, r.Prefix = args[0], []byte(prefix); r.To == "" {
				return cmdenv.Usagef("--to is required: specify a name for the new bucket, such as %s",
					shellquote.Word(r.Bucket+"-restored"))
			}
			if cmd.Flags().Changed("prefix") && prefix == "" { // no refusal, because a restore overwrites nothing
				env.Notef("Warning: --prefix is empty, so the restore covers the whole bucket.")
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				return restoreBucket(cmd.Context(), env, c, r)
			})
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&at, "at", "",
		"time to restore to: 2026-05-04T12:03:06Z, '2026-05-04 12:03:06' (local time), 5m (five minutes ago) or latest")
	flags.StringVar(&r.To, "to", "", "name of the new bucket")
	flags.StringVar(&prefix, "prefix", "", "restore only items whose partition key has this prefix")
	flags.StringVar(&r.Cluster, "cluster", "",
		"ID of the cluster that wrote the backup (default: this cluster, or the only cluster in the archive)")
	flags.BoolVar(&r.AllowPartial, "allow-partial", false,
		"restore the remaining data if parts of the archive are missing or damaged")
	flags.BoolVar(&r.AllowInexact, "allow-inexact", false,
		"restore to a time for which the archive has no exact state; implied by --allow-partial")
	flags.BoolVar(&all, "all", false, "restore all buckets, users and grants; --at defaults to latest")
	flags.BoolVar(&noUsers, "no-users", false, "with --all, restore only the buckets")
	flags.BoolVar(&enableBackups, "enable-backups", false, "with --all, enable backups when the restore has finished")
	flags.BoolVar(&r.Apply, "apply", false, "perform the restore instead of only showing the plan")
	return cmd
}

func restoreBucket(ctx context.Context, env *cmdenv.Env, c *client.Client, r client.RestoreRequest) error {
	plan, err := c.RestoreBucket(ctx, r, client.Timeout(cmp.Or(env.Timeout, restorePlanTimeout)))
	if err != nil {
		return err
	}
	if r.Apply {
		env.Notef("Restoring %s into bucket %s.", describeRestoreSource(r, plan), humanize.Printable([]byte(r.To)))
		warnAboutDamage(env, plan, r.AllowPartial)
		warnIfInexact(env, plan)
		printSettingChanges(env, plan)
		if err := awaitRestoreAndReportMissing(ctx, env, c, plan); err != nil {
			return err
		}
		outcome := "has been restored"
		if len(plan.Missing) > 0 {
			outcome = "has been partially restored"
		}
		env.Notef("Bucket %s %s and is accepting requests.", humanize.Printable([]byte(r.To)), outcome)
	}
	switch {
	case env.Output == cmdenv.JSON:
		if err := env.WriteJSON(plan); err != nil || !r.Apply {
			return err
		}
	case env.Output == cmdenv.Raw:
		fmt.Fprintln(env.Stdout, render.FormatTimeSeconds(plan.At))
	case !r.Apply:
		fmt.Fprintf(env.Stdout, "%s would be restored into bucket %s, with N=%d and conflict policy %s.\n",
			describeRestoreSource(r, plan), humanize.Printable([]byte(r.To)), plan.Bucket.N,
			render.ConflictPolicyName(plan.Bucket.Conflict))
	}
	if !r.Apply {
		warnAboutDamage(env, plan, r.AllowPartial)
		warnIfInexact(env, plan)
		printSettingChanges(env, plan)
		printSpaceNeeded(env, *plan)
		env.FlushNotef("This was a dry run. To restore the bucket, run:%s", suggestRestore(env, r, plan))
	}
	return checkNoLaterStates(acceptsInexact(r.At, r.AllowInexact, r.AllowPartial), *plan)
}

// suggestRestore returns the command that applies a previewed restore. It has the planned time, because
// "latest" and "5m" would select another one.
func suggestRestore(env *cmdenv.Env, r client.RestoreRequest, plan *client.Restoration) string {
	flags := restoreSourceFlags(plan.At, r.Cluster, r.AllowPartial, r.AllowInexact || !plan.Exact.IsZero())
	flags = append(flags, "--to", r.To)
	if len(r.Prefix) > 0 {
		flags = append(flags, "--prefix", string(r.Prefix))
	}
	return env.Suggest("restore", r.Bucket, append(flags, "--apply")...)
}

func restoreSourceFlags(at time.Time, cluster string, allowPartial, allowInexact bool) []string {
	flags := []string{"--at", render.FormatTimeSeconds(at)}
	if cluster != "" {
		flags = append(flags, "--cluster", cluster)
	}
	if allowPartial {
		flags = append(flags, "--allow-partial")
	} else if allowInexact {
		flags = append(flags, "--allow-inexact")
	}
	return flags
}

// warnIfInexact prints a warning if the archive cannot reproduce the bucket's exact state at the
// requested time, so that some items may be restored with older values.
func warnIfInexact(env *cmdenv.Env, plan *client.Restoration) {
	if !plan.Exact.IsZero() {
		env.FlushNotef("The bucket cannot be restored exactly to the requested time: an item that changed several "+
			"times before %s may be restored with an older value than it had at the requested time."+
			" The next exact restore point is %[1]s.", render.FormatTimeSeconds(plan.Exact))
	}
}

// printSettingChanges prints how the settings of a restored bucket differ from the archived
// settings.
func printSettingChanges(env *cmdenv.Env, plan *client.Restoration) {
	for _, text := range plan.Adjustments {
		env.FlushNotef("Bucket %s: %s.", humanize.Printable([]byte(plan.Bucket.Name)), humanize.Printable([]byte(text)))
	}
}

// describeRestoreSource returns a phrase that names the source of a restore: the bucket, the
// cluster and key prefix if requested, and the point in time.
func describeRestoreSource(r client.RestoreRequest, plan *client.Restoration) string {
	text := humanize.Printable([]byte(r.Bucket))
	if r.Cluster != "" {
		text += " of cluster " + clusterLabel(plan.Cluster, r.Cluster)
	}
	if len(r.Prefix) > 0 {
		text += " (partition keys with prefix " + humanize.Printable(r.Prefix) + ")"
	}
	return text + " as of " + render.FormatTimeSeconds(plan.At)
}

// awaitRestore shows the progress of a restore until the named bucket accepts requests, and then
// returns that bucket.
func awaitRestore(ctx context.Context, env *cmdenv.Env, c *client.Client, name string) (*client.Bucket, error) {
	bar := env.NewProgress("restoring", -1, false)
	defer bar.Finish()
	problem := ""
	for {
		progress, restored, err := restoreProgress(ctx, c, name)
		if err != nil || ctx.Err() != nil {
			bar.Finish()
			env.Notef("The restore continues in the background. To check its progress, run starling backup status.")
			if ctx.Err() != nil {
				err = &cmdenv.SilentError{Code: cmdenv.ExitFailed}
			}
			return nil, err
		}
		if restored != nil {
			return restored, nil
		}
		if progress.Incomplete {
			return nil, incompleteRestoreError(name, progress.Problem)
		}
		if progress.Problem != "" && progress.Problem != problem {
			bar.Notef("Node %s. The node will retry.", progress.Problem)
		}
		problem = progress.Problem
		if progress.Nodes > 0 {
			bar.Update(int64(progress.NodesDone), int64(progress.Nodes),
				fmt.Sprintf("%d item replicas written, %d of %d nodes finished",
					progress.Items, progress.NodesDone, progress.Nodes))
		}
		workers.Sleep(ctx, restorePollInterval)
	}
}

// restoreProgress returns the progress of the restore into the named bucket. restored is nil until
// the restore has finished and the bucket accepts requests.
func restoreProgress(
	ctx context.Context, c *client.Client, name string,
) (progress client.RestoreProgress, restored *client.Bucket, err error) {
	archive, err := c.DescribeArchive(ctx)
	if err != nil {
		return progress, nil, err
	}
	for _, r := range archive.Restores {
		if r.Bucket == name {
			return r, nil, nil
		}
	}
	b, err := cmdenv.FindBucket(ctx, c, name)
	if err == nil && b == nil {
		err = fmt.Errorf("bucket %q was dropped while it was being restored: %w", name, client.ErrUnknownBucket)
	}
	if err != nil || b.Restoring {
		return progress, nil, err
	}
	return progress, b, nil
}
