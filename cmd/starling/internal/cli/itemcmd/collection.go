package itemcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// collectionBucket is the default bucket of the element and map commands.
var collectionBucket = client.Bucket{Name: "collections", Conflict: client.ConflictMerge}

const collectionBucketHelp = `

The bucket must have the conflict policy merge; the default bucket, "collections", is created by the
first write. To remove everything, run: starling delete KEY --all -b collections`

func elementCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "element",
		Short: "Use sets that stay writable in a network partition",
		Long: `Use sets that stay writable in a network partition. A set is a partition key whose sort keys are its
elements. An add wins over a concurrent remove.` + collectionBucketHelp,
		Example: `  starling element add team:7 ann bob
  starling element list team:7`,
	}
	cmd.AddCommand(collectionWriteCommand(env, addElements, &cobra.Command{
		Use: "add KEY ELEMENT...", Short: "Add elements to a set", Args: cobra.MinimumNArgs(2),
		Long:    "Add elements to a set, one at a time.",
		Example: "  starling element add team:7 ann bob",
	}), collectionWriteCommand(env, removeElements, &cobra.Command{
		Use: "remove KEY ELEMENT...", Short: "Remove elements from a set", Args: cobra.MinimumNArgs(2),
		Long:    "Remove elements from a set, one at a time. A missing element is not an error.",
		Example: "  starling element remove team:7 bob",
	}), collectionReadCommand(env, listElements, &cobra.Command{
		Use: "list KEY", Short: "List the elements of a set", Args: cobra.ExactArgs(1),
		Long:    "List the elements of a set in byte order, one per line.",
		Example: "  starling element list team:7",
	}), collectionReadCommand(env, countElements, &cobra.Command{
		Use: "count KEY", Short: "Count the elements of a set", Args: cobra.ExactArgs(1),
		Long:    "Print the number of elements of a set.",
		Example: "  starling element count team:7",
	}), collectionReadCommand(env, hasElement, &cobra.Command{
		Use: "has KEY ELEMENT", Short: "Check whether a set has an element", Args: cobra.ExactArgs(2),
		Long:    "Print true if the set has the element. Otherwise, print false and exit with code 5.",
		Example: "  starling element has team:7 ann",
	}))
	return cmd
}

func mapCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "map",
		Short: "Use maps that stay writable in a network partition",
		Long: `Use maps that stay writable in a network partition. A map is a partition key whose sort keys are its
fields. A field keeps the newest of any concurrent values.` + collectionBucketHelp,
		Example: `  starling map set user:7 name Ann
  starling map get user:7`,
	}
	cmd.AddCommand(collectionWriteCommand(env, setField, &cobra.Command{
		Use: "set KEY FIELD VALUE", Short: "Set a field of a map", Args: cobra.ExactArgs(3),
		Long:    "Set a field of a map. Pass - as VALUE to read it from stdin.",
		Example: "  starling map set user:7 name Ann",
	}), collectionWriteCommand(env, removeElements, &cobra.Command{
		Use: "remove KEY FIELD...", Short: "Remove fields from a map", Args: cobra.MinimumNArgs(2),
		Long:    "Remove fields from a map, one at a time. A missing field is not an error.",
		Example: "  starling map remove user:7 name",
	}), collectionReadCommand(env, getFields, &cobra.Command{
		Use: "get KEY [FIELD]", Short: "Read a map or one of its fields", Args: cobra.RangeArgs(1, 2),
		Long:    "Read a map or one of its fields. The exit code is 5 if the map does not have FIELD.",
		Example: "  starling map get user:7\n  starling map get user:7 name",
	}))
	return cmd
}

// collectionWriteKind identifies an operation that changes a set or map.
type collectionWriteKind int

const (
	addElements collectionWriteKind = iota
	removeElements
	setField
)

