package backupcmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func backupNowCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "now",
		Short: "Write a new full backup now",
		Long: `Write a new full backup of all buckets now, instead of after --full-backup-interval. Restores to
later times need nothing that was archived before, so this command makes buckets restorable again
after the archive has lost objects. It does not repair earlier times.

The command waits for the full backup, checks the archive, and prints the result like starling backup
status. If you interrupt the command, the backup continues. Anti-entropy must first verify the
replicas, so the backup waits during a topology change or a restore, and outside --repair-window.

While nodes are down, the backup is provisional: it has every write that was acknowledged at its
bucket's default W, and is taken again when they return or are removed. It waits if those nodes
could have acknowledged such a write by themselves.

The exit code is 7 if backups are disabled, and 9 if starling backup status would report a problem
afterward.`,
		Example: `  starling backup now`,
		Args:    cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			requested, err := c.StartFullBackup(ctx)
			if err != nil {
				return err
			}
			env.Notef("Writing a full backup.")
			if err := awaitFullBackup(ctx, env, c, requested); err != nil {
				return err
			}
			return runBackupStatus(ctx, env, c)
		}),
	}
}

// awaitFullBackup shows the progress of a full backup until it is done. requested is the time that
// Client.StartFullBackup returned for this backup.
func awaitFullBackup(ctx context.Context, env *cmdenv.Env, c *client.Client, requested time.Time) error {
	bar := env.NewProgress("backing up", -1, false)
	defer bar.Finish()
	for reported := ""; ; workers.Sleep(ctx, restorePollInterval) {
		archive, err := c.DescribeArchive(ctx)
		switch {
		case err != nil:
			bar.Finish()
			env.Notef("The full backup continues in the background. To check its progress, run starling backup status.")
			if ctx.Err() != nil {
				return &cmdenv.SilentError{Code: cmdenv.ExitFailed}
			}
			return err
		case !archive.On:
			return fmt.Errorf("%w: continuous backup was disabled before the full backup was complete",
				client.ErrArchive)
		}
		p := archive.FullBackup
		if p == nil || p.Requested.Before(requested) {
			continue // the connected node has not learned of the backup request yet
		}
		if p.Done {
			bar.Finish()
			if p.Provisional > 0 {
				env.Notef("The full backup has finished. It is provisional, because nodes were down.")
			} else {
				env.Notef("The full backup is complete.")
			}
			return nil
		}
		if problem := fullBackupProblem(archive); problem != "" && problem != reported {
			bar.Notef("The full backup is waiting: %s.", humanize.Printable([]byte(problem)))
			reported = problem
		}
		// The copy and the upload each count as half of a partition's work.
		bar.Update(int64(2*p.Written+p.Copied), int64(2*p.Partitions),
			fmt.Sprintf("%d of %d partitions", p.Written, p.Partitions)+describePending(p))
	}
}

// describePending says what is happening to the partitions that are not written yet. It returns "", or a text in
// parentheses with a leading space.
func describePending(p *client.FullBackupProgress) string {
	var parts []string
	if p.Copied > 0 {
		parts = append(parts, fmt.Sprintf("%d more copied for upload", p.Copied))
	}
	if p.Unverified > 0 {
		parts = append(parts, fmt.Sprintf("%d waiting for anti-entropy", p.Unverified))
	}
	if len(parts) == 0 {
		return ""
	}
	return " (" + strings.Join(parts, ", ") + ")"
}

// fullBackupProblem returns the reason why the full backup is delayed, or "" if none is known.
func fullBackupProblem(archive *client.Archive) string {
	if archive.FullBackup.Problem != "" {
		return archive.FullBackup.Problem
	}
	for _, n := range archive.Nodes {
		if n.Problem != "" {
			return "node " + n.Name + ": " + n.Problem
		}
	}
	return ""
}
