package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func clusterSkipCommand(env *cmdenv.Env) *cobra.Command {
	var acceptLoss, force bool
	cmd := &cobra.Command{
		Use:   "skip NODE...",
		Short: "Unblock a rebalance or cleanup that is waiting for permanently failed nodes",
		Long: `Stop waiting for permanently failed nodes. You can skip members that the current topology change is
removing, and nodes that left the cluster but failed before handing off their hints. A skipped node
shuts down if it ever reconnects.

You need this command only if starling cluster status shows that a rebalance is waiting for such a
node, or still lists the node after the rebalance. While the node is listed, tombstone garbage
collection is blocked.

With --accept-loss, new owners also stop waiting to stream data from the skipped nodes when too
few other replicas remain. Data that was stored only on the skipped nodes is then lost.`,
		Example: `  starling cluster skip n3
  starling cluster skip n3 n4 --accept-loss`,
		Args: cobra.MinimumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if acceptLoss {
				loss, err := c.AcceptLoss(ctx, args, force)
				if err != nil {
					return err
				}
				noteLoss(env, loss)
			} else if err := c.SkipNodes(ctx, args, false, force); err != nil {
				return err
			}
			env.Notef("The cluster no longer waits for %s.", strings.Join(args, ", "))
			return nil
		}),
	}
	cmd.Flags().BoolVar(&acceptLoss, "accept-loss", false,
		"stop waiting to stream data from the skipped nodes; data stored only on those nodes is lost")
	cmd.Flags().BoolVar(&force, "force", false, "skip the nodes even if other members consider them alive")
	return cmd
}

func clusterRecoverCommand(env *cmdenv.Env) *cobra.Command {
	unsafe := false
	cmd := &cobra.Command{
		Use:   "recover --unsafe SURVIVOR...",
		Short: "Recover from the permanent loss of a majority of members",
		Long: `Recover a cluster that has permanently lost a majority of its members, and therefore cannot change
its topology or buckets. Specify all surviving members; each must be reachable. Data that was
stored only on the missing members is lost. The command first prints the share of each bucket that
has no surviving replica. Without --unsafe, it then exits with code 2 and changes nothing.

The command stages the removal of the missing members, so run starling cluster apply afterward. If
a missing member reconnects, the cluster rejects it. If the command fails partway, run it again.`,
		Example: `  starling cluster recover n1 n2 --addr 10.0.0.1:7400
  starling cluster recover --unsafe n1 n2 --addr 10.0.0.1:7400`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			nodes, err := previewRecovery(cmd.Context(), env, args)
			if !unsafe {
				if err != nil {
					env.Notef("Cannot determine how much data would be lost: %v.", err)
				}
				return cmdenv.Usagef("cluster recover: data stored only on the missing nodes will be lost; " +
					"add --unsafe to confirm that those nodes have failed permanently")
			}
			if err != nil {
				return err
			}
			loss, err := recoverCluster(cmd.Context(), env, nodes, args)
			if err != nil {
				return err
			}
			if loss != nil || hasOtherMembers(cmd.Context(), env, len(nodes)) {
				noteLoss(env, loss)
			}
			for _, n := range nodes {
				env.Notef("%s now operates without the missing nodes.", n.Name)
			}
			env.Notef("The removal of the missing nodes is staged. Next, run starling cluster plan, " +
				"then starling cluster apply.")
			return nil
		},
	}
	cmd.Flags().BoolVar(&unsafe, "unsafe", false,
		"confirm that the missing nodes, and any data stored only on them, are permanently lost")
	return cmd
}

// hasOtherMembers reports whether the ring may have members besides the survivors. If it has none, a
// repeated recovery has accepted no loss.
func hasOtherMembers(ctx context.Context, env *cmdenv.Env, survivors int) bool {
	s, err := localStatus(ctx, env)
	if err != nil {
		return true
	}
	return len(slices.DeleteFunc(s.Nodes, func(n client.NodeStatus) bool { return !n.Member })) > survivors
}

// previewRecovery prints what a recovery would lose, and returns the named survivors.
func previewRecovery(ctx context.Context, env *cmdenv.Env, survivors []string) ([]client.NodeStatus, error) {
	s, err := localStatus(ctx, env)
	if err != nil {
		return nil, err
	}
	nodes := make([]client.NodeStatus, len(survivors))
	for i, name := range survivors {
		idx := slices.IndexFunc(s.Nodes, func(n client.NodeStatus) bool {
			return n.Member && (n.Name == name || n.ID.String() == name)
		})
		if idx < 0 {
			return nil, fmt.Errorf("%s: %w: no member has this name", name, client.ErrUnknownNode)
		}
		nodes[i] = s.Nodes[idx]
	}
	return nodes, env.WithClient(ctx, func(c *client.Client) error {
		r, err := c.Ring(ctx)
		if err == nil && r.Epoch != nil {
			printLoss(env, r, nodes)
		}
		return err
	})
}

// recoverCluster recovers from the permanent loss of a majority of the members. It contacts the
// surviving members one at a time: the first produces new cluster metadata, and the others adopt
// it. The result is the record of the loss, or nil if it was not recorded.
func recoverCluster(
	ctx context.Context, env *cmdenv.Env, nodes []client.NodeStatus, survivors []string, opts ...client.CallOption,
) (*client.AcceptedLoss, error) {
	newest := &client.Recovery{}
	// Repeat until all survivors return the same Incarnation, which identifies the recovery that
	// their metadata comes from. They can differ if another recovery runs concurrently.
	for agree := false; !agree; {
		agree = true
		for i, n := range nodes {
			got, err := recoverNode(ctx, env, n, survivors, newest.Document, opts)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", n.Name, err)
			}
			agree = agree && (i == 0 || got.Incarnation == newest.Incarnation)
			if got.Incarnation >= newest.Incarnation {
				newest = got
			}
		}
	}
	return newest.Loss, nil
}

// recoverNode sends the recovery request to the survivor n. metadata is the newest cluster metadata
// that a survivor has returned so far, or nil for the first request.
func recoverNode(
	ctx context.Context, env *cmdenv.Env, n client.NodeStatus, survivors []string, metadata []byte,
	opts []client.CallOption,
) (*client.Recovery, error) {
	c, err := env.ConnectTo(ctx, n.ClientAddr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }() // Close never fails
	got, err := c.Recover(ctx, survivors, metadata, opts...)
	if err == nil && got.Node != n.ID {
		err = fmt.Errorf("the node listening on %s does not have the expected node ID", n.ClientAddr)
	}
	return got, err
}