// collectionWriteCommand turns cmd into a command that changes a set or map, by adding flags and a
// RunE function. It returns cmd.
func collectionWriteCommand(env *cmdenv.Env, kind collectionWriteKind, cmd *cobra.Command) *cobra.Command {
	f := requestFlags{env: env}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, err := f.key(args[0])
		names, value := args[1:], []byte(nil)
		if err == nil && kind == setField {
			names = args[1:2]
			value, err = env.ReadArgument(args[2], "VALUE")
		}
		if err != nil {
			return err
		}
		write := func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
			for _, name := range names {
				key.Sort = []byte(name)
				if err := (collectionCall{&f, c, key, opts}).write(ctx, kind, value); err != nil {
					return err
				}
			}
			return nil
		}
		return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
			f.warnIfBucketName(cmd, c, key)
			return f.withDefaultBucket(collectionBucket, write)(ctx, c, opts...)
		})
	}
	f.addBucketFlag(cmd)
	f.setDefaultBucket(cmd, collectionBucket.Name)
	f.AddWriteFlags(cmd)
	f.addSessionFlag(cmd)
	f.addExplainFlag(cmd)
	if kind == removeElements {
		f.addReadLevelFlag(cmd)
	} else {
		f.addTTLFlags(cmd)
	}
	return cmd
}

// collectionReadCommand turns cmd into a command that reads a set or map, by adding flags and a
// RunE function that calls read. It returns cmd.
func collectionReadCommand(
	env *cmdenv.Env, read func(context.Context, collectionCall) error, cmd *cobra.Command,
) *cobra.Command {
	f := requestFlags{env: env}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, err := f.key(args[0])
		if err != nil {
			return err
		}
		if key.Sort = nil; len(args) > 1 {
			key.Sort = []byte(args[1])
		} else if f.sessionFile != "" {
			return cmdenv.Usagef("--session requires FIELD")
		}
		return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
			if len(args) > 1 {
				f.warnIfBucketName(cmd, c, key)
			}
			return read(ctx, collectionCall{&f, c, key, opts})
		})
	}
	f.addBucketFlag(cmd)
	f.setDefaultBucket(cmd, collectionBucket.Name)
	f.AddReadFlags(cmd)
	if cmd.Name() != "list" && cmd.Name() != "count" {
		f.addSessionFlag(cmd)
	}
	return cmd
}

// collectionCall is a request to a collection (a set or map). key.Sort names one set element or map
// field. If key.Sort is nil, the request covers the whole collection.
type collectionCall struct {
	*requestFlags
	client *client.Client
	key    client.Key
	opts   []client.CallOption
}

func (c collectionCall) collection() client.Collection {
	return c.client.Collection(c.bucket, string(c.key.Partition))
}

func (c collectionCall) write(ctx context.Context, kind collectionWriteKind, value []byte) (err error) {
	var written *client.Written
	name, verb := humanize.Printable(c.key.Sort), " stored"
	if kind == removeElements {
		verb = " removed"
		written, err = c.collection().Remove(ctx, string(c.key.Sort), c.opts...)
	} else {
		written, err = c.collection().Put(ctx, string(c.key.Sort), value, c.opts...)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return showWriteResult(c.env, c.requestFlags, c.key, name+verb, written)
}

func listElements(ctx context.Context, c collectionCall) error {
	if c.env.Output == cmdenv.JSON {
		l := pagePrinter{env: c.env, bucket: c.bucket}
		return l.show(c.client.Query(ctx, c.bucket, c.key.Partition, client.Range{}, c.opts...))
	}
	for element, err := range c.collection().Elements(ctx, c.opts...) {
		if err != nil {
			return err
		}
		if c.env.Output != cmdenv.Raw {
			element = humanize.Printable([]byte(element))
		}
		if _, err := fmt.Fprintln(c.env.Stdout, element); err != nil {
			return err
		}
	}
	return nil
}

func countElements(ctx context.Context, c collectionCall) error {
	count, err := c.collection().Count(ctx, c.opts...)
	return showCount(c.env, count, err)
}

func hasElement(ctx context.Context, c collectionCall) error {
	var isStale bool
	found, err := c.collection().Has(ctx, string(c.key.Sort), append(c.opts, client.OnStale(func() { isStale = true }))...)
	if err != nil {
		return err
	}
	err = c.showScalar(c.key, "found", found, isStale)
	if err == nil && !found {
		return &cmdenv.SilentError{Code: cmdenv.ExitCode(client.ErrNotFound)}
	}
	return err
}

func getFields(ctx context.Context, c collectionCall) error {
	if c.key.Sort == nil {
		l := pagePrinter{env: c.env, bucket: c.bucket, showValues: true, sortKeyHeader: "FIELD"}
		return l.show(c.client.Query(ctx, c.bucket, c.key.Partition, client.Range{}, c.opts...))
	}
	result, err := c.client.Get(ctx, c.bucket, c.key, c.opts...)
	if err != nil {
		return err
	}
	return showResult(c.env, &getFlags{requestFlags: *c.requestFlags}, c.key, result)
}
