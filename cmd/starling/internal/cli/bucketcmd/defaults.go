package bucketcmd

import (
	"cmp"
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func bucketDefaultsCommand(env *cmdenv.Env) *cobra.Command {
	var f bucketFlags
	var reset bool
	cmd := &cobra.Command{
		Use:   "defaults",
		Short: "Show or change the placement, R and W of new buckets",
		Long: `Show or change the settings that a new bucket gets if its creator omits them. They also apply to
DynamoDB tables and to the buckets that import creates. Linearizable buckets take only the placement.
Existing buckets do not change. Settings that you omit keep their current values.`,
		Example: `  starling bucket defaults
  starling bucket defaults --replicas eu=3,us=3 -r local_quorum -w local_quorum
  starling bucket defaults --reset`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			var defaults client.BucketDefaults
			if !reset {
				r, err := c.Ring(ctx)
				if err != nil {
					return err
				}
				defaults = r.BucketDefaults
			}
			if err := f.applyTo(&defaults); err != nil {
				return err
			}
			if reset || cmp.Or(f.replicas, f.r, f.w) != "" {
				if err := c.SetBucketDefaults(ctx, defaults); err != nil {
					return err
				}
			}
			return showDefaults(env, defaults)
		}),
	}
	cmd.Flags().StringVarP(&f.replicas, "replicas", "n", "", "replication factor (N), or counts such as eu=3,us=3")
	f.addLevelFlags(cmd)
	cmd.Flags().BoolVar(&reset, "reset", false, "return the omitted settings to their built-in values")
	return cmd
}

// applyTo overwrites the defaults for which a flag is set.
func (f *bucketFlags) applyTo(d *client.BucketDefaults) error {
	change, _, err := f.parse()
	if err != nil {
		return err
	}
	d.R = cmp.Or(change.R, d.R)
	d.W = cmp.Or(change.W, d.W)
	if f.replicas != "" {
		d.N, d.Datacenters, err = cmdflag.ParseReplicas(f.replicas)
	}
	return err
}

func showDefaults(env *cmdenv.Env, d client.BucketDefaults) error {
	const builtInReplicas = 3
	d.N = cmp.Or(d.N, builtInReplicas)
	d.R = cmp.Or(d.R, client.Quorum)
	d.W = cmp.Or(d.W, client.Quorum)
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(d)
	}
	t := render.NewTable("N", "R", "W")
	t.Add(humanize.Replicas(d.N, d.Datacenters), d.R, d.W)
	t.Write(env.Stdout, nil)
	return nil
}
