package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

func (a *app) touchCommand() *cobra.Command {
	f := callFlags{app: a}
	var ttl lifetime
	cmd := &cobra.Command{
		Use:   "touch KEY",
		Short: "Give a value a new time to live",
		Long: `Give a value a new time to live, counted from now. The value stays as it is, and a concurrent set or
delete is not undone. Like get, it fails if the item has no value or has siblings.`,
		Example: `  starling touch session:7f3a --ttl 30m
  starling touch session:7f3a --ttl none`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !ttl.set() {
				return misused("--ttl is missing: give a duration such as 30m, or %s", noLifetime)
			}
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				var touched *client.Updated
				if ttl.none {
					touched, err = c.Persist(ctx, f.bucket, key, opts...)
				} else {
					touched, err = c.Touch(ctx, f.bucket, key, ttl.time, opts...)
				}
				if err != nil {
					return err
				}
				return a.showWritten(&f, key, "touched", touched.Written)
			})
		},
	}
	f.item(cmd)
	f.read(cmd)
	f.write(cmd)
	f.trace(cmd)
	cmd.Flags().Var(&ttl, "ttl", "time until the value expires, such as 90s or 7d, or none")
	return cmd
}
