package itemcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

// validateQueryArgs validates the arguments of the query command: a bucket followed by one partition key.
// With --index, the bucket is followed by any number of field values instead.
func validateQueryArgs(cmd *cobra.Command, args []string) error {
	if cmd.Flags().Changed("index") {
		return cobra.MinimumNArgs(1)(cmd, args)
	}
	return cobra.ExactArgs(2)(cmd, args)
}

func (f *requestFlags) queryIndex(cmd *cobra.Command, index string, args []string, r client.Range) error {
	q := client.IndexRange{Equal: args[1:], Prefix: string(r.Prefix), Limit: r.Limit, Reverse: r.Reverse, KeysOnly: r.KeysOnly}
	if r.From != nil {
		q.From = &client.IndexBound{Value: string(r.From)}
	}
	if r.To != nil {
		q.To = &client.IndexBound{Value: string(r.To)}
	}
	return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
		l := pagePrinter{env: f.env, bucket: args[0], showPartitionKeys: true, showValues: !r.KeysOnly}
		return l.show(c.Indexes(args[0]).Query(ctx, index, q, opts...))
	})
}
