package itemcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
)

func touchCommand(env *cmdenv.Env) *cobra.Command {
	f := requestFlags{env: env}
	var ttl cmdflag.TTL
	cmd := &cobra.Command{
		Use:   "touch KEY",
		Short: "Change the time to live (TTL) of an item",
		Long: `Change the time to live (TTL) of an item. The new TTL counts from now. The command does not change
the value and never undoes a concurrent write or delete. It fails if the item does not exist or has
siblings.`,
		Example: `  starling touch session:7f3a --ttl 30m
  starling touch session:7f3a --ttl none`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !ttl.IsSet() {
				return cmdenv.Usagef("--ttl is required: specify a duration such as 30m, or %s", cmdflag.NoTTL)
			}
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				stored, err := toStoredKey(ctx, c, f.bucket, key)
				if err != nil {
					return err
				}
				var touched *client.Updated
				if ttl.None {
					touched, err = c.Persist(ctx, f.bucket, stored, opts...)
				} else {
					touched, err = c.Touch(ctx, f.bucket, stored, ttl.Duration, opts...)
				}
				if errors.Is(err, client.ErrNotFound) && env.Output != cmdenv.JSON {
					return fmt.Errorf("touch %s in bucket %s: %w", key, f.printableBucket(), client.ErrNotFound)
				}
				if errors.Is(err, client.ErrSiblings) {
					return fmt.Errorf("%w; run starling get to see how to resolve the siblings", err)
				}
				if err != nil {
					return err
				}
				return showWriteResult(env, &f, key, "touched", touched.Written)
			})
		},
	}
	f.addItemFlags(cmd)
	f.AddReadFlags(cmd)
	f.AddWriteFlags(cmd)
	f.addExplainFlag(cmd)
	f.addFenceFlag(cmd)
	cmd.Flags().Var(&ttl, "ttl", "new time to live, such as 90s or 7d (\"none\" disables expiration)")
	return cmd
}
