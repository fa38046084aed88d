package backupcmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func backupListCommand(env *cmdenv.Env) *cobra.Command {
	var f archiveFlags
	cmd := &cobra.Command{
		Use:   "list LOCATION",
		Short: "List the clusters, buckets and restorable times in an archive",
		Long: `List the clusters and buckets in an archive, and the times to which each bucket can be restored. The
command does not need a running cluster. It accounts for missing objects, but reads little data; to
find corrupt objects, run starling backup verify.

Dropped buckets are listed while they can be restored. With -o raw, each line is one time range: the
cluster ID, the bucket, the first second and the last second, separated by tabs.

` + locationHelp,
		Example: `  starling backup list s3://backup/prod --key archive.key
  starling backup list /mnt/backup --key archive.key -o json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var clusters []listedCluster
			err := withArchive(cmd.Context(), env, &f, args[0], func(archive *maintenance.Archive) error {
				return forEachCluster(cmd.Context(), archive, func(cluster string) error {
					r, err := archive.QuickVerify(cmd.Context(), cluster)
					if err == nil {
						clusters = append(clusters, newListedCluster(r))
					}
					return err
				})
			})
			if err != nil {
				return err
			}
			return showArchivedClusters(env, clusters)
		},
	}
	f.register(cmd)
	return cmd
}

// listedCluster describes one cluster in the output of the "backup list" command.
type listedCluster struct {
	Cluster    string          `json:"cluster"`
	ID         string          `json:"cluster_id"`
	Objects    int             `json:"objects"`
	Bytes      int64           `json:"bytes"`
	Restorable []jsonTimeRange `json:"restorable"` // times to which every bucket can be restored
	Buckets    []listedBucket  `json:"buckets"`
	Problems   []string        `json:"problems"`
	ColdTimes  []jsonTimeRange `json:"cold_times,omitempty"` // times that need objects in cold storage
}

type listedBucket struct {
	Name string `json:"name"`
	// DroppedAt is the time at which the bucket was dropped, or "" if it still exists.
	DroppedAt  string          `json:"dropped,omitempty"`
	Restorable []jsonTimeRange `json:"restorable"`
}

func newListedCluster(r *maintenance.Report) listedCluster {
	out := listedCluster{
		r.ClusterName, r.Cluster, r.NumObjects, r.Bytes,
		timeRangesJSON(r.RestorableTimes), []listedBucket{}, []string{}, timeRangesJSON(r.ColdTimes),
	}
	for _, b := range r.Buckets {
		listed := listedBucket{Name: b.Name, Restorable: timeRangesJSON(b.RestorableTimes)}
		if b.WasDropped() {
			listed.DroppedAt = render.FormatTimeSeconds(b.DroppedAt.Time())
		}
		if listed.DroppedAt == "" || len(listed.Restorable) > 0 {
			out.Buckets = append(out.Buckets, listed)
		}
	}
	for _, p := range r.Problems {
		out.Problems = append(out.Problems, p.Description)
	}
	return out
}

func showArchivedClusters(env *cmdenv.Env, clusters []listedCluster) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(clusters)
	}
	t := render.NewTable("CLUSTER", "CLUSTER ID", "BUCKET", "RESTORABLE FROM", "TO", "DROPPED")
	for _, c := range clusters {
		cluster := humanize.Printable([]byte(c.Cluster))
		if len(c.Buckets) == 0 {
			t.Add(cluster, c.ID, "-", "-", "-", "")
		}
		for _, b := range c.Buckets {
			bucket := humanize.Printable([]byte(b.Name))
			if len(b.Restorable) == 0 {
				t.Add(cluster, c.ID, bucket, "-", "-", b.DroppedAt)
			}
			for _, times := range b.Restorable {
				t.Add(cluster, c.ID, bucket, times.From, times.To, b.DroppedAt)
				if env.Output == cmdenv.Raw {
					fmt.Fprintf(env.Stdout, "%s\t%s\t%s\t%s\n", c.ID, bucket, times.From, times.To)
				}
			}
		}
	}
	if env.Output != cmdenv.Raw {
		t.Write(env.Stdout, nil)
	}
	for _, c := range clusters {
		noteColdTimes(env, c.ID, c.ColdTimes, "For details, run starling backup verify.")
		if len(c.Problems) > 0 {
			env.FlushNotef("The archive of cluster %s is incomplete: %s. For details, run starling backup verify.",
				c.ID, humanize.Printable([]byte(c.Problems[0])))
		}
	}
	return nil
}
