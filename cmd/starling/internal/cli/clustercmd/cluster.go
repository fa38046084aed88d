package clustercmd

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// New returns the cluster command.
func New(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "cluster",
		Short: "Add, remove and replace nodes, and rebalance the ring",
		Long: `Change the cluster topology: which nodes are members, and which partitions they own. First, stage
changes with the join, leave, remove, replace, weight, zone, partitions or replicas subcommand. A
node can have only one staged change; a new change replaces the old one. Next, review the changes
with "plan". Finally, run "apply" to start the rebalance, which streams partitions to their new
owners while clients read and write. You can abort the rebalance until it commits automatically.`,
		Example: `  starling cluster join n6 n7
  starling cluster plan && starling cluster apply
  starling cluster status`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef(
				"cluster: missing subcommand, such as status, join, leave, plan or apply (see starling cluster --help)")
		},
	}
	cmd.AddCommand(
		clusterStatusCommand(env), clusterHistoryCommand(env), clusterPlanCommand(env),
		clusterApplyCommand(env), clusterAbortCommand(env),
		clusterJoinCommand(env), clusterLeaveCommand(env), clusterRemoveCommand(env), clusterReplaceCommand(env),
		clusterWeightCommand(env), clusterZoneCommand(env), clusterPartitionsCommand(env),
		clusterReplicasCommand(env), clusterUnstageCommand(env),
		clusterScaleCommand(env), clusterSkipCommand(env), clusterRecoverCommand(env), clusterRotateKeysCommand(env),
		clusterEvacuateCommand(env), clusterSelfHealingCommand(env),
	)
	return cmd
}

func clusterJoinCommand(env *cmdenv.Env) *cobra.Command {
	var zone string
	var weight int
	cmd := &cobra.Command{
		Use:   "join [NODE...]",
		Short: "Stage the addition of nodes",
		Long: `Stage a topology change that adds nodes. Start the nodes first, with --join set to the gossip
address of a member; starling status then lists them as "not a member". Without NODE, the command
stages the node at --addr. Nodes started with --auto-join=on do not need this command.`,
		Example: `  starling cluster join n6 n7
  starling cluster join n8 --weight 2
  starling cluster join --addr 10.0.0.6:7400`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if weight < 1 {
				return cmdenv.Usagef("invalid --weight %d: must be at least 1", weight)
			}
			change := client.RingChange{Kind: client.AddNode, Zone: zone, Weight: weight}
			if len(args) == 0 {
				return stageJoinOfConnectedNode(cmd.Context(), env, change)
			}
			return stageChanges(cmd.Context(), env, client.Staging{Changes: changePerNode(change, args)})
		},
	}
	cmd.Flags().StringVar(&zone, "zone", "", "failure domain of the node (default: the node's --zone setting)")
	cmd.Flags().IntVar(&weight, "weight", 1, "the node's share of the ring, relative to the other nodes")
	return cmd
}

func clusterLeaveCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "leave NODE...",
		Short: "Stage the graceful removal (decommissioning) of nodes",
		Long: `Stage a topology change that decommissions running nodes without losing data. After the rebalance,
these nodes hand off their hints, wait until all their data is on the new owners, and shut down.
A decommissioned node cannot rejoin with its old data directory.`,
		Example: `  starling cluster leave n3`,
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return stageChanges(cmd.Context(), env,
				client.Staging{Changes: changePerNode(client.RingChange{Kind: client.LeaveNode}, args)})
		},
	}
}

func clusterRemoveCommand(env *cmdenv.Env) *cobra.Command {
	force := false
	cmd := &cobra.Command{
		Use:   "remove NODE...",
		Short: "Stage the removal of permanently failed nodes",
		Long: `Stage a topology change that removes permanently failed nodes. The new owners stream the data from
the remaining replicas. Hints stored on a removed node are lost, but a write is lost only if all of
its other copies are lost as well.

The command refuses to remove a node that any member still considers alive. Use starling cluster
leave for such a node, or override the check with --force.`,
		Example: `  starling cluster remove n3`,
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			return stageChanges(cmd.Context(), env,
				client.Staging{Force: force, Changes: changePerNode(client.RingChange{Kind: client.RemoveNode}, args)})
		},
	}
	cmd.Flags().BoolVar(&force, "force", false, "remove the nodes even if other members consider them alive")
	return cmd
}

func clusterReplaceCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "replace OLD [NEW]",
		Short: "Stage the replacement of a node",
		Long: `Stage a topology change that replaces node OLD with node NEW. The new node takes over the partitions
of the old node, and no other data moves. If the old node is running, it hands off its hints and
shuts down.

If you omit NEW, the dead node OLD is replaced by a node with the same name and an empty data
directory. Run this command before you start the new node, or the cluster will reject that node.`,
		Example: `  starling cluster replace n3
  starling cluster replace n3 n9`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return stageChange(cmd.Context(), env,
				client.RingChange{Kind: client.ReplaceNode, Node: args[0], With: strings.Join(args[1:], "")})
		},
	}
}

func clusterWeightCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "weight NODE WEIGHT",
		Short: "Stage a change to a node's weight (its share of the ring)",
		Long: `Stage a topology change that sets the weight of a node. A node with weight 2 owns twice as many
partitions as a node with weight 1, unless the need to spread replicas across zones prevents this.`,
		Example: `  starling cluster weight n3 2`,
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			weight, err := strconv.Atoi(args[1])
			if err != nil || weight < 1 {
				return cmdenv.Usagef("invalid weight %q: must be a positive integer", args[1])
			}
			return stageChange(cmd.Context(), env,
				client.RingChange{Kind: client.WeighNode, Node: args[0], Weight: weight})
		},
	}
}

func clusterZoneCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "zone NODE [ZONE]",
		Short: "Stage a change to a node's zone",
		Long: `Stage a topology change that assigns a node to another zone. The rebalance redistributes replicas
across the zones. Without ZONE, the command uses the --zone setting that the node was started with.
Restarting a node with a different --zone has no effect on the ring until you stage and apply this
topology change.`,
		Example: `  starling cluster zone n3
  starling cluster zone n3 rack2`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			return stageChange(cmd.Context(), env,
				client.RingChange{Kind: client.MoveNode, Node: args[0], Zone: strings.Join(args[1:], "")})
		},
	}
}

func clusterPartitionsCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "partitions COUNT",
		Short: "Stage an increase in the number of partitions",
		Long: `Stage a topology change that splits the ring into COUNT partitions. COUNT must be a power of two.
More partitions spread data more evenly in a large cluster. The split moves no data and cannot be
combined with other changes. The number of partitions cannot be reduced later.`,
		Example: `  starling cluster partitions 512`,
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			count, err := strconv.Atoi(args[0])
			if err != nil || count < 1 {
				return cmdenv.Usagef("invalid partition count %q: must be a power of two, such as 512", args[0])
			}
			return stageChange(cmd.Context(), env, client.RingChange{Kind: client.SplitPartitions, Partitions: count})
		},
	}
}

func clusterReplicasCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "replicas BUCKET N|DATACENTER=N,...",
		Short: "Stage a change to a bucket's replication factor",
		Long: `Stage a topology change that sets the replication factor (N) of a bucket. N must be 1 to 7 and
cannot exceed the number of nodes. Reads and writes keep their guarantees while the new owners
stream the data. Numeric R and W settings of the bucket stay the same, whereas consistency levels
such as quorum adapt to the new N.

If a bucket has a low N only because the cluster had too few nodes, a join raises it. To keep the
low N instead, give it as N. That takes effect at once, and stages nothing.

By default, replicas are spread evenly across datacenters. Use DATACENTER=N to set the number of
replicas per datacenter; a datacenter that you omit holds none. A node's datacenter is the part of
its zone before the slash. Each datacenter needs at least one node for each of its replicas.
The counts can add up to 15, in at most 7 datacenters.`,
		Example: `  starling cluster replicas carts 5
  starling cluster replicas carts eu=3,us=2`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			n, datacenters, err := cmdflag.ParseReplicas(args[1])
			if err != nil {
				return err
			}
			return stageChange(cmd.Context(), env,
				client.RingChange{Kind: client.ResizeBucket, Bucket: args[0], N: n, Datacenters: datacenters})
		},
	}
}

func clusterUnstageCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "unstage [NODE...]",
		Short: "Discard staged changes",
		Long: `Discard the staged changes for the given nodes. If you omit NODE, all staged changes are discarded.
Use the name "partitions" to discard a change to the partition count, and "bucket/NAME" to discard a
change to the replication factor of a bucket.`,
		Example: `  starling cluster unstage
  starling cluster unstage n6`,
		RunE: func(cmd *cobra.Command, args []string) error {
			return stageChanges(cmd.Context(), env, client.Staging{Withdraw: args, WithdrawAll: len(args) == 0})
		},
	}
}

// changePerNode returns a copy of change for each node.
func changePerNode(change client.RingChange, nodes []string) []client.RingChange {
	out := make([]client.RingChange, len(nodes))
	for i, node := range nodes {
		out[i] = change
		out[i].Node = node
	}
	return out
}

func stageChange(ctx context.Context, env *cmdenv.Env, change client.RingChange) error {
	return stageChanges(ctx, env, client.Staging{Changes: []client.RingChange{change}})
}

func stageChanges(ctx context.Context, env *cmdenv.Env, s client.Staging) error {
	return env.WithClient(ctx, func(c *client.Client) error {
		var before []client.RingChange
		if len(s.Changes) > 0 {
			if r, err := c.DescribeRing(ctx); err == nil {
				before = r.Staged
			}
		}
		staged, err := c.StageChanges(ctx, s)
		if err != nil {
			return err
		}
		if err := showStagingResult(env, staged); err != nil || env.Output == cmdenv.JSON {
			return err
		}
		for _, replaced := range supersededChanges(before, staged) {
			env.Notef("Warning: replaced the staged change \"%s\". Each node can have only one staged change.",
				humanize.RingChange(replaced))
		}
		return nil
	})
}

// supersededChanges returns the staged changes that were replaced by a different change for the
// same node. before and after list the staged changes before and after a staging request.
func supersededChanges(before, after []client.RingChange) (replaced []client.RingChange) {
	for _, b := range before {
		if b.Node != "" && slices.ContainsFunc(after,
			func(c client.RingChange) bool {
				return c.Node == b.Node && humanize.RingChange(c) != humanize.RingChange(b)
			}) {
			replaced = append(replaced, b)
		}
	}
	return replaced
}

// stageJoinOfConnectedNode stages the addition of the node at --addr. That node is not a member
// yet, and only members can stage changes. The function therefore asks the node for the members'
// addresses, and sends the request to a member.
func stageJoinOfConnectedNode(ctx context.Context, env *cmdenv.Env, change client.RingChange) error {
	var members []string
	s, err := localStatus(ctx, env)
	if err != nil {
		return err
	}
	for _, n := range s.Nodes {
		if n.ID == s.Node {
			change.Node = n.ID.String()
		} else if n.Liveness == client.Alive && n.ClientAddr != "" {
			members = append(members, n.ClientAddr)
		}
	}
	if len(members) == 0 {
		return cmdenv.Usagef("cluster join: the node at %s has not discovered any other node; "+
			"start it with --join set to the gossip address of a member", env.Addr)
	}
	c, err := env.ConnectTo(ctx, members...)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // Close never fails
	staged, err := c.StageChanges(ctx, client.Staging{Changes: []client.RingChange{change}})
	if err != nil {
		return err
	}
	return showStagingResult(env, staged)
}

// localStatus returns the cluster status as seen by the node that the client connects to.
func localStatus(ctx context.Context, env *cmdenv.Env) (s *client.Status, err error) {
	err = env.WithClient(ctx, func(c *client.Client) (err error) {
		s, err = c.Status(ctx, client.LocalOnly())
		return err
	})
	return s, err
}
