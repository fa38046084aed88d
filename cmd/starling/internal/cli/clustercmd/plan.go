package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func clusterPlanCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "plan",
		Short: "Preview the staged topology change",
		Long: `Preview the staged topology change without applying it. The plan shows each node's share of the ring
before and after the rebalance, how much data the node would receive and how much disk space it would
have left, which failures each placement would survive, and any warnings. -o raw prints only the
plan ID, which you can pass to starling cluster apply.`,
		Example: `  starling cluster plan
  starling cluster apply "$(starling cluster plan -o raw)"`,
		Args: cobra.NoArgs,
		RunE: cmdenv.SingleRequestRunE(env, (*client.Client).PlanChanges, showPlan),
	}
}

// overrides holds the flags that apply a topology change which the cluster would otherwise refuse.
type overrides struct{ force, allowUnencrypted bool }

func (o *overrides) register(cmd *cobra.Command) {
	addForceFlag(cmd, &o.force)
	cmd.Flags().BoolVar(&o.allowUnencrypted, "allow-unencrypted", false,
		"add nodes without a data key, even if a member has one")
}

func (o overrides) callOptions() []client.CallOption {
	opts := applyOptions(o.force)
	if o.allowUnencrypted {
		opts = append(opts, client.AllowUnencrypted())
	}
	return opts
}

// lacksDataKey reports whether the cluster refused a topology change because a new node would not encrypt.
func lacksDataKey(err error) bool {
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Metadata["without_data_key"] != ""
}

func clusterApplyCommand(env *cmdenv.Env) *cobra.Command {
	var detach bool
	var allowed overrides
	cmd := &cobra.Command{
		Use:   "apply [PLAN]",
		Short: "Apply the staged topology change and rebalance",
		Long: `Apply the staged topology change and wait for the rebalance to finish. PLAN is an ID printed by
starling cluster plan. When you specify PLAN, the command fails if the plan no longer has that ID.

If you interrupt the command, the rebalance continues. The exit code is 1 if the rebalance is
aborted, and 7 if the change is refused, for example because the data does not fit on the disks.`,
		Example: `  starling cluster apply
  starling cluster apply 6f0c3f2a9d3b7e11 --detach`,
		Args: cobra.MaximumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			plan, err := c.PlanChanges(ctx)
			if err != nil {
				return err
			}
			printPlanWarnings(env, plan)
			epoch, task, err := c.ApplyChanges(ctx, strings.Join(args, ""), allowed.callOptions()...)
			if err != nil {
				return err
			}
			if detach || task == "" {
				return showRebalanceStarted(env, epoch, task)
			}
			return awaitRebalance(ctx, env, c, epoch, task)
		}),
	}
	cmd.Flags().BoolVar(&detach, "detach", false, "do not wait for the rebalance to finish")
	allowed.register(cmd)
	return cmd
}

func clusterAbortCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "abort",
		Short: "Abort the rebalance in progress",
		Long: `Abort the rebalance in progress. The ring returns to its previous layout, and the changes are staged
again. The exit code is 7 if no rebalance is in progress, for example because it has just finished.

If self-healing began the rebalance, nothing is staged. Self-healing retries a replacement or removal
after its delay, unless you suspend it.`,
		Example: `  starling cluster abort`,
		Args:    cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			epoch, err := c.AbortMove(ctx)
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]uint64{"epoch": epoch})
			}
			env.Notef("Aborted the rebalance. The ring is back to its previous layout, at epoch %d.", epoch)
			noteAbortedSelfHealing(ctx, env, c, epoch)
			return nil
		}),
	}
}

func showStagingResult(env *cmdenv.Env, staged []client.RingChange) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(map[string]any{"staged": staged})
	}
	if len(staged) == 0 {
		env.Notef("No changes remain staged.")
		return nil
	}
	printStagedChanges(env, staged)
	env.FlushNotef(
		"No data has moved yet. Review the changes with starling cluster plan, then run starling cluster apply.")
	return nil
}

func printStagedChanges(env *cmdenv.Env, staged []client.RingChange) {
	for _, c := range staged {
		fmt.Fprintf(env.Stdout, "staged: %s\n", humanize.RingChange(c))
	}
}

func showPlan(env *cmdenv.Env, p *client.RingPlan) error {
	switch env.Output {
	case cmdenv.JSON:
		return env.WriteJSON(p)
	case cmdenv.Raw:
		fmt.Fprintln(env.Stdout, p.ID)
		return nil
	}
	printStagedChanges(env, p.Changes)
	printPartitionMoves(env, p)
	env.FlushNotef("No data has moved yet. To apply this plan, run starling cluster apply %s", p.ID)
	return nil
}

