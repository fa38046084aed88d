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
		Short: "Show discarded writes and reads that returned siblings",
		Long: `Show how often each last-write-wins bucket discarded a version that the winning write had not seen,
as happens after writes on both sides of a network partition. For buckets that keep siblings, show
how many reads returned more than one value. Counts are approximate: two nodes may count the same
conflict or read, and a restart clears a node's counts.

With --bucket, also show the last 20 affected keys. This requires the read permission on the whole
bucket. Keys are truncated to 256 bytes.`,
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
	siblings := r.Siblings
	if bucket != "" {
		r.Buckets = slices.DeleteFunc(r.Buckets, func(b client.BucketConflicts) bool { return b.Bucket != bucket })
		siblings.Buckets = slices.DeleteFunc(siblings.Buckets, func(b client.BucketSiblings) bool { return b.Bucket != bucket })
	}
	if len(r.Missing) > 0 {
		env.Notef("No data from %s: conflicts recorded there are not shown.", strings.Join(r.Missing, ", "))
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(render.NewConflictReport(r))
	}
	switch {
	case bucket != "" && len(r.Buckets) > 0:
		writeDiscardedWrites(env, r)
	case bucket != "":
		writeSiblingReads(env, siblings)
	default:
		writeDiscardedWrites(env, r)
		fmt.Fprintln(env.Stdout)
		writeSiblingReads(env, siblings)
	}
	return nil
}

func writeDiscardedWrites(env *cmdenv.Env, r *client.ConflictReport) {
	if len(r.Buckets) == 0 {
		fmt.Fprintln(env.Stdout, "no last-write-wins buckets")
		return
	}
	t := render.NewTable("BUCKET", "CONFLICTS").AlignRight(1)
	for _, b := range r.Buckets {
		t.Add(b.Bucket, b.Count)
	}
	t.Write(env.Stdout, nil)
	if len(r.Samples) == 0 {
		return
	}
	fmt.Fprintln(env.Stdout)
	t = render.NewTable("DETECTED", "DISCARDED WRITE", "WINNING WRITE", "KEY")
	for _, s := range r.Samples {
		t.Add(humanize.Time(s.Detected), humanize.Time(s.Discarded), humanize.Time(s.Winner), sampledKey(s.Key, s.Truncated))
	}
	t.Write(env.Stdout, nil)
}

func writeSiblingReads(env *cmdenv.Env, r *client.SiblingReport) {
	if len(r.Buckets) == 0 {
		fmt.Fprintln(env.Stdout, "no reads with siblings have been counted")
		return
	}
	t := render.NewTable("BUCKET", "READS WITH SIBLINGS", "LAST READ").AlignRight(1)
	for _, b := range r.Buckets {
		t.Add(b.Bucket, b.Reads, humanize.Time(b.LastRead))
	}
	t.Write(env.Stdout, nil)
	if len(r.Samples) == 0 {
		return
	}
	fmt.Fprintln(env.Stdout)
	t = render.NewTable("READ", "VALUES", "KEY").AlignRight(1)
	for _, s := range r.Samples {
		t.Add(humanize.Time(s.Read), s.Values, sampledKey(s.Key, s.Truncated))
	}
	t.Write(env.Stdout, nil)
}

// sampledKey formats a key with its control characters escaped.
func sampledKey(key client.Key, truncated bool) string {
	if truncated {
		return key.String() + " (truncated)"
	}
	return key.String()
}
