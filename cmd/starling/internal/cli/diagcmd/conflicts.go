package diagcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func debugConflictsCommand(env *cmdenv.Env) *cobra.Command {
	var q client.ConflictQuery
	cmd := &cobra.Command{
		Use:   "conflicts",
		Short: "Show writes that last-write-wins discarded",
		Long: `Show how often each last-write-wins bucket discarded a version that the winning write had not seen,
as happens after writes on both sides of a network partition. Counts are approximate: two nodes may
count the same conflict, and a restart clears a node's count.

With --bucket, also show the last 20 affected keys and when the two versions were written. This
requires the read permission on the whole bucket. Keys are truncated to 256 bytes.`,
		Example: `  starling debug conflicts
  starling debug conflicts --bucket sessions`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			a, err := c.Activity(ctx, client.ActivityScope{Conflicts: &q})
			if err != nil {
				return err
			}
			return showConflicts(env, a.Conflicts, q.SampleBucket)
		}),
	}
	cmd.Flags().StringVarP(&q.SampleBucket, "bucket", "b", "", "show only this bucket, with a sample of its keys")
	return cmd
}

func showConflicts(env *cmdenv.Env, r *client.ConflictReport, bucket string) error {
	if bucket != "" {
		r.Buckets = slices.DeleteFunc(r.Buckets, func(b client.BucketConflicts) bool { return b.Bucket != bucket })
	}
	if len(r.Missing) > 0 {
		env.Notef("No data from %s: conflicts recorded there are not shown.", strings.Join(r.Missing, ", "))
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(render.NewConflictReport(r))
	}
	if len(r.Buckets) == 0 {
		fmt.Fprintln(env.Stdout, "no last-write-wins buckets")
		return nil
	}
	t := render.NewTable("BUCKET", "CONFLICTS").AlignRight(1)
	for _, b := range r.Buckets {
		t.Add(b.Bucket, b.Count)
	}
	t.Write(env.Stdout, nil)
	if len(r.Samples) > 0 {
		fmt.Fprintln(env.Stdout)
		writeConflictSamples(env, r.Samples)
	}
	return nil
}

func writeConflictSamples(env *cmdenv.Env, samples []client.ConflictSample) {
	t := render.NewTable("DETECTED", "DISCARDED WRITE", "WINNING WRITE", "KEY")
	for _, s := range samples {
		key := s.Key.String() // escapes control characters
		if s.Truncated {
			key += " (truncated)"
		}
		t.Add(humanize.Time(s.Detected), humanize.Time(s.Discarded), humanize.Time(s.Winner), key)
	}
	t.Write(env.Stdout, nil)
}
