package diagcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	// topInterval is the time between refreshes, and the shortest period that a report covers.
	topInterval = 2 * time.Second
	maxTopLimit = 100
)

// topOptions holds the flags of starling top.
type topOptions struct {
	bucket, sortBy string
	limit          uint
	once           bool
}

func topCommand(env *cmdenv.Env) *cobra.Command {
	var o topOptions
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the busiest buckets, users and keys",
		Long: `Show the busiest buckets, users and keys of the cluster, and its largest partition keys. On a
terminal, the view refreshes every two seconds until you press q or Ctrl-C. Otherwise, or with
--once or -o json, the command measures for two seconds and prints one report.

Rates cover up to the last ten seconds. Each item of a batch or transaction counts as one request.
The rates of keys are estimates from a sample. For a bucket or key, TOP USER made the most requests.
The JSON lists hold both the leaders by requests and the leaders by bytes.

The command requires the view permission. A key that you may not read appears as its ring token.`,
		Example: `  starling top
  starling top --bucket sessions --sort bytes
  starling top -o json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.sortBy != "requests" && o.sortBy != "bytes" {
				return cmdenv.Usagef("--sort must be requests or bytes, but is %q", o.sortBy)
			}
			if o.limit < 1 || o.limit > maxTopLimit {
				return cmdenv.Usagef("--limit must be from 1 to %d, but is %d", maxTopLimit, o.limit)
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error { return o.run(cmd.Context(), env, c) })
		},
	}
	cmd.Flags().StringVarP(&o.bucket, "bucket", "b", "", "show only this bucket")
	cmd.Flags().StringVar(&o.sortBy, "sort", "requests", "rank by requests or by bytes")
	cmd.Flags().UintVar(&o.limit, "limit", 10, "maximum number of entries in each ranking")
	cmd.Flags().BoolVar(&o.once, "once", false, "print one report, even on a terminal")
	return cmd
}

func (o topOptions) run(ctx context.Context, env *cmdenv.Env, c *client.Client) error {
	if _, _, isScreen := env.ScreenSize(); isScreen && !o.once && env.Output != cmdenv.JSON {
		return o.follow(ctx, env, c)
	}
	t, err := o.fetch(ctx, c)
	if err != nil {
		return err
	}
	if len(t.Missing) > 0 {
		env.Notef("%s", missingLoadNote(t))
	}
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(render.NewTop(t))
	}
	_, err = env.Stdout.WriteString(formatTop(t, int(o.limit)))
	return err
}

// follow redraws the report until the user interrupts it. Once it has shown a report, it outlasts outages.
func (o topOptions) follow(ctx context.Context, env *cmdenv.Env, c *client.Client) error {
	const tables, otherLines = 4, 11
	ctx, restore := env.WithQuitKeys(ctx)
	defer restore()
	for first := true; ; first = false {
		t, err := o.fetch(ctx, c)
		var text string
		switch {
		case ctx.Err() != nil:
			return nil
		case err == nil:
			_, rows, _ := env.ScreenSize()
			text = formatTop(t, min(int(o.limit), max(1, (rows-otherLines)/tables)))
			if len(t.Missing) > 0 {
				text = missingLoadNote(t) + "\n" + text
			}
		case first, errors.Is(err, client.ErrPermission), errors.Is(err, client.ErrUnknownBucket):
			return err
		default:
			text = "Failed to refresh; retrying.\n" + err.Error()
		}
		if err := env.Redraw(text); err != nil {
			return err
		}
		workers.Sleep(ctx, topInterval)
	}
}

// fetch returns a report in the order that --sort selects.
func (o topOptions) fetch(ctx context.Context, c *client.Client) (*client.Top, error) {
	t, err := c.Top(ctx, client.TopScope{Bucket: o.bucket, Limit: o.limit, Largest: true, MinWindow: topInterval})
	if err == nil && o.sortBy == "bytes" {
		for _, entries := range [][]client.TopEntry{t.Buckets, t.Users, t.Keys} {
			slices.SortStableFunc(entries, func(a, b client.TopEntry) int { return cmp.Compare(b.ByteRate, a.ByteRate) })
		}
	}
	return t, err
}

func missingLoadNote(t *client.Top) string {
	return "No data from " + strings.Join(t.Missing, ", ") + ": requests received there are not shown."
}

// formatTop formats a report with up to the given number of rows in each table. The columns of unbounded
// width come last, so that a narrow terminal crops only names.
func formatTop(t *client.Top, rows int) string {
	var text strings.Builder
	w := bufio.NewWriter(&text)
	fmt.Fprintf(w, "%s requests/s (%s writes/s) and %s/s in the last %s\n", humanize.Rate(t.Total.RequestRate),
		humanize.Rate(t.Total.WriteRate), humanize.ByteRate(t.Total.ByteRate), t.Window.Round(time.Second))
	write := func(table *render.Table) {
		if table.NumPendingRows() > 0 {
			fmt.Fprintln(w)
			table.Write(w, nil)
		}
	}
	writeLoad := func(entries []client.TopEntry, names []string, cells func(client.TopEntry) []any) {
		table := render.NewTable(append([]string{"REQUESTS/S", " SHARE", "WRITES/S", "   BYTES/S"}, names...)...)
		for _, e := range entries[:min(len(entries), rows)] {
			table.Add(append([]any{
				humanize.Rate(e.RequestRate), humanize.RequestShare(t, e), humanize.Rate(e.WriteRate),
				humanize.ByteRate(e.ByteRate),
			}, cells(e)...)...)
		}
		write(table.AlignRight(0, 1, 2, 3))
	}
	writeLoad(t.Buckets, []string{"BUCKET", "TOP USER"}, func(e client.TopEntry) []any {
		return []any{humanize.TopBucket(e), humanize.TopUser(e)}
	})
	writeLoad(t.Users, []string{"USER"}, func(e client.TopEntry) []any { return []any{humanize.TopUser(e)} })
	writeLoad(t.Keys, []string{"BUCKET", "TOP USER", "KEY"}, func(e client.TopEntry) []any {
		return []any{humanize.TopBucket(e), humanize.TopUser(e), humanize.TopKey(e.TopKey)}
	})
	largest := render.NewTable("      SIZE", "ITEMS", "BUCKET", "LARGEST PARTITION KEYS").AlignRight(0, 1)
	for _, k := range t.Largest[:min(len(t.Largest), rows)] {
		largest.Add(humanize.Bytes(k.Bytes), k.Items, humanize.Printable([]byte(k.Bucket)), humanize.TopKey(k.TopKey))
	}
	write(largest)
	_ = w.Flush() // writing to a Builder cannot fail
	return text.String()
}
