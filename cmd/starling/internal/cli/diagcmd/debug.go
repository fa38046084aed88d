package diagcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func debugCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "debug",
		Short: "Inspect slow requests and conflicts, and collect diagnostics",
		Long: `Inspect slow requests and last-write-wins conflicts, or collect a diagnostic bundle. The output never
contains values or secrets, and only "debug conflicts --bucket" shows item keys.`,
		Example: `  starling debug bundle starling.zip
  starling debug slow`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef("debug: missing subcommand: bundle, conflicts or slow (see starling debug --help)")
		},
	}
	cmd.AddCommand(debugBundleCommand(env), debugConflictsCommand(env), debugSlowCommand(env))
	return cmd
}

func debugBundleCommand(env *cmdenv.Env) *cobra.Command {
	var o bundleOptions
	cmd := &cobra.Command{
		Use:   "bundle FILE.zip",
		Short: "Collect a diagnostic bundle to share for troubleshooting",
		Long: `Write a diagnostic bundle to a new zip file. The bundle contains the findings of starling doctor and
the state of the nodes, ring, buckets, hints, tasks, slow requests and backups. For each node, it
also contains the settings, the last 2,000 log lines, system limits, metrics and /readyz output. A
goroutine dump is included for nodes that run with --pprof=on.

The bundle contains no item keys, values, passwords, tokens, certificates or audit log entries. It
does contain node, bucket and user names and addresses, unless you use --anonymous. Collecting
settings, logs and profiles requires the operate or admin permission.

For each node, collection is limited to 10 seconds and 2 MiB. Omissions are listed in missing.txt.`,
		Example: `  starling debug bundle starling.zip
  starling debug bundle starling.zip --anonymous
  starling debug bundle starling.zip --profiles`,
		Args: cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if o.anonymize && o.includeProfiles {
				return cmdenv.Usagef("--profiles cannot be combined with --anonymous: " +
					"profiles contain the path of the executable")
			}
			nodes, err := writeBundle(ctx, env, c, args[0], o)
			if err != nil {
				return err
			}
			env.Notef("Wrote %s with diagnostics for the cluster and %d of its nodes.", args[0], nodes)
			return nil
		}),
	}
	cmd.Flags().BoolVar(&o.anonymize, "anonymous", false, "replace names and addresses with pseudonyms")
	cmd.Flags().BoolVar(&o.includeProfiles, "profiles", false,
		"include CPU and heap profiles of nodes that run with --pprof=on")
	return cmd
}
