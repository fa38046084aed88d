package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// retentionFlags holds the flags of the "backup keep" command.
type retentionFlags struct {
	archiveFlags
	cluster, restorePointName, ruleToRemove string
	// keepDaily and keepMonthly are the numbers of daily and monthly restore points to retain.
	keepDaily, keepMonthly int
	lock                   objectLockFlag
}

func backupKeepCommand(env *cmdenv.Env) *cobra.Command {
	var f retentionFlags
	cmd := &cobra.Command{
		Use:   "keep LOCATION [TIME]",
		Short: "Keep selected restore points from being pruned",
		Long: `Retain selected restore points beyond the retention period of starling backup prune. You can retain
a named restore point at TIME, or add rules that retain daily and monthly restore points, which fall
at midnight UTC at the start of each day or month. If you do not add or remove a rule, the command
lists the current rules. It refuses a TIME that cannot be restored exactly. It does not need a
running cluster.

` + locationHelp,
		Example: `  starling backup keep s3://backup/prod --key archive.key --daily 30 --monthly 12
  starling backup keep s3://backup/prod 2026-05-04T12:00:00Z --name before-2.0 --key archive.key
  starling backup keep s3://backup/prod --key archive.key
  starling backup keep s3://backup/prod --remove before-2.0 --key archive.key`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			changes, err := f.ruleChanges(cmd, args[1:])
			if err != nil {
				return err
			}
			return withArchive(cmd.Context(), env, &f.archiveFlags, args[0], func(archive *maintenance.Archive) error {
				return updateRetention(cmd.Context(), env, archive, &f, changes)
			})
		},
	}
	f.register(cmd)
	f.lock.register(cmd, "the kept restore points")
	cmd.Flags().StringVar(&f.cluster, "cluster", "", "cluster ID, if the archive contains backups of several clusters")
	cmd.Flags().StringVar(&f.restorePointName, "name", "", "name for the restore point at TIME")
	cmd.Flags().IntVar(&f.keepDaily, "daily", 0,
		"number of daily restore points to retain; 0 removes the daily retention rule")
	cmd.Flags().IntVar(&f.keepMonthly, "monthly", 0,
		"number of monthly restore points to retain; 0 removes the monthly retention rule")
	cmd.Flags().StringVar(&f.ruleToRemove, "remove", "", "name of the restore point or retention rule to remove")
	return cmd
}

// ruleChanges returns the retention rules to set or remove. A returned rule with a zero Kind means
// that the rule of that name must be removed.
func (f *retentionFlags) ruleChanges(cmd *cobra.Command, times []string) (out []maintenance.NamedRule, err error) {
	if len(times) > 0 {
		at, err := cmdflag.ParseTime(times[0], time.Now())
		if err != nil {
			return nil, cmdenv.Usagef("%w", err)
		}
		if err := archive.ValidateRuleName(f.restorePointName); err != nil {
			return nil, cmdenv.Usagef("--name: %w", err)
		}
		out = append(out, maintenance.NamedRule{
			Name:          f.restorePointName,
			RetentionRule: archive.RetentionRule{Kind: archive.RetainPoint, At: archive.BoundaryBefore(at)},
		})
	} else if f.restorePointName != "" {
		return nil, cmdenv.Usagef("--name requires a TIME argument")
	}
	for _, rule := range []maintenance.NamedRule{
		{Name: maintenance.DailyRuleName, RetentionRule: archive.RetentionRule{Kind: archive.RetainDaily,
			Count: f.keepDaily}},
		{
			Name:          maintenance.MonthlyRuleName,
			RetentionRule: archive.RetentionRule{Kind: archive.RetainMonthly, Count: f.keepMonthly},
		},
	} {
		switch {
		case !cmd.Flags().Changed(rule.Name):
		case rule.Count < 0 || rule.Count > archive.MaxRetentionCount:
			return nil, cmdenv.Usagef("invalid --%s %d: must be 0 to %d",
				rule.Name, rule.Count, archive.MaxRetentionCount)
		case rule.Count == 0:
			out = append(out, maintenance.NamedRule{Name: rule.Name})
		default:
			out = append(out, rule)
		}
	}
	if f.ruleToRemove != "" {
		out = append(out, maintenance.NamedRule{Name: f.ruleToRemove})
	}
	return out, nil
}

// updateRetention applies changes to the retention rules, then lists the rules.
func updateRetention(
	ctx context.Context, env *cmdenv.Env, archive *maintenance.Archive, f *retentionFlags,
	changes []maintenance.NamedRule,
) error {
	if err := f.lock.checkSupported(archive); err != nil {
		return err
	}
	clusters, err := listClusters(ctx, archive)
	if err != nil {
		return err
	}
	if f.cluster != "" {
		if f.cluster = strings.ToLower(f.cluster); !slices.Contains(clusters, f.cluster) {
			return cmdenv.Usagef("unknown --cluster %s: the archive contains clusters %s",
				f.cluster, strings.Join(clusters, ", "))
		}
		clusters = []string{f.cluster}
	}
	if len(changes) > 0 && len(clusters) > 1 {
		return cmdenv.Usagef("the archive contains backups of %d clusters (%s); select one with --cluster",
			len(clusters), strings.Join(clusters, ", "))
	}
	for _, k := range changes {
		if k.Kind != 0 {
			err = archive.SetRule(ctx, clusters[0], k)
		} else if err = archive.DeleteRule(ctx, clusters[0], k.Name); errors.Is(err, maintenance.ErrRuleNotFound) &&
			k.Name != f.ruleToRemove {
			err = nil // --daily 0 and --monthly 0 succeed even if the rule does not exist
		}
		if err != nil {
			return err
		}
	}
	if err := lockRetainedObjects(ctx, env, f.lock, archive, clusters); err != nil {
		return err
	}
	return showRetentionRules(ctx, env, archive, clusters)
}

type jsonRetentionRule struct {
	Cluster string `json:"cluster_id"`
	Name    string `json:"name"`
	Time    string `json:"time,omitempty"`
	Days    int    `json:"days,omitempty"`
	Months  int    `json:"months,omitempty"`
}

func showRetentionRules(ctx context.Context, env *cmdenv.Env, backups *maintenance.Archive, clusters []string) error {
	t := render.NewTable("CLUSTER ID", "NAME", "RETAINS")
	list := []jsonRetentionRule{}
	for _, cluster := range clusters {
		rules, err := backups.ListRules(ctx, cluster)
		if err != nil {
			return err
		}
		for _, k := range rules {
			j := jsonRetentionRule{Cluster: cluster, Name: k.Name}
			text := ""
			switch k.Kind {
			case archive.RetainPoint:
				j.Time = render.FormatTimeSeconds(k.At.Next().Time())
				text = j.Time
			case archive.RetainDaily:
				j.Days = k.Count
				text = "the start of each day for the last " + humanize.Plural(k.Count, "day", "days")
			case archive.RetainMonthly:
				j.Months = k.Count
				text = "the start of each month for the last " + humanize.Plural(k.Count, "month", "months")
			}
			t.Add(cluster, k.Name, text)
			list = append(list, j)
		}
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(list)
	}
	if len(list) == 0 {
		fmt.Fprintln(env.Stdout, "no restore points are retained beyond the retention period of starling backup prune")
	}
	t.Write(env.Stdout, nil)
	return nil
}
