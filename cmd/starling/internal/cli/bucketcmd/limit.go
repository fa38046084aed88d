package bucketcmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

func bucketLimitCommand(env *cmdenv.Env) *cobra.Command {
	each, total := cmdflag.SizeLimit(config.ParseBytes), cmdflag.SizeLimit(config.ParseBytes)
	cmd := &cobra.Command{
		Use:   "limit [BUCKET]",
		Short: "Set or list size limits that only an administrator can change",
		Long: `Limit the size of the present and future buckets that match BUCKET, which is a name or a prefix
followed by *. The most specific --max-bytes applies, and every --total-bytes. A limit that you omit
keeps its value. Changes require the admin permission.

Without flags, the command lists the limits of BUCKET, or all limits. -o raw prints only the patterns.`,
		Example: `  starling bucket limit 'acme-*' --max-bytes 10GiB --total-bytes 100GiB
  starling bucket limit`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			change := client.BucketLimitChange{
				MaxBytes: each.Value, NoMaxBytes: each.None, TotalBytes: total.Value, NoTotalBytes: total.None,
			}
			isChange := change != client.BucketLimitChange{}
			if isChange && len(args) == 0 {
				return cmdenv.Usagef("bucket limit: --max-bytes and --total-bytes require a bucket name or pattern")
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				if !isChange {
					return listLimits(cmd.Context(), env, c, args)
				}
				limit, err := c.SetBucketLimit(cmd.Context(), args[0], change)
				if err != nil {
					return err
				}
				return showLimits(env, limit)
			})
		},
	}
	cmd.Flags().Var(&each, "max-bytes", "maximum size of each bucket, such as 10GiB, or none")
	cmd.Flags().Var(&total, "total-bytes", "maximum size of all matching buckets together, or none")
	return cmd
}

// listLimits prints the limits of the pattern in args, or all limits if args is empty.
func listLimits(ctx context.Context, env *cmdenv.Env, c *client.Client, args []string) error {
	r, err := c.Ring(ctx)
	if err != nil {
		return err
	}
	if len(args) == 0 {
		return showLimits(env, r.BucketLimits...)
	}
	if i := slices.IndexFunc(r.BucketLimits, func(l client.BucketLimit) bool { return l.Pattern == args[0] }); i >= 0 {
		return showLimits(env, r.BucketLimits[i])
	}
	return showLimits(env, client.BucketLimit{Pattern: args[0]})
}

func showLimits(env *cmdenv.Env, limits ...client.BucketLimit) error {
	switch env.Output {
	case cmdenv.JSON:
		objects := make([]any, len(limits))
		for i, l := range limits {
			objects[i] = render.JSONValue(l)
		}
		return render.EncodeJSON(env.Stdout, map[string]any{"limits": objects})
	case cmdenv.Raw:
		for _, l := range limits {
			fmt.Fprintln(env.Stdout, l.Pattern)
		}
		return nil
	}
	t := render.NewTable("PATTERN", "EACH", "TOTAL").AlignRight(1, 2)
	for _, l := range limits {
		t.Add(humanize.Printable([]byte(l.Pattern)), formatSize(l.MaxBytes, "none"), formatSize(l.TotalBytes, "none"))
	}
	t.Write(env.Stdout, nil)
	return nil
}
