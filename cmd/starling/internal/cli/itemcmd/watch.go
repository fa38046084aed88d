package itemcmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// Keywords that watch --from accepts in addition to a time.
const (
	fromNow       = "now"
	fromBeginning = "beginning"
)

func watchCommand(env *cmdenv.Env) *cobra.Command {
	var from, prefix string
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:   "watch BUCKET",
		Short: "Stream the change feed of a bucket",
		Long: `Stream the change feed of a bucket until you press Ctrl-C. Each change appears about one second
after the write. The change feed requires continuous backup (see starling backup enable).

Delivery is at least once: for every acknowledged write, the feed includes that write or a later one
that replaced it. An item may appear more than once. With -o json, the output also contains
checkpoint lines with an "until" timestamp, which means that all changes before that time have been
delivered. To resume the feed, pass that time to --from within 24 hours. The exit code is 7 if the
requested changes are no longer retained.

--from beginning prints all existing items first. The consistency flags apply only to that scan.`,
		Example: `  starling watch carts
  starling watch carts --prefix user:42 -o json
  starling watch carts --from 2026-05-04T12:03:06Z -o json
  starling watch carts --from beginning -o json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := watchOptions(from, prefix)
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				s := &changePrinter{
					env: env, bucket: args[0], table: render.NewTable("TIME", "PARTITION KEY", "SORT KEY", "VALUE"),
				}
				return s.show(ctx, c, o, opts)
			})
		},
	}
	cmd.Flags().StringVar(&from, "from", fromNow,
		"where to start: now, beginning, a time such as 2026-05-04T12:03:06Z, or an age such as 5m")
	cmd.Flags().StringVar(&prefix, "prefix", "", "show only items whose partition key has this prefix")
	f.AddReadFlags(cmd)
	return cmd
}

func watchOptions(from, prefix string) (o client.WatchOptions, err error) {
	o.Prefix = []byte(prefix)
	switch from {
	case fromNow:
	case fromBeginning:
		o.Beginning = true
	default:
		if o.From, err = cmdflag.ParseTime(from, time.Now()); err != nil {
			return o, cmdenv.Usagef("--from: %w; %s and %s are also accepted", err, fromNow, fromBeginning)
		}
	}
	return o, nil
}

// changePrinter prints changes as they arrive.
type changePrinter struct {
	env    *cmdenv.Env
	bucket string
	table  *render.Table
	// checkpoint is the time before which all changes in the feed have been received.
	checkpoint time.Time
}

func (s *changePrinter) show(ctx context.Context, c *client.Client, o client.WatchOptions, opts []client.CallOption) error {
	for changes, err := range c.Watch(ctx, s.bucket, o, opts...) {
		if err != nil && ctx.Err() != nil { // interrupted by the user
			if !s.checkpoint.IsZero() {
				s.env.FlushNotef("To resume the change feed, use --from %s", s.checkpoint.UTC().Format(time.RFC3339))
			}
			return nil
		}
		if err != nil {
			return err
		}
		if err := s.printChanges(changes); err != nil {
			return err
		}
	}
	return nil
}

func (s *changePrinter) printChanges(changes client.Changes) error {
	for _, e := range changes.Events {
		if err := s.printEvent(e); err != nil {
			return err
		}
	}
	if !changes.Until.IsZero() {
		s.checkpoint = changes.Until
		if s.env.Output == cmdenv.JSON {
			if err := s.env.WriteJSON(map[string]string{"until": s.checkpoint.UTC().Format(time.RFC3339)}); err != nil {
				return err
			}
		}
	}
	s.table.Write(s.env.Stdout, nil)
	return s.env.Stdout.Flush()
}

func (s *changePrinter) printEvent(e client.Event) error {
	switch s.env.Output {
	case cmdenv.JSON:
		return s.env.WriteJSON(render.NewItem(s.bucket, e.Key, e.Versions, client.Context{}, true))
	case cmdenv.Raw:
		_, err := s.env.Stdout.Write(render.ValueLines(e.Versions))
		return err
	}
	for _, v := range e.Versions {
		if v.Tombstone && render.CountValues(e.Versions) > 0 {
			continue // the item still has a value that was written concurrently with the delete
		}
		s.table.Add(humanize.Time(v.Time()), humanize.Printable(e.Key.Partition),
			humanize.Printable(e.Key.Sort), valueCell(v))
	}
	return nil
}
