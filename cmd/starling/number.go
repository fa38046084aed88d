package main

import (
	"context"
	"fmt"
	"math"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

func (a *app) numberCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "number",
		Short: "Count in items of linear buckets",
		Long: `Count in items of linear buckets. The value is a whole number, written in decimal digits; an absent item counts as 0.
However many clients add at the same time, each addition counts once, also if it is sent again.`,
		Example: `  starling bucket create stock --conflict linear
  starling number add apples 10 -b stock
  starling number subtract apples 3 -b stock --if-at-least 3`,
	}
	cmd.AddCommand(a.addingCommand("add", "Add to a number", 1), a.addingCommand("subtract", "Subtract from a number", -1))
	return cmd
}

func (a *app) addingCommand(name, short string, sign int64) *cobra.Command {
	f := callFlags{app: a}
	cmd := &cobra.Command{
		Use:   name + " KEY N",
		Short: short,
		Long:  short + `, and show the sum. Exit code 7: the item is not as --if-at-least wants it, or has no number.`,
		Example: fmt.Sprintf(`  starling number %[1]s visits 1 -b counts
  starling number %[1]s apples 3 -b stock --if-at-least 3
  starling number %[1]s requests:ann 1 -b limits --ttl 1m --keep-ttl`, name),
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			n, err := parseNumber(args[1])
			if err == nil && n == math.MinInt64 && sign < 0 {
				err = fmt.Errorf("%d is too low to be subtracted", n)
			}
			if err != nil {
				return misused("N: %w", err)
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				added, err := c.Add(ctx, f.bucket, key, sign*n, opts...)
				if err != nil {
					return err
				}
				return a.showAdded(&f, added)
			})
		},
	}
	f.item(cmd)
	f.expiring(cmd)
	cmd.Flags().StringVar(&f.condition.least, "if-at-least", "", "change it only if it is not lower than this"+ifNot)
	return cmd
}

// summed is what an addition made of a number. The number is nil if others have written the item before the answer came.
type summed struct {
	Number *int64
	written
}

func (a *app) showAdded(f *callFlags, added *client.Added) error {
	a.answer = added
	sum := &added.Number
	if added.Dot == (client.Dot{}) {
		sum = nil
		a.note("The number was changed, but others have written it since: starling get shows what it is.")
	}
	if a.output == outputJSON {
		return a.writeJSON(summed{sum, written{f.bucket, added.Dot.HLC.Time(), added.Dot, added.Written}})
	}
	if sum == nil {
		return nil
	}
	_, err := fmt.Fprintln(a.stdout, *sum)
	return err
}
