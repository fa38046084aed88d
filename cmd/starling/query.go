package main

import (
	"bytes"
	"context"
	"iter"
	"slices"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

func (a *app) queryCommand() *cobra.Command {
	f := callFlags{app: a}
	var from, to, prefix string
	var limit int
	var reverse bool
	cmd := &cobra.Command{
		Use:   "query BUCKET PARTITION",
		Short: "Read the items of one partition key, in the order of their sort keys",
		Long: `Read the items of one partition key, in the bytewise order of their sort keys, each version of an item on a
line of its own. -o raw prints values alone. It is no snapshot: items that are written meanwhile may appear or not.`,
		Example: `  starling query unicode 'Greek and Coptic' --from U+0391 --to U+03A9
  starling query readings sensor-7 --prefix 2026-01 --reverse --limit 1`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit < 0 {
				return misused("--limit %d is negative", limit)
			}
			r := client.Range{Prefix: []byte(prefix), Limit: limit, Reverse: reverse}
			if cmd.Flags().Changed("from") {
				r.From = []byte(from)
			}
			if cmd.Flags().Changed("to") {
				r.To = []byte(to)
			}
			partition, err := a.argument(args[1], "PARTITION")
			if err != nil {
				return err
			}
			f.bucket = args[0]
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				l := listing{app: a, bucket: f.bucket, values: true}
				return l.show(c.Query(ctx, f.bucket, partition, r, opts...))
			})
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&from, "from", "", "first sort key, inclusive")
	flags.StringVar(&to, "to", "", "last sort key, inclusive")
	flags.StringVar(&prefix, "prefix", "", "what the sort keys begin with")
	flags.IntVar(&limit, "limit", 0, "most items (0: all)")
	flags.BoolVar(&reverse, "reverse", false, "from the highest sort key down")
	f.read(cmd)
	f.trace(cmd)
	return cmd
}

func (a *app) scanCommand() *cobra.Command {
	f := callFlags{app: a}
	var limit int
	var prefix string
	var keysOnly bool
	cmd := &cobra.Command{
		Use:   "scan [BUCKET]",
		Short: "Read a whole bucket",
		Long: `Read a whole bucket, the bucket default unless another is named, in an order that is the same every time and means
nothing otherwise. It is no snapshot: items that are there throughout appear, others may. With --prefix the whole bucket
is read, too, but only what begins with it is shown: items that are read together belong under one partition key
(starling query).

-o raw prints values alone, and with --keys-only the keys, one a line; a tab stands before a sort key.`,
		Example: `  starling scan
  starling scan --keys-only -o raw
  starling scan unicode --limit 10
  starling scan unicode --keys-only -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if limit < 0 {
				return misused("--limit %d is negative", limit)
			}
			f.bucket = defaultBucket
			if len(args) > 0 {
				f.bucket = args[0]
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				l := listing{app: a, bucket: f.bucket, partition: true, values: !keysOnly}
				if prefix == "" {
					return l.show(c.Scan(ctx, f.bucket, client.ScanOptions{Limit: limit, KeysOnly: keysOnly}, opts...))
				}
				// The limit of a scan would count all.
				return l.show(beginningWith([]byte(prefix), limit, c.Scan(ctx, f.bucket, client.ScanOptions{KeysOnly: keysOnly}, opts...)))
			})
		},
	}
	cmd.Flags().StringVar(&prefix, "prefix", "", "what the partition keys begin with")
	cmd.Flags().IntVar(&limit, "limit", 0, "most items (0: all)")
	cmd.Flags().BoolVar(&keysOnly, "keys-only", false, "leave out the values")
	f.read(cmd)
	return cmd
}

// beginningWith leaves out items whose partition keys don't begin with prefix, and what is beyond the limit; 0: there is none.
func beginningWith(prefix []byte, limit int, pages iter.Seq2[client.Page, error]) iter.Seq2[client.Page, error] {
	return func(yield func(client.Page, error) bool) {
		left := limit
		for page, err := range pages {
			page.Items = slices.DeleteFunc(page.Items, func(i client.Item) bool { return !bytes.HasPrefix(i.Key.Partition, prefix) })
			if limit > 0 {
				page.Items = page.Items[:min(left, len(page.Items))]
				left -= len(page.Items)
			}
			if !yield(page, err) || limit > 0 && left == 0 {
				return
			}
		}
	}
}

// listing prints the pages of a query or a scan as they come.
type listing struct {
	app    *app
	bucket string
	// partition: show partition keys. values: show values.
	partition, values bool
	siblings          int
	table             *table
}

func (l *listing) begin() {
	header := []string{"SORT"}
	if l.partition {
		header = []string{"PARTITION", "SORT"}
	}
	if l.values {
		header = append(header, "VALUE")
	}
	l.table = newTable(header...)
}

// flush writes the rows that the table has got.
func (l *listing) flush() {
	if l.app.output == "" || l.app.output == outputTable {
		l.table.write(l.app.stdout, nil)
	}
}

func (l *listing) show(pages iter.Seq2[client.Page, error]) error {
	l.begin()
	for page, err := range pages {
		if err != nil {
			return err
		}
		if err := l.page(page); err != nil {
			return err
		}
	}
	if l.siblings > 0 && l.app.output != outputJSON {
		lines := ""
		if l.values {
			lines = ", each on a line of its own"
		}
		l.app.note("%s siblings%s; starling get shows how to resolve them.", counted(l.siblings, "item has", "items have"), lines)
	}
	return nil
}

func (l *listing) page(page client.Page) error {
	for i := range page.Items {
		if values(page.Items[i].Versions) > 1 {
			l.siblings++
		}
		if err := l.item(&page.Items[i]); err != nil {
			return err
		}
	}
	l.flush()
	if l.app.output == "" || l.app.output == outputTable {
		showExplain(l.app.stdout, page.Explain)
	} else if err := l.app.explainOnStderr(page.Explain); err != nil {
		return err
	}
	// What has come is shown before the next page is waited for.
	return l.app.stdout.Flush()
}

func (l *listing) item(item *client.Item) error {
	switch l.app.output {
	case outputJSON:
		return l.app.writeJSON(newJSONItem(l.bucket, item.Key, item.Versions, item.Context, l.values))
	case outputRaw:
		if l.values {
			_, err := l.app.stdout.Write(valueLines(item.Versions))
			return err
		}
		return l.rawKey(item.Key)
	}
	for _, v := range item.Versions {
		if v.Tombstone && values(item.Versions) > 0 {
			continue // what others wrote beside a delete is there
		}
		cells := []any{printable(item.Key.Sort)}
		if l.partition {
			cells = []any{printable(item.Key.Partition), printable(item.Key.Sort)}
		}
		if l.values {
			cells = append(cells, valueCell(v))
		}
		l.table.add(cells...)
		if !l.values {
			break
		}
	}
	return nil
}

// rawKey writes a key on a line of its own, byte for byte: the partition key and, behind a tab, the sort key if there is one.
func (l *listing) rawKey(key client.Key) error {
	line := slices.Clone(key.Partition)
	if len(key.Sort) > 0 {
		line = append(append(line, '\t'), key.Sort...)
	}
	_, err := l.app.stdout.Write(append(line, '\n'))
	return err
}
