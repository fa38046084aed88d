package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func backupPruneCommand(env *cmdenv.Env) *cobra.Command {
	var f archiveFlags
	var lock objectLockFlag
	keep, apply := daysDuration(7*24*time.Hour), false
	cmd := &cobra.Command{
		Use:   "prune LOCATION",
		Short: "Delete expired backups from an archive",
		Long: `List the objects in an archive that are no longer needed and, with --apply, delete them.

Pruning preserves point-in-time recovery to every second of the retention period (--keep), which is
measured back from the most recent change in the archive. It also preserves the restore points set
with starling backup keep. Corrupt objects and objects less than one day old are never deleted.

-o raw prints only the object names. It is safe to interrupt the command and run it again.

` + locationHelp,
		Example: `  starling backup prune s3://backup/prod --key archive.key
  starling backup prune s3://backup/prod --key archive.key --keep 14d --apply`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if lock > 0 && !apply {
				return cmdenv.Usagef("--lock requires --apply")
			}
			return withArchive(cmd.Context(), env, &f, args[0], func(archive *maintenance.Archive) error {
				if err := lock.checkSupported(archive); err != nil {
					return err
				}
				var plans []*maintenance.PrunePlan
				err := forEachCluster(cmd.Context(), archive, func(cluster string) error {
					p, err := archive.PlanPrune(cmd.Context(), cluster, time.Duration(keep))
					plans = append(plans, p)
					return err
				})
				if err == nil {
					err = showPrunePlans(env, plans, apply)
				}
				if err != nil || !apply {
					return err
				}
				// Run both steps even if one fails: a failed prune must not let the object locks
				// expire, and a failure to extend the locks must not prevent pruning.
				return errors.Join(applyPrunePlans(cmd.Context(), env, plans),
					extendObjectLocks(cmd.Context(), env, lock, plans...))
			})
		},
	}
	f.register(cmd)
	lock.register(cmd, "all retained objects")
	cmd.Flags().Var(&keep, "keep", "retention period for point-in-time recovery, at least 1d")
	cmd.Flags().BoolVar(&apply, "apply", false, "delete the expired objects instead of only listing them")
	return cmd
}

// jsonPrunePlan is the JSON output of "backup prune" for one cluster. RetainedFrom and RetainedTo
// bound the times that remain restorable, ObjectsToDelete lists the objects to delete, and
// BlockedReason is set if nothing can be deleted.
type jsonPrunePlan struct {
	Cluster         string              `json:"cluster"`
	ClusterID       string              `json:"cluster_id"`
	RetainedFrom    string              `json:"keeps_from,omitempty"`
	RetainedTo      string              `json:"keeps_to,omitempty"`
	BlockedReason   string              `json:"nothing_because,omitempty"`
	NumRetained     int                 `json:"objects_kept"`
	ObjectsToDelete []jsonArchiveObject `json:"not_needed"`
	// Problems lists archive damage that makes some of the retained times unrestorable.
	Problems []jsonArchiveProblem `json:"problems,omitempty"`
	// ColdTimes lists the retained times that need objects in cold storage.
	ColdTimes []jsonTimeRange `json:"cold_times,omitempty"`
}

type jsonArchiveObject struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
}

func showPrunePlans(env *cmdenv.Env, plans []*maintenance.PrunePlan, apply bool) error {
	out := []jsonPrunePlan{}
	t := render.NewTable("CLUSTER", "CLUSTER ID", "EXPIRED", "OBJECTS", "SIZE", "FROM", "TO").AlignRight(3, 4)
	for _, p := range plans {
		j := jsonPrunePlan{
			Cluster: p.ClusterName, ClusterID: p.Cluster, BlockedReason: p.BlockedReason, NumRetained: p.NumRetained,
			ObjectsToDelete: []jsonArchiveObject{}, ColdTimes: timeRangesJSON(p.ColdTimes),
		}
		if p.BlockedReason == "" {
			j.RetainedFrom, j.RetainedTo = render.FormatTimeSeconds(p.RetainedFrom.Next().Time()),
				render.FormatTimeSeconds(p.LatestRestorable.Next().Time())
		}
		for _, x := range p.Problems {
			j.Problems = append(j.Problems, jsonArchiveProblem{x.Description, timeRangesJSON(x.UnrestorableTimes)})
		}
		for _, o := range slices.Concat(p.UnneededFullBackups, p.UnneededLogs, p.UnneededMetadata) {
			j.ObjectsToDelete = append(j.ObjectsToDelete, jsonArchiveObject{p.Cluster + "/" + o.Path(), o.Size})
		}
		out = append(out, j)
		addExpiredRow(t, p, "full backups", p.UnneededFullBackups)
		addExpiredRow(t, p, "log segments", p.UnneededLogs)
		addExpiredRow(t, p, "cluster metadata", p.UnneededMetadata)
	}
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(out)
	case cmdenv.Raw:
		for _, p := range out {
			for _, o := range p.ObjectsToDelete {
				fmt.Fprintln(env.Stdout, o.Name)
			}
		}
	default:
		t.Write(env.Stdout, nil)
	}
	for _, p := range out {
		printPruneSummary(env, p, apply)
	}
	return nil
}

