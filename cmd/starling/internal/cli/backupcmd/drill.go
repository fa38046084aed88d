package backupcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func drillCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "drill",
		Short: "Test disaster recovery and failover",
		Long: `Test disaster recovery and failover on a live cluster. A restore drill checks that a backup can be
restored and measures the recovery point and recovery time. A failover drill uses fault injection to
measure how a node failure affects clients. Reports are saved in the backup archive.`,
		Example: `  starling drill restore carts --rpo 5s --rto 15m
  starling drill failover n3 --fault pause --duration 30s
  starling drill list`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef("drill: missing subcommand: restore, failover or list (see starling drill --help)")
		},
	}
	cmd.AddCommand(drillRestoreCommand(env), drillFailoverCommand(env), drillListCommand(env))
	return cmd
}

func drillListCommand(env *cmdenv.Env) *cobra.Command {
	var cluster string
	var limit int
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List drill reports",
		Long: `List drill reports, newest first. Reports are stored in the backup archive, so they remain available
even if the cluster that ran the drills no longer exists.`,
		Example: `  starling drill list
  starling drill list --limit 1 -o json`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			if limit < 1 || limit > 100 {
				return cmdenv.Usagef("invalid --limit %d: must be 1 to 100", limit)
			}
			drills, err := c.ListDrills(ctx, cluster, limit)
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]any{"drills": drills})
			}
			t := render.NewTable("STARTED", "DRILL", "LOSS", "RESTORE", "BYTES", "GAP", "RESULT").AlignRight(4)
			for _, d := range drills {
				t.Add(drillTableRow(d)...)
			}
			t.Write(env.Stdout, nil)
			return nil
		}),
	}
	cmd.Flags().IntVar(&limit, "limit", 20, "number of reports to list, at most 100")
	cmd.Flags().StringVar(&cluster, "cluster", "",
		"ID of the cluster that ran the drills (default: this cluster, or the archive's only cluster)")
	return cmd
}

// dropTempBucket drops a drill's temporary bucket, even if the drill was interrupted.
func dropTempBucket(ctx context.Context, c *client.Client, bucket string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	err := c.DropBucket(ctx, bucket)
	if err == nil || errors.Is(err, client.ErrUnknownBucket) {
		return nil
	}
	return fmt.Errorf("failed to drop the drill's temporary bucket (run starling bucket drop %s): %w",
		shellquote.Positional(bucket), err)
}

func drillTableRow(d client.Drill) []any {
	began := "-"
	if !d.Began.IsZero() {
		began = render.FormatTimeSeconds(d.Began)
	}
	result := cmp.Or(strings.Join(d.Problems, "; "), "passed")
	if r := d.Restore; r != nil {
		loss, took, size := "-", "-", "-"
		hasLoss, hasTook, hasSize := humanize.MeasuredInDrill(r)
		if hasLoss {
			loss = formatMeasuredDuration(r.Loss)
		}
		if hasTook {
			took = formatMeasuredDuration(r.Took)
		}
		if hasSize {
			size = humanize.Bytes(uint64(r.Bytes))
		}
		return []any{began, "restore " + humanize.Printable([]byte(r.Bucket)), loss, took, size, "-", result}
	}
	if f := d.Failover; f != nil {
		name := fmt.Sprintf("%v %s", f.How, cmp.Or(f.Datacenter, f.Node))
		return []any{began, name, "-", "-", "-", formatMeasuredDuration(f.Gap), result}
	}
	return []any{began, "-", "-", "-", "-", "-", result}
}

