package backupcmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// warnAboutDamage prints the missing and damaged archive parts that a restore plan lists. If
// partial (--allow-partial) is set, it also warns that the nodes may find more damage during the
// restore.
func warnAboutDamage(env *cmdenv.Env, plan *client.Restoration, partial bool) {
	name := humanize.Printable([]byte(plan.Bucket.Name))
	for _, text := range plan.Warnings {
		env.FlushNotef("Bucket %s: %s.", name, humanize.Printable([]byte(text)))
	}
	warnAboutMissingParts(env, name, plan.Missing)
	if partial {
		env.FlushNotef("Nodes may find more damage while they read the data. It is listed when the restore ends.")
	}
}

// warnAboutMissingParts warns that the archive is incomplete for a bucket, and lists the missing
// parts. It prints nothing if missing is empty.
func warnAboutMissingParts(env *cmdenv.Env, bucket string, missing []string) {
	if len(missing) > 0 {
		env.FlushNotef("Bucket %s: the archive is incomplete. Items may be missing or outdated, "+
			"and deleted items may reappear:", bucket)
	}
	for _, text := range missing {
		env.Notef("  %s", humanize.Printable([]byte(text)))
	}
}

// awaitRestoreAndReportMissing waits for a restore to end. While restoring, the nodes may discover
// that further parts of the archive are missing. It prints those parts and adds them to
// plan.Missing.
func awaitRestoreAndReportMissing(
	ctx context.Context, env *cmdenv.Env, c *client.Client, plan *client.Restoration,
) error {
	b, err := awaitRestore(ctx, env, c, plan.Bucket.Name)
	if err != nil {
		return err
	}
	reportNewArchiveProblems(env, plan, b.RestoreMissing)
	plan.Bucket.Restoring = false
	return nil
}

// reportNewArchiveProblems prints the archive problems that the nodes found during a restore, and
// adds them to plan. It skips the problems that plan.Missing already lists.
func reportNewArchiveProblems(env *cmdenv.Env, plan *client.Restoration, found []string) {
	name := humanize.Printable([]byte(plan.Bucket.Name))
	// LaterStateNotice warns that the restore may include a later write. Nodes list it
	// among the missing parts although the archive is intact, so move it to the warnings.
	if i := slices.Index(found, restore.LaterStateNotice); i >= 0 {
		env.FlushNotef("Bucket %s: %s.", name, restore.LaterStateNotice)
		plan.Warnings, found = append(plan.Warnings, restore.LaterStateNotice), slices.Delete(found, i, i+1)
	}
	found = slices.DeleteFunc(found, func(text string) bool { return slices.Contains(plan.Missing, text) })
	warnAboutMissingParts(env, name, found)
	plan.Missing = append(plan.Missing, found...)
}

// acceptsInexact reports whether a restore to the time at, which is zero for the latest, may be inexact.
func acceptsInexact(at time.Time, allowInexact, allowPartial bool) bool {
	return at.IsZero() || allowInexact || allowPartial
}

// checkNoLaterStates returns an error if a finished restore may contain a later write, unless
// that is accepted. The plan refuses such a time, but not if the evidence reached the archive after it.
func checkNoLaterStates(accepted bool, restored ...client.Restoration) error {
	for _, r := range restored {
		if !accepted && slices.Contains(r.Warnings, restore.LaterStateNotice) {
			return cmdenv.WithExitCode(fmt.Errorf("bucket %s may contain a write from after the restore time; "+
				"drop it and restore to another second, or keep it and check its data",
				humanize.Printable([]byte(r.Bucket.Name))), cmdenv.ExitNotFound)
		}
	}
	return nil
}

// incompleteRestoreError returns the error of a restore that found the archive incomplete after it
// started.
func incompleteRestoreError(bucket, problem string) error {
	err := fmt.Errorf("the restore cannot finish: node %s. "+
		"Bucket %[2]s rejects requests until the restore finishes. Repair the archive (the restore then resumes "+
		"automatically), repeat the command with --allow-partial to skip the lost data, "+
		"or drop bucket %[2]s and restore to a different point in time",
		humanize.Printable([]byte(problem)), humanize.Printable([]byte(bucket)))
	return cmdenv.WithExitCode(err, cmdenv.ExitNotFound)
}
