package backupcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// checkRestoreArguments rejects single-bucket arguments and flags if --all is set, and
// whole-cluster flags if it is not.
func checkRestoreArguments(cmd *cobra.Command, args []string, all bool) error {
	disallowed, problem := []string{"no-users", "enable-backups"}, "--%s requires --all"
	if all {
		disallowed, problem = []string{"to", "prefix"}, "--%s cannot be combined with --all"
	}
	for _, flag := range disallowed {
		if cmd.Flags().Changed(flag) {
			return cmdenv.Usagef(problem, flag)
		}
	}
	switch {
	case !all:
		return cobra.ExactArgs(1)(cmd, args)
	case len(args) > 0:
		return cmdenv.Usagef("--all restores every bucket; remove the bucket name or --all")
	}
	return nil
}

// restoreAll restores a whole cluster, or only shows the plan if r.Apply is false. With
// enableBackups, it enables backups after the last bucket has been restored.
func restoreAll(
	ctx context.Context, env *cmdenv.Env, c *client.Client, r client.ClusterRestoreRequest, enableBackups bool,
) error {
	timeout := client.Timeout(cmp.Or(env.Timeout, restorePlanTimeout))
	plan, err := c.RestoreCluster(ctx, r, timeout)
	if err != nil {
		return err
	}
	source := fmt.Sprintf("cluster %s (%s) as of %s",
		humanize.Printable([]byte(plan.Cluster)), plan.ClusterID, render.FormatTimeSeconds(plan.At))
	if r.Apply {
		env.Notef("Restoring %s.", source)
		warnAboutClusterPlan(env, plan, r.AllowPartial)
		for i := range plan.Buckets {
			if err := awaitRestoreAndReportMissing(ctx, env, c, &plan.Buckets[i]); err != nil {
				env.Notef("To finish the recovery, run this command again.")
				return err
			}
		}
	}
	if err := showClusterPlan(env, plan, source, r.Apply); err != nil {
		return err
	}
	if !r.Apply {
		warnAboutClusterPlan(env, plan, r.AllowPartial)
		printSpaceNeeded(env, plan.Buckets...)
		env.FlushNotef("This was a dry run. To restore the cluster, run:%s", suggestRestoreAll(env, r, plan, enableBackups))
		return nil
	}
	if slices.ContainsFunc(plan.Buckets, func(b client.Restoration) bool { return len(b.Missing) > 0 }) {
		env.FlushNotef("All buckets are accepting requests, but some have been restored only partially.")
	} else {
		env.FlushNotef("All buckets have been restored and are accepting requests.")
	}
	if len(plan.Users) > 0 {
		env.Notef("Tokens are not restored. Users must log in again, and programs that use a token need a new one.")
	}
	if err := enableBackupsOrWarn(ctx, env, c, enableBackups); err != nil {
		return err
	}
	return checkNoLaterStates(acceptsInexact(r.At, r.AllowInexact, r.AllowPartial), plan.Buckets...)
}

func isInexact(r client.Restoration) bool { return !r.Exact.IsZero() }

// suggestRestoreAll is like suggestRestore for a whole cluster.
func suggestRestoreAll(
	env *cmdenv.Env, r client.ClusterRestoreRequest, plan *client.ClusterRestoration, enableBackups bool,
) string {
	inexact := r.AllowInexact || slices.ContainsFunc(plan.Buckets, isInexact)
	flags := append([]string{"--all"}, restoreSourceFlags(plan.At, r.Cluster, r.AllowPartial, inexact)...)
	if r.SkipUsers {
		flags = append(flags, "--no-users")
	}
	if enableBackups {
		flags = append(flags, "--enable-backups")
	}
	return env.Suggest("restore", "", append(flags, "--apply")...)
}

// warnAboutClusterPlan prints warnings about the ways in which the restored cluster differs from
// the original, such as archive damage or adjusted bucket settings.
func warnAboutClusterPlan(env *cmdenv.Env, plan *client.ClusterRestoration, partial bool) {
	for i := range plan.Buckets {
		warnAboutDamage(env, &plan.Buckets[i], partial && i == len(plan.Buckets)-1)
		printSettingChanges(env, &plan.Buckets[i])
	}
	if i := slices.IndexFunc(plan.Buckets, isInexact); i >= 0 {
		warnIfInexact(env, &plan.Buckets[i]) // all buckets share the restore time, so warn once
	}
	for _, text := range plan.Warnings {
		env.FlushNotef("Warning: %s.", humanize.Printable([]byte(text)))
	}
}

func showClusterPlan(env *cmdenv.Env, plan *client.ClusterRestoration, source string, applied bool) error {
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(plan)
	case cmdenv.Raw:
		fmt.Fprintln(env.Stdout, render.FormatTimeSeconds(plan.At))
		return nil
	}
	state, verb := "restored", "added"
	if !applied {
		fmt.Fprintf(env.Stdout, "The restore would recover %s.\n\n", source)
		state, verb = "planned", "to add"
	}
	t := render.NewTable("BUCKET", "N", "CONFLICT", "STATE")
	for _, b := range plan.Buckets {
		text := state
		if !applied && slices.Contains(plan.Resumed, b.Bucket.Name) {
			text = "already started"
		}
		if len(b.Missing) > 0 {
			text += ", partial"
		}
		t.Add(humanize.Printable([]byte(b.Bucket.Name)), b.Bucket.N, render.ConflictPolicyName(b.Bucket.Conflict), text)
	}
	t.Write(env.Stdout, nil)
	if len(plan.Users) > 0 {
		fmt.Fprintf(env.Stdout, "\nUsers and roles: %s (%s: grants %d, passwords %d)\n",
			humanize.Printable([]byte(strings.Join(plan.Users, ", "))), verb, plan.Grants, plan.Passwords)
	}
	return nil
}

// enableBackupsOrWarn enables backups if enable is set. Otherwise it prints a warning, unless
// backups are known to be on already. A restore does not enable backups by default, because a
// cluster restored as a rehearsal must not write to the production archive.
func enableBackupsOrWarn(ctx context.Context, env *cmdenv.Env, c *client.Client, enable bool) error {
	if enable {
		if err := c.SetArchiving(ctx, true); err != nil {
			return fmt.Errorf("the data has been restored, but backups are not enabled (starling backup enable): %w",
				err)
		}
		env.Notef(
			"Backups are enabled. The data is protected again after the first full backup (starling backup status).")
		return nil
	}
	if archive, err := c.DescribeArchive(ctx); err != nil || !archive.On {
		env.Notef("Warning: this command did not enable backups. To protect this cluster, run starling backup enable.")
	}
	return nil
}
