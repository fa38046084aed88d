package main

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

func (a *app) clusterPlanCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "plan",
		Short: "Show what the staged changes would do",
		Long: `Show what the staged changes would do: the share of each node before and after, how much data it would fetch, and
warnings. Nothing moves yet. -o raw prints only the ID of the plan, for starling cluster apply.`,
		Example: `  starling cluster plan
  starling cluster apply "$(starling cluster plan -o raw)"`,
		Args: cobra.NoArgs,
		RunE: shown(a, (*client.Client).PlanChanges, a.showPlan),
	}
}

func (a *app) clusterApplyCommand() *cobra.Command {
	var detach bool
	cmd := &cobra.Command{
		Use:   "apply [PLAN]",
		Short: "Apply the staged changes",
		Long: `Apply the staged changes, and wait until the move is done. PLAN is the ID that starling cluster plan printed: the
command is rejected if it would now do something else than that plan. If you interrupt the command, the move
continues. The exit code is 1 if the move was aborted.`,
		Example: `  starling cluster apply
  starling cluster apply 6f0c3f2a9d3b7e11 --detach`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			epoch, task, err := c.ApplyChanges(ctx, strings.Join(args, ""))
			if err != nil {
				return err
			}
			if detach || task == "" {
				return a.showMoving(epoch, task)
			}
			return a.awaitMove(ctx, c, epoch, task)
		}),
	}
	cmd.Flags().BoolVar(&detach, "detach", false, "don't wait for the end of the move")
	return cmd
}

func (a *app) clusterAbortCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "abort",
		Short: "Abort the current move",
		Long: `Abort the current move. The ring is then as it was before the move, and the changes are staged again. The exit code
is 7 if there is no move, or if it has just ended.`,
		Example: `  starling cluster abort`,
		Args:    cobra.NoArgs,
		RunE: shown(a, (*client.Client).AbortMove, func(epoch uint64) error {
			if a.output == outputJSON {
				return a.writeJSON(map[string]uint64{"epoch": epoch})
			}
			a.note("Aborted the move. The ring is as it was before, at epoch %d.", epoch)
			return nil
		}),
	}
}

func (a *app) showStaged(staged []client.RingChange) error {
	if a.output == outputJSON {
		return a.writeJSON(map[string]any{"staged": staged})
	}
	if len(staged) == 0 {
		a.note("Nothing is staged.")
		return nil
	}
	a.listStaged(staged)
	a.noteBelow("Nothing has moved yet. To see what would change, run starling cluster plan; to apply it, starling cluster apply.")
	return nil
}

func (a *app) listStaged(staged []client.RingChange) {
	for _, c := range staged {
		fmt.Fprintf(a.stdout, "staged: %s\n", changeText(c))
	}
}

func (a *app) showPlan(p *client.RingPlan) error {
	switch a.output {
	case outputJSON:
		return a.writeJSON(p)
	case outputRaw:
		fmt.Fprintln(a.stdout, p.ID)
		return nil
	}
	a.listStaged(p.Changes)
	a.listMoves(p)
	a.noteBelow("Nothing has moved yet. To apply this plan, run starling cluster apply %s", p.ID)
	return nil
}

// listMoves shows what a plan does to each node.
func (a *app) listMoves(p *client.RingPlan) {
	for _, by := range p.ByN {
		about := fmt.Sprintf("Buckets with N=%d", by.N)
		if by.Bucket != "" {
			about = fmt.Sprintf("Bucket %s, N=%s", printable([]byte(by.Bucket)), replicasText(by.N, by.Datacenters))
		}
		if by.NBefore != 0 && (by.NBefore != by.N || !maps.Equal(by.DatacentersBefore, by.Datacenters)) {
			about += " instead of " + replicasText(by.NBefore, by.DatacentersBefore)
		}
		fmt.Fprintf(a.stdout, "\n%s: the owners of %d of %d partitions change\n\n", about, by.Moves, p.Partitions)
		t := newTable("NODE", "ZONE", "PARTITIONS", "AFTER", "SHARE", "AFTER", "TO FETCH").numeric(2, 3, 4, 5)
		for _, n := range by.Nodes {
			fetches := "-"
			if n.New > 0 {
				fetches = counted(n.New, "partition", "partitions") + ", about " + bytesText(n.Bytes)
			}
			t.add(n.Name, n.Zone, n.Before, n.After, percentText(n.ShareBefore), percentText(n.ShareAfter), fetches)
		}
		t.write(a.stdout, nil)
	}
	for _, w := range p.Warnings {
		a.noteBelow("Warning: %s", w)
	}
}

func (a *app) showMoving(epoch uint64, task string) error {
	if a.output == outputJSON {
		return a.writeJSON(map[string]any{"epoch": epoch, "task": task})
	}
	fmt.Fprintln(a.stdout, task)
	a.noteBelow("The move has begun, at epoch %d. To see its progress, run starling cluster status; to abort it, starling cluster abort.", epoch)
	return nil
}

func (a *app) awaitMove(ctx context.Context, c *client.Client, epoch uint64, task string) error {
	done, err := a.awaitTask(ctx, c, task, func(t *client.Task) (int64, int64, string) {
		ranges, bytes := t.Counter("ranges"), t.Counter("bytes")
		return ranges.Done, ranges.Total, fmt.Sprintf("%d of %d ranges, %s fetched", ranges.Done, ranges.Total, bytesText(uint64(bytes.Done)))
	})
	if err != nil {
		return err
	}
	if a.output == outputJSON {
		if err := a.writeJSON(done); err != nil {
			return err
		}
	} else if done.State == client.TaskDone {
		a.note("The move is done after %s. The ring is at epoch %d.", ageText(done.Ended.Sub(done.Started)), epoch+1)
		a.noteStragglers(ctx, c)
	}
	return a.taskVerdict(done)
}

// noteStragglers names the nodes that a move has not waited for. A move ends once quorums have what they need. Operators
// who take another node down then should know that some copies are still to come.
func (a *app) noteStragglers(ctx context.Context, c *client.Client) {
	r, err := c.DescribeRing(ctx)
	if err != nil {
		return // the move is done all the same
	}
	var names []string
	for _, m := range r.Members {
		if m.Progress != nil && m.Progress.RangesDone < m.Progress.Ranges {
			names = append(names, m.Name)
		}
	}
	if len(names) > 0 {
		a.note("Some copies are not complete yet, on %s. To see what is left to do, run starling cluster status.", strings.Join(names, ", "))
	}
}