// formatMeasuredDuration formats a measured duration with a precision that suits its size.
func formatMeasuredDuration(d time.Duration) string {
	if d < time.Second {
		return d.Round(time.Millisecond).String()
	}
	if d < 10*time.Second {
		return d.Round(100 * time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// showDrillReport prints the report of a drill.
func showDrillReport(env *cmdenv.Env, d client.Drill) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(d)
	}
	line := func(name, format string, args ...any) {
		fmt.Fprintf(env.Stdout, "%-8s  %s\n", name, fmt.Sprintf(format, args...))
	}
	if r := d.Restore; r != nil {
		line("bucket", "%s as of %s", humanize.Printable([]byte(r.Bucket)), render.FormatTimeSeconds(r.At))
		line("loss", "%s%s", formatMeasuredDuration(r.Loss), recoveryObjectiveSuffix(r.RPO))
		_, _, hasSize := humanize.MeasuredInDrill(r)
		size := ""
		if hasSize {
			size = fmt.Sprintf(" for %s (%d items)", humanize.Bytes(uint64(r.Bytes)), r.Items)
		}
		line("restore", "took %s%s%s", formatMeasuredDuration(r.Took), size, recoveryObjectiveSuffix(r.RTO))
		line("compared",
			"%d items, of which %d differ from the originals; skipped %d items that changed after the restore point",
			r.Compared, r.Different, r.Changed)
		if hasSize {
			line("cluster", "restoring all buckets would take an estimated %s or less (%s)",
				formatMeasuredDuration(r.ClusterTook), humanize.Bytes(uint64(r.ClusterBytes)))
		}
	}
	if f := d.Failover; f != nil {
		if f.Datacenter != "" {
			line("region", "%s; %s had no quorum", f.Datacenter, humanize.Plural(f.UnavailableBuckets, "bucket", "buckets"))
			line("level", "%s", f.Level)
		}
		line("node", "%s, %s", f.Node, describeFault(f))
		line("detected", "%s", describeDetectionTime(f))
		line("gap", "%s (longest time between two successful requests of the same type)", formatMeasuredDuration(f.Gap))
		line("requests", "%d writes, %d reads; %d requests failed", f.Writes, f.Reads, f.Failed)
		line("missing", "%d of the acknowledged writes", f.Missing)
	}
	for _, problem := range d.Problems {
		line("problem", "%s", problem)
	}
	line("result", "%s", drillResultText(d))
	return nil
}

// drillSummary returns a one-line summary of a drill.
func drillSummary(d client.Drill) string {
	text := drillResultText(d)
	if !d.Began.IsZero() {
		text += " at " + render.FormatTimeSeconds(d.Began)
	}
	if f := d.Failover; f != nil {
		text += fmt.Sprintf(": %s of %s, at most %s between successful requests",
			f.How, faultTarget(f), formatMeasuredDuration(f.Gap))
	}
	if r := d.Restore; r != nil {
		if _, hasTook, hasSize := humanize.MeasuredInDrill(r); hasTook && hasSize {
			text += fmt.Sprintf(": %s of %s restored in %s",
				humanize.Bytes(uint64(r.Bytes)), humanize.Printable([]byte(r.Bucket)), formatMeasuredDuration(r.Took))
		}
	}
	return text
}

// showRecoveryObjectives prints each bucket's recovery point and recovery time objectives (RPO and
// RTO) next to the measured values.
func showRecoveryObjectives(env *cmdenv.Env, objectives []client.RecoveryWish) {
	if len(objectives) == 0 {
		return
	}
	t := render.NewTable("BUCKET", "RPO", "LOSS", "RTO", "RESTORE", "RESULT")
	for _, w := range objectives {
		restore, result := "-", "met"
		if w.Restore > 0 {
			restore = "at most " + formatMeasuredDuration(w.Restore)
		}
		switch {
		case !w.Met():
			result = "missed"
		case w.RTO > 0 && w.Restore == 0:
			result = "no drill yet"
		}
		t.Add(humanize.Printable([]byte(w.Bucket)),
			render.FormatRecoveryObjective(w.RPO), formatMeasuredDuration(w.Loss),
			render.FormatRecoveryObjective(w.RTO), restore, result)
	}
	fmt.Fprintln(env.Stdout)
	t.Write(env.Stdout, nil)
}

func recoveryObjectiveSuffix(objective time.Duration) string {
	if objective == 0 {
		return ""
	}
	return fmt.Sprintf(" (objective: %s)", render.FormatDuration(objective))
}

func drillResultText(d client.Drill) string {
	if len(d.Problems) > 0 {
		return "failed"
	}
	return "passed"
}
