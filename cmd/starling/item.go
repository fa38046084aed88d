package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
)

func (a *app) setCommand() *cobra.Command {
	f := callFlags{app: a}
	cmd := &cobra.Command{
		Use:   "set KEY VALUE",
		Short: "Store a value in place of all that is there",
		Long: `Store a value in place of all that is there. A VALUE of - is all of stdin, byte for byte; so is a KEY of -.

With --ttl the value expires: reads find nothing from then on. In a linear bucket (starling bucket create
--conflict linear) --if-absent and its relatives write only if the item is as you want it.`,
		Example: `  starling set greeting hello
  starling set cart:42 '{"apples": 2}' -w all --explain
  starling set photo --file photo.jpg
  starling set session:7f3a '{"user": 42}' --ttl 10m
  starling set user:ann '{"plan": "free"}' -b accounts --if-absent`,
	}
	a.storing(cmd, &f, (*client.Client).Set)
	f.readFirst(cmd)
	return cmd
}

func (a *app) putCommand() *cobra.Command {
	f := callFlags{app: a}
	cmd := &cobra.Command{
		Use:   "put KEY VALUE",
		Short: "Store a value beside those that it has not seen",
		Long: `Store a value beside those that it has not seen. A VALUE of - is all of stdin, byte for byte; so is a KEY of -.

Without --context the value becomes a sibling of whatever is there: starling set replaces it. With the
context that a get printed it replaces just what that get has shown, so that no other writer's value is lost.

With --ttl the value expires: reads find nothing from then on. It is counted from when a node dates the write.`,
		Example: `  starling put cart:42 '{"apples": 2}' --context CONTEXT
  starling put photo - < photo.jpg
  starling put -b readings sensor-7 21.5 --sort 2026-01-31T12:00:00Z`,
	}
	a.storing(cmd, &f, (*client.Client).Put)
	f.seen(cmd)
	return cmd
}

// storing completes a command that stores a value by a call of the client.
func (a *app) storing(cmd *cobra.Command, f *callFlags,
	store func(*client.Client, context.Context, string, client.Key, []byte, ...client.CallOption) (*client.Written, error),
) {
	file := cmd.Flags().String("file", "", "file whose bytes are the value")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case *file != "" && len(args) == 2:
			return misused("--file is the value: leave out VALUE")
		case *file == "" && len(args) == 1:
			return misused("a VALUE is missing: - is stdin, --file names a file")
		case *file != "":
			return cobra.ExactArgs(1)(cmd, args)
		}
		return cobra.ExactArgs(2)(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		var value []byte
		if *file != "" {
			value, err = readFile(*file)
		} else {
			value, err = a.argument(args[1], "VALUE")
		}
		if err != nil {
			return err
		}
		return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
			written, err := store(c, ctx, f.bucket, key, value, opts...)
			if err != nil {
				return err
			}
			return a.showWritten(f, key, "stored", written)
		})
	}
	f.item(cmd)
	f.write(cmd)
	f.expiring(cmd)
	f.trace(cmd)
	f.conditional(cmd)
}

// readFile reads what is to be a value.
func readFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, misused("--file: %w", err)
	}
	value, err := readValue(f, path)
	_ = f.Close() // only read
	if err != nil {
		return nil, fmt.Errorf("--file: %w", err)
	}
	return value, nil
}

func (a *app) deleteCommand() *cobra.Command {
	f := callFlags{app: a}
	cmd := &cobra.Command{
		Use:   "delete KEY...",
		Short: "Delete items",
		Long: `Delete items. Without --context this deletes what a read returns now; with one, just
what the read that printed it has shown. Deleting what is not there is no error. An item that has a sort key is
deleted only with --sort; the other items of its partition key stay.`,
		Example: `  starling delete greeting
  starling delete cart:42 cart:43
  starling delete -b readings sensor-7 --sort 2026-01-31T12:00:00Z -w all`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 1 && f.context != "" {
				return misused("--context is of one item: delete them one by one")
			}
			keys, err := f.keys(args)
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				for i, key := range keys {
					written, err := c.Delete(ctx, f.bucket, key, opts...)
					if err != nil {
						return fmt.Errorf("%w%s", err, before(keys, i))
					}
					verb := "deleted"
					if len(keys) > 1 {
						verb = key.String() + " deleted"
					}
					if err := a.showWritten(&f, key, verb, written); err != nil {
						return err
					}
					if hint := a.sortedToo(ctx, c, f.bucket, key); hint != "" {
						a.noteBelow("%s", hint)
					}
				}
				return nil
			})
		},
	}
	f.item(cmd)
	f.readFirst(cmd)
	f.write(cmd)
	f.seen(cmd)
	f.trace(cmd)
	f.conditional(cmd)
	return cmd
}

// before says what a command on many items did until one of them failed.
func before(keys []client.Key, failed int) string {
	if len(keys) == 1 {
		return ""
	}
	return fmt.Sprintf("; it was item %s, %d of %d: those before it are deleted", keys[failed], failed+1, len(keys))
}

// written is what a write did, and where.
type written struct {
	Bucket string
	Time   time.Time
	client.Dot
	*client.Written
}

func (a *app) showWritten(f *callFlags, key client.Key, verb string, w *client.Written) error {
	a.answer = w
	if w.Versions > 1 {
		a.note("The item has %d versions now (siblings): %s shows them, and how to resolve them.",
			w.Versions, f.command("get", key, ""))
	}
	switch a.output {
	case outputRaw:
		return a.explainOnStderr(w.Explain)
	case outputJSON:
		return a.writeJSON(written{f.bucket, w.Dot.HLC.Time(), w.Dot, w})
	}
	fmt.Fprintf(a.stdout, "%s on %s", verb, counted(w.Acknowledged, "replica", "replicas"))
	if w.Fallbacks > 0 {
		fmt.Fprintf(a.stdout, ", %d of them standing in for owners that can't be reached", w.Fallbacks)
	}
	if !w.Expires.IsZero() {
		fmt.Fprintf(a.stdout, "; expires at %s", rfc3339(w.Expires))
	}
	fmt.Fprintln(a.stdout)
	showExplain(a.stdout, w.Explain)
	return nil
}

// readFirst adds -r to a write that reads the item to find the versions that it replaces.
func (f *callFlags) readFirst(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.r, "read", "r", "", "replicas to read first, if no quorum answers or more are wanted: "+levelHelp)
}
