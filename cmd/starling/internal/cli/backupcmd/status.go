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
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func backupStatusCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show backup health and the range of restorable times",
		Long: `Show whether changes are reaching the archive, and the times to which all buckets can be restored.
The "loss" line shows how many seconds of recent writes would be lost if all nodes were destroyed
now. The tables show how much data each node has yet to upload, the recovery objectives of buckets,
and any restores in progress.

The restorable times come from a check of the archive itself, which finds missing objects but reads
little data; to find corrupt objects, run starling backup verify. A node reuses a recent check, for
longer if the archive is large. The "checked" line shows when the check ran.

The exit code is 9 if the check fails or finds that the latest writes cannot be restored, if a node
reports a backup problem, if "loss" exceeds 30 seconds, or if a bucket misses its recovery point or
recovery time objective (see --rpo and --rto of starling bucket create). The first full backup counts
as a problem only if it is still waiting for something a minute after backups were enabled.`,
		Example: `  starling backup status
  starling backup status -o json`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			return runBackupStatus(ctx, env, c)
		}),
	}
}

func runBackupStatus(ctx context.Context, env *cmdenv.Env, c *client.Client) error {
	archive, err := c.CheckArchive(ctx, client.Timeout(cmp.Or(env.Timeout, archiveCheckTimeout)))
	if err != nil {
		return err
	}
	slices.SortFunc(archive.Nodes, func(a, b client.ArchivingNode) int { return strings.Compare(a.Name, b.Name) })
	if env.Output == cmdenv.JSON {
		err = env.WriteJSON(archive)
	} else {
		showArchiveStatus(env, archive)
		noteBackupUnknowns(ctx, env, c, archive)
	}
	if err == nil && !isBackupHealthy(archive) {
		err = &cmdenv.SilentError{Code: cmdenv.ExitCheckFailed}
	}
	return err
}

// noteBackupUnknowns prints what the status cannot show at present.
func noteBackupUnknowns(ctx context.Context, env *cmdenv.Env, c *client.Client, archive *client.Archive) {
	if !archive.On {
		return
	}
	status, err := c.Status(ctx)
	if err != nil {
		env.FlushNotef("Note: it is unknown whether all nodes respond: %v", err)
		return
	}
	for _, unknown := range doctor.BackupUnknowns(status, archive) {
		env.FlushNotef("Note: %s.", humanize.Printable([]byte(unknown)))
	}
}

// maxFirstBackupWait is how long the first full backup may be held up before that counts as a problem.
const maxFirstBackupWait = time.Minute

// isBackupHealthy reports whether backups are healthy: neither the archive check nor any node
// reports a problem, nothing holds up the first full backup, the data loss window (archive.Loss) is
// at most doctor.MaxBackupLag, and all recovery objectives are met.
func isBackupHealthy(archive *client.Archive) bool {
	if check := archive.Check; check != nil && (check.Problem != "" || check.Error != "" || check.Time.IsZero()) {
		return false
	}
	if doctor.AwaitsFirstFullBackup(archive) && doctor.FullBackupObstacle(archive) != "" &&
		archive.Check.Time.Sub(archive.FullBackup.Requested) > maxFirstBackupWait {
		return false
	}
	for _, n := range archive.Nodes {
		if n.Problem != "" {
			return false
		}
	}
	return archive.Loss <= doctor.MaxBackupLag &&
		!slices.ContainsFunc(archive.Wishes, func(w client.RecoveryWish) bool { return !w.Met() })
}

func showArchiveStatus(env *cmdenv.Env, archive *client.Archive) {
	line := func(name, format string, args ...any) {
		fmt.Fprintf(env.Stdout, "%-8s %s\n", name, fmt.Sprintf(format, args...))
	}
	if !archive.On {
		line("archive", "off: continuous backup is disabled (see starling backup --help)")
		showRestores(env, archive.Restores)
		return
	}
	line("archive", "%s", cmp.Or(archive.Place, "not configured on the connected node"))
	for _, l := range describeArchiveCheck(archive) {
		line(l[0], "%s", humanize.Printable([]byte(l[1])))
	}
	if p := archive.FullBackup; p != nil && !p.Done {
		line("full", "%d of %d partitions backed up since %s%s", p.Written, p.Partitions,
			render.FormatTimeSeconds(p.Requested), describePending(p))
		if p.Problem != "" {
			line("", "waiting: %s", humanize.Printable([]byte(p.Problem)))
		}
	} else if p != nil && p.Provisional > 0 {
		line("full", "provisional for %d of %d partitions", p.Provisional, p.Partitions)
		line("", "%s", doctor.ProvisionalRemedy)
	}
	cause := ""
	if archive.Loss > doctor.MaxBackupLag && archive.HeldBackBy != "" {
		cause = ", caused by node " + archive.HeldBackBy
	}
	line("loss", "%v%s", archive.Loss.Round(100*time.Millisecond), cause)
	if archive.LastDrill != nil {
		line("drill", "%s", drillSummary(*archive.LastDrill))
	}
	t := render.NewTable("NODE", "ARCHIVED UNTIL", "PENDING", "PROBLEM").AlignRight(2)
	for _, n := range archive.Nodes {
		until := "-"
		if n.Until.After(archive.From) {
			until = render.FormatTimeSeconds(n.Until)
		}
		t.Add(n.Name, until, humanize.PendingArchiveBytes(n), n.Problem)
	}
	fmt.Fprintln(env.Stdout)
	t.Write(env.Stdout, nil)
	showRecoveryObjectives(env, archive.Wishes)
	showRestores(env, archive.Restores)
}

func showRestores(env *cmdenv.Env, restores []client.RestoreProgress) {
	if len(restores) == 0 {
		return
	}
	t := render.NewTable("RESTORING", "REPLICAS WRITTEN", "NODES DONE", "PROBLEM").AlignRight(1)
	for _, r := range restores {
		t.Add(humanize.Printable([]byte(r.Bucket)), r.Items, fmt.Sprintf("%d of %d", r.NodesDone, r.Nodes), r.Problem)
	}
	fmt.Fprintln(env.Stdout)
	t.Write(env.Stdout, nil)
}

// archiveCheckTimeout is the request timeout of the "backup status" command if --timeout is not
// given. The node may spend half of the timeout checking the archive.
const archiveCheckTimeout = 2 * time.Minute

// describeArchiveCheck describes the result of an archive check, as pairs of a label and a text.
func describeArchiveCheck(archive *client.Archive) (lines [][2]string) {
	add := func(label, format string, args ...any) {
		lines = append(lines, [2]string{label, fmt.Sprintf(format, args...)})
	}
	check := archive.Check
	if reason := doctor.ArchiveUncheckedReason(check); reason != "" {
		add("restore", "unknown: %s", reason)
		return lines
	}
	for _, r := range check.Restorable {
		add("restore", "any second from %s to %s", render.FormatTimeSeconds(r.From), render.FormatTimeSeconds(r.Until))
	}
	for _, r := range check.Provisional {
		add("warning", "restores from %s to %s %s",
			render.FormatTimeSeconds(r.From), render.FormatTimeSeconds(r.Until), doctor.ProvisionalCaveat)
	}
	switch {
	case check.Problem != "":
		add("problem", "%s", check.Problem)
		add("", "%s", doctor.UnrestorableRemedy(archive))
	case doctor.AwaitsFirstFullBackup(archive):
		add("restore", "not possible for all buckets yet: the first full backup is not complete")
	}
	for _, part := range check.Missing {
		add("missing", "%s", part)
	}
	add("checked", "%s", render.FormatTimeSeconds(check.Time))
	return lines
}
