package repaircmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func repairCommand(env *cmdenv.Env) *cobra.Command {
	var (
		f      scopeFlags
		detach bool
	)
	cmd := &cobra.Command{
		Use:   "repair [BUCKET]",
		Short: "Run anti-entropy repair now",
		Long: `Run anti-entropy repair now, for one bucket or for all buckets. Each pair of nodes that share
partitions compares Merkle trees and exchanges the items that are missing or stale on either side.
Nodes also run anti-entropy automatically (see --repair-interval of starling server).

The repair runs as a task on the connected node (see starling task), so it continues if you
interrupt the command. The exit code is 1 if the data of some nodes could not be compared, if a node
rejected an item that it lacks, or if the task was canceled.`,
		Example: `  starling repair
  starling repair carts --node n3
  starling repair --partition 17
  starling repair --detach`,
		Args: cobra.MaximumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			t, err := startRepair(ctx, c, &f, args)
			if err != nil {
				return err
			}
			if detach {
				return showStartedTask(env, t)
			}
			return awaitRepair(ctx, env, c, t)
		}),
	}
	f.register(cmd)
	cmd.Flags().BoolVar(&detach, "detach", false, "print the task ID and exit without waiting")
	return cmd
}

func startRepair(ctx context.Context, c *client.Client, f *scopeFlags, args []string) (*client.Task, error) {
	members, err := f.validateAndListMembers(ctx, c)
	if err != nil {
		return nil, err
	}
	scope := client.RepairScope{Partitions: f.partitions}
	if len(args) > 0 {
		if scope.Bucket = args[0]; scope.Bucket == "" {
			return nil, cmdenv.Usagef("the bucket name is empty")
		}
	}
	if i := slices.IndexFunc(members, func(n client.NodeStatus) bool { return n.Name == f.node }); i >= 0 {
		scope.Node = members[i].ID
	}
	return c.StartRepair(ctx, scope)
}

// showStartedTask prints the ID of a task that continues in the background.
func showStartedTask(env *cmdenv.Env, t *client.Task) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(t)
	}
	fmt.Fprintln(env.Stdout, t.ID)
	env.Notef("The task is running. To wait for it, run starling task wait %s", t.ID)
	return nil
}

func awaitRepair(ctx context.Context, env *cmdenv.Env, c *client.Client, t *client.Task) error {
	task, err := env.AwaitTask(ctx, c, t.ID, func(t *client.Task) (int64, int64, string) {
		ranges := t.Counter("ranges")
		return ranges.Done, ranges.Total, fmt.Sprintf("%d of %d key ranges done, %d items compared, %d repaired, %s",
			ranges.Done, ranges.Total,
			t.Counter("items").Done, t.Counter("mended").Done, humanize.Bytes(uint64(t.Counter("bytes").Done)))
	})
	if err != nil {
		return err
	}
	return showRepair(env, task)
}

// showRepair prints the results of a repair task for each pair of nodes, and lists the pairs whose
// replicas could not be compared.
func showRepair(env *cmdenv.Env, task *client.Task) error {
	t := render.NewTable("NODE", "PEER", "PARTITIONS", "DIFFERED", "REPAIRED", "REJECTED",
		"BYTES").AlignRight(2, 3, 4, 5, 6)
	parts := slices.Clone(task.Parts)
	slices.SortStableFunc(parts, func(a, b client.TaskPart) int { return slices.Compare(a.Nodes, b.Nodes) })
	out := make([]jsonComparison, 0, len(parts))
	for i := range parts {
		j := repairResult(&parts[i])
		if out = append(out, j); j.Error == "" {
			t.Add(j.Node, j.Peer, j.Partitions, j.PartitionsDiffered, j.ReplicasRepaired,
				j.RepairsRejected, humanize.Bytes(j.BytesTransferred))
		}
	}
	if env.Output == cmdenv.JSON {
		if err := env.WriteJSON(out); err != nil {
			return err
		}
	} else {
		t.Write(env.Stdout, nil)
	}
	return env.CheckTaskResult(task)
}

// repairResult returns the repair result for one pair of nodes.
func repairResult(p *client.TaskPart) jsonComparison {
	count := func(name string) uint64 { return uint64(p.Counter(name).Done) }
	out := jsonComparison{
		Error: p.Error, Partitions: count("ranges"),
		PartitionsDiffered: count("differed"), ItemsCompared: count("items"),
		ReplicasRepaired: count("mended"), RepairsRejected: count("refused"), BytesTransferred: count("bytes"),
	}
	for i, to := range []*string{&out.Node, &out.Peer} {
		if i < len(p.Nodes) {
			*to = p.Nodes[i]
		}
	}
	return out
}
