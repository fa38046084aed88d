package clustercmd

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

func clusterStatusCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show ring members, staged changes and rebalance progress",
		Long: `Show the members of the ring, their partitions, and any staged topology change. During a rebalance,
the command also shows the progress of each node and the conditions that the rebalance is waiting
for. For a node that is streaming or rebuilding replicas, it shows the remaining time and what limits
the rate. It also shows what self-healing is waiting for or doing. To check the health of the nodes,
use starling status.`,
		Example: `  starling cluster status
  starling cluster status -o json`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			r, err := c.DescribeRing(ctx)
			if err != nil {
				return err
			}
			if err := showRing(env, r); err != nil || env.Output == cmdenv.JSON || env.Output == cmdenv.Raw {
				return err
			}
			showRingActivity(ctx, env, c)
			return nil
		}),
	}
}

func clusterHistoryCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "history",
		Short: "Show recent topology changes and accepted losses",
		Long: `Show the last 64 topology events (the start, commit or abort of a rebalance), newest first. Then show
the last 16 accepted losses of data, with the writes that each bucket may have lost. The events of
self-healing are marked as automatic.`,
		Example: `  starling cluster history`,
		Args:    cobra.NoArgs,
		RunE:    cmdenv.SingleRequestRunE(env, (*client.Client).DescribeRing, showHistory),
	}
}

func showRing(env *cmdenv.Env, r *client.RingDescription) error {
	env.CommandResponse = r
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(r)
	case cmdenv.Raw:
		for _, m := range r.Members {
			fmt.Fprintln(env.Stdout, m.Name)
		}
		return nil
	}
	fmt.Fprintf(env.Stdout, "epoch %d, layout %d, %d partitions", r.Epoch, r.Layout, r.Partitions)
	if r.Moving {
		fmt.Fprintf(env.Stdout, ", rebalancing (moving to layout %d)", r.NextLayout)
	}
	fmt.Fprint(env.Stdout, "\n\n")
	t := render.NewTable("NODE", "ZONE", "WEIGHT", "PARTITIONS", "AFTER", "RECEIVED", "REMAINING").AlignRight(2, 3, 4)
	for _, m := range r.Members {
		var weight, after any = m.Weight, "-"
		if r.Moving {
			after = m.NextPartitions
		}
		if m.Departing {
			weight = "-"
		}
		received, remaining := humanize.RebalanceProgress(m)
		t.Add(m.Name, m.Zone, weight, m.Partitions, after, received, remaining)
	}
	t.Write(env.Stdout, nil)
	if len(r.Staged) > 0 && !r.Moving {
		fmt.Fprintln(env.Stdout)
		printStagedChanges(env, r.Staged)
	}
	for i, w := range r.Waiting {
		if i == 0 {
			fmt.Fprintln(env.Stdout, "\nThe rebalance is waiting for:")
		}
		fmt.Fprintln(env.Stdout, " ", w)
	}
	if len(r.Missing) > 0 {
		env.FlushNotef("No response from %s, so the rebalance progress shown may be incomplete.",
			strings.Join(r.Missing, ", "))
	}
	return nil
}

func showHistory(env *cmdenv.Env, r *client.RingDescription) error {
	slices.Reverse(r.History)
	slices.Reverse(r.Losses)
	if env.Output == cmdenv.JSON {
		out := map[string]any{"history": r.History}
		if len(r.Losses) > 0 {
			out["losses"] = r.Losses
		}
		return env.WriteJSON(out)
	}
	if len(r.History) == 0 {
		fmt.Fprintln(env.Stdout, "The topology has not changed since the cluster was bootstrapped.")
		printLosses(env, r.Losses)
		return nil
	}
	t := render.NewTable("EPOCH", "TIME", "EVENT", "LAYOUTS", "CHANGES").AlignRight(0)
	for _, e := range r.History {
		t.Add(e.Epoch, humanize.Time(e.Time), humanize.RingEventKind(e), fmt.Sprintf("%d to %d", e.FromLayout, e.ToLayout),
			humanize.RingEvent(e))
	}
	t.Write(env.Stdout, nil)
	printLosses(env, r.Losses)
	return nil
}