// printPartitionMoves prints how many partitions each node owns before and after the planned
// rebalance, and how much data it will receive.
func printPartitionMoves(env *cmdenv.Env, p *client.RingPlan) {
	for _, group := range p.ByN {
		heading := fmt.Sprintf("Buckets with N=%d", group.N)
		if group.Bucket != "" {
			heading = fmt.Sprintf("Bucket %s, N=%s", humanize.Printable([]byte(group.Bucket)),
				humanize.Replicas(group.N, group.Datacenters))
		}
		if group.NBefore != 0 && (group.NBefore != group.N || !maps.Equal(group.DatacentersBefore, group.Datacenters)) {
			heading += " instead of " + humanize.Replicas(group.NBefore, group.DatacentersBefore)
		}
		fmt.Fprintf(env.Stdout, "\n%s: %d of %d partitions change owners\n\n", heading, group.Moves, p.Partitions)
		t := render.NewTable("NODE", "ZONE", "PARTITIONS", "AFTER", "SHARE", "AFTER",
			"TO RECEIVE").AlignRight(2, 3, 4, 5)
		for _, n := range group.Nodes {
			toReceive := "-"
			if n.New > 0 {
				toReceive = humanize.Plural(n.New, "partition", "partitions")
			}
			if n.Bytes > 0 { // 0 if no owner reported its size
				toReceive += ", about " + humanize.Bytes(n.Bytes)
			}
			t.Add(n.Name, n.Zone, n.Before, n.After, humanize.Percent(n.ShareBefore),
				humanize.Percent(n.ShareAfter), toReceive)
		}
		t.Write(env.Stdout, nil)
	}
	printPlannedSpace(env, p.Space)
	if len(p.FaultTolerance) > 0 {
		fmt.Fprintln(env.Stdout, "\nFault tolerance after the change:")
	}
	for _, line := range p.FaultTolerance {
		fmt.Fprintf(env.Stdout, "  %s\n", humanize.Printable([]byte(line)))
	}
	printPlanWarnings(env, p)
}

func printPlanWarnings(env *cmdenv.Env, p *client.RingPlan) {
	for _, w := range p.Warnings {
		env.FlushNotef("Warning: %s", w)
	}
}

func showRebalanceStarted(env *cmdenv.Env, epoch uint64, task string) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(map[string]any{"epoch": epoch, "task": task})
	}
	fmt.Fprintln(env.Stdout, task)
	env.FlushNotef("The rebalance started at ring epoch %d. Monitor it with starling cluster status, "+
		"or abort it with starling cluster abort.", epoch)
	return nil
}

func awaitRebalance(ctx context.Context, env *cmdenv.Env, c *client.Client, epoch uint64, task string) error {
	done, err := env.AwaitTask(ctx, c, task, func(t *client.Task) (int64, int64, string) {
		ranges, bytes := t.Counter("ranges"), t.Counter("bytes")
		return ranges.Done, ranges.Total, fmt.Sprintf("%d of %d key ranges done, %s streamed",
			ranges.Done, ranges.Total, humanize.Bytes(uint64(bytes.Done)))
	})
	if err != nil {
		return err
	}
	if env.Output == cmdenv.JSON {
		if err := env.WriteJSON(done); err != nil {
			return err
		}
	} else if done.State == client.TaskDone {
		env.Notef("The rebalance finished in %s. The ring is at epoch %d.",
			humanize.Duration(done.Ended.Sub(done.Started)), epoch+1)
		warnIfStillStreaming(ctx, env, c)
	}
	return env.CheckTaskResult(done)
}

// warnIfStillStreaming lists the nodes that are still receiving data. A rebalance commits as soon
// as a quorum of replicas has the data, so the other replicas may still be incomplete. Operators
// need to know this before they take another node down.
func warnIfStillStreaming(ctx context.Context, env *cmdenv.Env, c *client.Client) {
	r, err := c.DescribeRing(ctx)
	if err != nil {
		return // the warning is optional, and the rebalance itself has succeeded
	}
	var names []string
	for _, m := range r.Members {
		if m.Progress != nil && m.Progress.RangesDone < m.Progress.Ranges {
			names = append(names, m.Name)
		}
	}
	if len(names) > 0 {
		env.Notef("Some replicas on %s are still receiving data. To check their progress, run starling cluster status.",
			strings.Join(names, ", "))
	}
}
