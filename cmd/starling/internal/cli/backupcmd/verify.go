package backupcmd

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/maintenance"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// percentage is a flag value for a percentage.
type percentage float64

// String returns the flag's value.
func (s *percentage) String() string { return strconv.FormatFloat(float64(*s), 'f', -1, 64) + "%" }

// Type returns the name of the value's type for help text.
func (s *percentage) Type() string { return "percentage" }

// Set implements pflag.Value.
func (s *percentage) Set(text string) error {
	f, err := strconv.ParseFloat(strings.TrimSuffix(text, "%"), 64)
	if err != nil || !(f >= 0 && f <= 100) {
		return fmt.Errorf("must be 0%% to 100%%")
	}
	*s = percentage(f)
	return nil
}

func backupVerifyCommand(env *cmdenv.Env) *cobra.Command {
	var f archiveFlags
	data := percentage(5)
	cmd := &cobra.Command{
		Use:   "verify LOCATION",
		Short: "Check an archive for missing or damaged objects",
		Long: `Check an archive for missing or damaged objects, and show the time ranges to which all buckets can
be restored. The command reads the header of every object and the full contents of a random sample
(see --data). It does not need a running cluster. The exit code is 9 if it finds a problem.

Objects in cold storage are a problem only if the latest time needs them. -o json lists them all.

` + locationHelp,
		Example: `  starling backup verify s3://backup/prod --key archive.key
  starling backup verify /mnt/backup --key archive.key --data 100%`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var reports []*maintenance.Report
			err := withArchive(cmd.Context(), env, &f, args[0], func(archive *maintenance.Archive) error {
				return forEachCluster(cmd.Context(), archive, func(cluster string) error {
					r, err := archive.Verify(cmd.Context(), cluster, float64(data)/100)
					reports = append(reports, r)
					return err
				})
			})
			if err != nil {
				return err
			}
			err = showVerifyReports(env, reports)
			if env.Output != cmdenv.JSON {
				noteVerifyLimits(env, reports, data, time.Now())
			}
			return err
		},
	}
	f.register(cmd)
	cmd.Flags().Var(&data, "data", "percentage of archive objects to read in full")
	return cmd
}

// jsonTimeRange is the JSON form of a time range, given by its first and last second.
type jsonTimeRange struct {
	From string `json:"from"`
	To   string `json:"to"`
}

type jsonVerifyReport struct {
	Cluster    string               `json:"cluster"`
	ClusterID  string               `json:"cluster_id"`
	Objects    int                  `json:"objects"`
	Bytes      int64                `json:"bytes"`
	Restorable []jsonTimeRange      `json:"restorable"`
	Problems   []jsonArchiveProblem `json:"problems"`
	// ColdTimes cannot be restored until some of ColdObjects are retrieved from cold storage.
	ColdObjects []jsonColdObject `json:"cold_objects,omitempty"`
	ColdTimes   []jsonTimeRange  `json:"cold_times,omitempty"`
	// Provisional holds the restorable times that depend on a provisional full backup.
	Provisional []jsonTimeRange `json:"provisional,omitempty"`
}

// jsonArchiveProblem describes missing or damaged objects in an archive. Unrestorable lists the
// time ranges that cannot be restored as a result.
type jsonArchiveProblem struct {
	Problem      string          `json:"problem"`
	Unrestorable []jsonTimeRange `json:"not_restorable"`
}

func timeRangesJSON(spans archive.Spans) []jsonTimeRange {
	out := make([]jsonTimeRange, len(spans))
	for i, s := range spans {
		first, last := maintenance.TimeRange(s)
		out[i] = jsonTimeRange{render.FormatTimeSeconds(first), render.FormatTimeSeconds(last)}
	}
	return out
}

func showVerifyReports(env *cmdenv.Env, reports []*maintenance.Report) error {
	out := make([]jsonVerifyReport, len(reports))
	found := false
	for i, r := range reports {
		out[i] = jsonVerifyReport{
			r.ClusterName, r.Cluster, r.NumObjects, r.Bytes, timeRangesJSON(r.RestorableTimes),
			make([]jsonArchiveProblem, len(r.Problems)), coldObjectsJSON(r), timeRangesJSON(r.ColdTimes),
			timeRangesJSON(r.ProvisionalTimes),
		}
		for j, p := range r.Problems {
			out[i].Problems[j] = jsonArchiveProblem{p.Description, timeRangesJSON(p.UnrestorableTimes)}
			found = true
		}
	}
	if env.Output == cmdenv.JSON {
		if err := env.WriteJSON(out); err != nil {
			return err
		}
	} else {
		writeVerifyTables(env, out)
		writeColdTables(env, out)
	}
	if found {
		return &cmdenv.SilentError{Code: cmdenv.ExitCheckFailed}
	}
	return nil
}

// maxArchiveIdleTime is the age of the latest restorable time at which verify mentions it. Even an idle cluster
// advances that time every minute.
const maxArchiveIdleTime = 10 * time.Minute

// noteVerifyLimits prints what the command could not find out.
func noteVerifyLimits(env *cmdenv.Env, reports []*maintenance.Report, data percentage, now time.Time) {
	if data < 100 {
		env.FlushNotef("The contents of about %s of the objects were checked. To check all, add --data 100%%.", &data)
	}
	var latest time.Time
	for _, r := range reports {
		if end := r.RestorableTimes.End(); end > 0 && end.Time().After(latest) {
			latest = end.Time()
		}
	}
	if age := now.Sub(latest); !latest.IsZero() && age > maxArchiveIdleTime {
		env.FlushNotef("The latest restorable time was %s ago. The archive cannot show whether there were later writes. "+
			"If the cluster is running, run starling backup status.", humanize.Duration(age))
	}
}

func writeVerifyTables(env *cmdenv.Env, reports []jsonVerifyReport) {
	t := render.NewTable("CLUSTER", "CLUSTER ID", "RESTORABLE FROM", "TO", "OBJECTS", "SIZE").AlignRight(4, 5)
	problems := render.NewTable("CLUSTER", "CLUSTER ID", "PROBLEM", "NOT RESTORABLE FROM", "TO")
	for _, r := range reports {
		name, id, objects, size := r.Cluster, r.ClusterID, strconv.Itoa(r.Objects), humanize.Bytes(uint64(r.Bytes))
		if len(r.Restorable) == 0 {
			from := "not yet"
			if len(r.Problems) > 0 {
				from = "no time"
			}
			t.Add(name, id, from, "", objects, size)
		}
		for _, times := range r.Restorable {
			t.Add(name, id, times.From, times.To, objects, size)
			name, id, objects, size = "", "", "", ""
		}
		for _, p := range r.Problems {
			if len(p.Unrestorable) == 0 {
				problems.Add(r.Cluster, r.ClusterID, p.Problem, "", "")
			}
			for _, times := range p.Unrestorable {
				problems.Add(r.Cluster, r.ClusterID, p.Problem, times.From, times.To)
				p.Problem = ""
			}
		}
	}
	t.Write(env.Stdout, nil)
	for _, r := range reports {
		for _, times := range r.Provisional {
			env.FlushNotef("Restores of %s from %s to %s %s.",
				clusterLabel(r.Cluster, r.ClusterID), times.From, times.To, doctor.ProvisionalCaveat)
		}
	}
	if problems.NumPendingRows() > 0 {
		fmt.Fprintln(env.Stdout)
		problems.Write(env.Stdout, nil)
	}
}
