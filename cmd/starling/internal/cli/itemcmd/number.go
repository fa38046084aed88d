package itemcmd

import (
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
)

func numberCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "number",
		Short: "Update atomic numbers in a linearizable bucket",
		Long: `Update atomic numbers in a linearizable bucket. A number is an item whose value is a 64-bit decimal
integer, and a missing item counts as 0. Each update is applied exactly once, even if clients update
the number concurrently or a request is retried. To read a number, use starling get.

An update returns the new value and can have a condition, but needs a majority of the replicas. To
count events on both sides of a network partition, use starling counter, which needs a bucket with
the conflict policy counter.`,
		Example: `  starling bucket create stock --conflict linearizable
  starling number add apples 10 -b stock
  starling number subtract apples 3 -b stock --if-at-least 3`,
	}
	cmd.AddCommand(numberUpdateCommand(env, "add", "Atomically add N to a number", 1),
		numberUpdateCommand(env, "subtract", "Atomically subtract N from a number", -1))
	return cmd
}

func numberUpdateCommand(env *cmdenv.Env, name, short string, sign int64) *cobra.Command {
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:   name + " KEY N",
		Short: short,
		Long: short + ` and print the new value. The bucket must be linearizable.
In a bucket with the conflict policy counter, use starling counter.

The exit code is 7 if the --if-at-least condition is not met or the item's value is not an integer.`,
		Example: fmt.Sprintf(`  starling number %[1]s apples 1 -b stock
  starling number %[1]s apples 3 -b stock --if-at-least 3
  starling number %[1]s requests:ann 1 -b limits --ttl 1m --keep-ttl`, name),
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			n, err := parseDelta(args[1], sign)
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				added, err := c.Add(ctx, f.bucket, key, n, opts...)
				if err != nil {
					return err
				}
				return showCounterResult(env, &f, added)
			})
		},
	}
	f.addItemFlags(cmd)
	f.addTTLFlags(cmd)
	f.addConditionFlags(cmd)
	f.addContextFlag(cmd)
	f.addExplainFlag(cmd)
	return cmd
}

// parseDelta parses the argument N, and multiplies it by sign, which is 1 or -1.
func parseDelta(arg string, sign int64) (int64, error) {
	n, err := parseNumber(arg)
	if err == nil && n == math.MinInt64 && sign < 0 {
		err = fmt.Errorf("cannot subtract %d: negating this number overflows a 64-bit integer", n)
	}
	if err != nil {
		return 0, cmdenv.Usagef("N: %w", err)
	}
	return sign * n, nil
}

func showCounterResult(env *cmdenv.Env, f *requestFlags, added *client.Added) error {
	env.CommandResponse = added
	sum := &added.Number
	// A zero Dot means that the update was applied, but its resulting value is no longer known.
	if added.Dot == (client.Dot{}) {
		sum = nil
		env.Notef("The number was updated, but another client has since changed it. " +
			"Run starling get to read its current value.")
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(render.CounterResult{
			Number: sum, WriteResult: render.NewWriteResult(f.bucket, added.Written),
		})
	}
	if sum != nil {
		fmt.Fprintln(env.Stdout, *sum)
	}
	return explainOnStderr(env, added.Explain)
}
