package clustercmd

import (
	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

func selfHealingExpendableCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "expendable BUCKET",
		Short: "Let self-healing give up writes to a bucket",
		Long: `Mark a bucket as expendable, so that it does not keep self-healing from replacing or removing dead
members. The bucket can then lose the writes that only those members hold. With one replica, it loses all
of their items. starling cluster history lists each such loss.

The command requires the admin permission. A linearizable bucket cannot be expendable.`,
		Example: `  starling cluster self-healing expendable cache`,
		Args:    cobra.ExactArgs(1),
		RunE:    setExpendableRunE(env, true),
	}
}

func selfHealingProtectCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "protect BUCKET",
		Short: "Stop treating a bucket as expendable",
		Long: `Remove the mark of an expendable bucket. A rebalance that has begun continues; to stop it, run
starling cluster abort.`,
		Example: `  starling cluster self-healing protect cache`,
		Args:    cobra.ExactArgs(1),
		RunE:    setExpendableRunE(env, false),
	}
}

func setExpendableRunE(env *cmdenv.Env, expendable bool) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		return env.WithClient(cmd.Context(), func(c *client.Client) error {
			h, err := c.SetExpendable(cmd.Context(), args[0], expendable)
			if err != nil {
				return err
			}
			return showSelfHealing(env, h)
		})
	}
}
