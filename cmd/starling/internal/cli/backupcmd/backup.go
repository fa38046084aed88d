package backupcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func backupCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup",
		Short: "Manage continuous backup for point-in-time recovery",
		Long: `Manage continuous backup. Nodes send every change, within seconds, to an archive: a directory that
all nodes can access, or an S3-compatible object store. starling restore uses the archive for
point-in-time recovery of a bucket to any second.

To set up backups, create the archive and its encryption key with init, start every node with the
settings that init prints, and then run enable.

The list, verify, keep, prune and copy commands work on the archive. They need only the archive and
its key, not a running cluster.`,
		Example: `  starling backup init /mnt/backup --key starling.key
  starling backup enable
  starling backup status`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef(
				"backup: missing subcommand, such as init, enable, status or verify (see starling backup --help)")
		},
	}
	cmd.AddCommand(
		backupInitCommand(env), backupEnableCommand(env), backupDisableCommand(env), backupStatusCommand(env),
		backupNowCommand(env), backupListCommand(env),
		backupVerifyCommand(env), backupKeepCommand(env), backupPruneCommand(env), backupCopyCommand(env),
	)
	return cmd
}

func backupEnableCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "enable",
		Short: "Enable continuous backup to the archive",
		Long: `Enable continuous backup to the archive. Every node must be running with the --archive and
--archive-key settings (see starling backup init). The exit code is 7 if a live node cannot write
to the archive, or if the live nodes do not share one archive.

Buckets created afterward can be restored to any second. Existing buckets can be restored to any
second after their first full backup, which the nodes start within a minute. The
--full-backup-interval setting of starling server determines how often later full backups run.`,
		Example: `  starling backup enable`,
		Args:    cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			return setArchiving(ctx, env, c, true,
				"Continuous backup is enabled. To check that changes reach the archive, run starling backup status.")
		}),
	}
}

func backupDisableCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "disable",
		Short: "Disable continuous backup",
		Long: `Disable continuous backup. The archive is not deleted, and starling restore can still read it. If
you enable backup again later, buckets cannot be restored to a time when backup was disabled.`,
		Example: `  starling backup disable`,
		Args:    cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			return setArchiving(ctx, env, c, false,
				"Continuous backup is disabled. Existing backups remain in the archive.")
		}),
	}
}

// setArchiving turns continuous backup on or off. On success it prints message, or the new setting
// with -o json.
func setArchiving(ctx context.Context, env *cmdenv.Env, c *client.Client, on bool, message string) error {
	if err := c.SetArchiving(ctx, on); err != nil {
		return err
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(map[string]bool{"archiving": on})
	}
	env.Notef("%s", message)
	return nil
}
