package itemcmd

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// rangeDeleteFlags holds the flags that make "starling delete" delete a range of sort keys.
type rangeDeleteFlags struct {
	all              bool
	from, to, prefix cmdflag.Filter
	resume           string
}

// singleDeleteFlags lists the flags of "starling delete" that a range delete rejects.
var singleDeleteFlags = []string{
	"sort", "context", "explain", "session", "fence", "if-absent", "if-present", "if-version", "if-value", "if-at-least",
}

func (d *rangeDeleteFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&d.all, "all", false, "delete all items of the partition key")
	flags.Var(&d.prefix, "prefix", "delete the items whose sort key has this prefix")
	flags.Var(&d.from, "from", "delete the items from this sort key (inclusive)")
	flags.Var(&d.to, "to", "delete the items up to this sort key (inclusive)")
	flags.StringVar(&d.resume, "resume", "", "continue the interrupted range delete that printed this `TOKEN`")
}

func (d *rangeDeleteFlags) isSet(cmd *cobra.Command) bool {
	return d.all || slices.ContainsFunc([]string{"prefix", "from", "to", "resume"}, cmd.Flags().Changed)
}

func (d *rangeDeleteFlags) parse(cmd *cobra.Command) (r client.RangeDelete, err error) {
	if i := slices.IndexFunc(singleDeleteFlags, cmd.Flags().Changed); i >= 0 {
		return r, cmdenv.Usagef("--%s applies to a single item, not to a range", singleDeleteFlags[i])
	}
	bound := func(name string, filter *cmdflag.Filter) []byte {
		value, filterErr := filter.Bytes(name, "to delete all items, use --all")
		err = cmp.Or(err, filterErr)
		return value
	}
	r.Prefix = bound("--prefix", &d.prefix)
	r.From = bound("--from", &d.from)
	r.To = bound("--to", &d.to)
	if err != nil {
		return r, err
	}
	if isBounded := r.Prefix != nil || r.From != nil || r.To != nil; isBounded == d.all {
		return r, cmdenv.Usagef("specify either --all, or a range with --prefix, --from or --to")
	}
	if r.Resume, err = base64.RawURLEncoding.DecodeString(d.resume); err != nil {
		return r, cmdenv.Usagef("invalid --resume: must be the token that an interrupted delete printed")
	}
	return r, nil
}

func (d *rangeDeleteFlags) run(cmd *cobra.Command, f *requestFlags, keys []client.Key) error {
	if len(keys) > 1 {
		return cmdenv.Usagef("a range delete takes one KEY; -b selects the bucket")
	}
	if f.bucket == "" {
		return cmdenv.Usagef("--bucket is empty; to delete from the default bucket, omit it")
	}
	r, err := d.parse(cmd)
	if err != nil {
		return err
	}
	return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
		partition, err := toStoredRange(ctx, c, f.bucket, keys[0].Partition, &r.From, &r.To)
		if err != nil {
			return err
		}
		return deleteRange(ctx, f, c, partition, r, opts)
	})
}

func deleteRange(
	ctx context.Context, f *requestFlags, c *client.Client, partition []byte, r client.RangeDelete, opts []client.CallOption,
) error {
	items := func(n int64) string { return humanize.Plural(int(n), "item", "items") }
	bar := f.env.NewProgress("deleting", -1, false)
	r.Progress = func(d client.Deleted) error {
		bar.Update(d.Items, 0, items(d.Items))
		return nil
	}
	d, err := c.DeleteRange(ctx, f.bucket, partition, r, opts...)
	bar.Finish()
	if err != nil {
		if len(d.Resume) > 0 {
			f.env.FlushNotef("Stopped after deleting %s. To continue, repeat the command with --resume=%s",
				items(d.Items), base64.RawURLEncoding.EncodeToString(d.Resume))
		}
		return err
	}
	switch f.env.Output {
	case cmdenv.JSON:
		return f.env.WriteJSON(map[string]any{"bucket": f.bucket, "deleted": d.Items, "spared": d.Spared})
	case cmdenv.Raw:
	default:
		fmt.Fprintf(f.env.Stdout, "deleted %s from bucket %s\n", items(d.Items), f.printableBucket())
	}
	if d.Spared > 0 {
		f.env.FlushNotef("Kept %s written after the delete began.", items(d.Spared))
	}
	return nil
}