// addExpiredRow adds a table row with the count, size and time range of expired archive objects of
// one kind, such as "log segments". It adds nothing if objects is empty.
func addExpiredRow(t *render.Table, p *maintenance.PrunePlan, kind string, objects []maintenance.Object) {
	if len(objects) == 0 {
		return
	}
	size, from, to := int64(0), objects[0].From, objects[0].End
	for _, o := range objects {
		size, from, to = size+o.Size, min(from, o.From), max(to, o.End)
	}
	t.Add(p.ClusterName, p.Cluster, kind, len(objects), humanize.Bytes(uint64(size)),
		render.FormatTimeSeconds(from.Next().Time()), render.FormatTimeSeconds(to.Next().Time()))
}

func printPruneSummary(env *cmdenv.Env, p jsonPrunePlan, apply bool) {
	cluster := clusterLabel(p.Cluster, p.ClusterID)
	noteColdTimes(env, cluster, p.ColdTimes,
		"All older objects that they could need are kept. For details, run starling backup verify.")
	if len(p.Problems) > 0 {
		env.FlushNotef("Cluster %s: some retained times cannot be restored: %s. For details, "+
			"run starling backup verify.", cluster, p.Problems[0].Problem)
	}
	switch {
	case p.BlockedReason != "":
		env.FlushNotef("Cluster %s: nothing can be deleted: %s.", cluster, p.BlockedReason)
	case len(p.ObjectsToDelete) == 0:
		env.FlushNotef("Cluster %s: nothing to prune (the archive still needs %s).",
			cluster, humanize.Plural(p.NumRetained, "object", "objects"))
	case !apply && len(p.Problems) > 0:
		env.FlushNotef("Cluster %s: nothing was deleted. With --apply, "+
			"the command would delete %s and retain the other %d.",
			cluster, humanize.Plural(len(p.ObjectsToDelete), "object", "objects"), p.NumRetained)
	case !apply:
		env.FlushNotef("Cluster %s: nothing was deleted. With --apply, the command would delete %s and retain the "+
			"other %d. Afterward, all restorable times since %s would remain.",
			cluster, humanize.Plural(len(p.ObjectsToDelete), "object", "objects"), p.NumRetained, p.RetainedFrom)
	}
}

// applyPrunePlans applies the plans and reports how many objects were deleted.
func applyPrunePlans(ctx context.Context, env *cmdenv.Env, plans []*maintenance.PrunePlan) error {
	for _, p := range plans {
		cluster := clusterLabel(p.ClusterName, p.Cluster)
		skipped, err := p.Apply(ctx)
		if err != nil {
			return fmt.Errorf("cluster %s: %w", cluster, err)
		}
		if deleted := len(p.UnneededFullBackups) + len(p.UnneededLogs) + len(p.UnneededMetadata) - skipped; deleted > 0 {
			env.FlushNotef("Cluster %s: deleted %s.", cluster, humanize.Plural(deleted, "object", "objects"))
		}
		if skipped += len(p.Damaged); skipped > 0 {
			env.FlushNotef("Cluster %s: skipped %s. For details, run starling backup verify.",
				cluster, humanize.Plural(skipped, "damaged object", "damaged objects"))
		}
	}
	return nil
}
