package itemcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
)

// counterBucket is the default bucket of the counter commands.
var counterBucket = client.Bucket{Name: "counters", Conflict: client.ConflictCounter}

func counterCommand(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "counter",
		Short: "Use counters that stay writable in a network partition",
		Long: `Use counters that stay writable in a network partition. Each increment counts exactly once, even if
its request is retried. The bucket must have the conflict policy counter; the default bucket,
"counters", is created by the first write. To reset a counter, use starling set or starling delete.

An increment does not return the new total and cannot have a condition. For stock levels, quotas and
sequence numbers, use starling number, which needs a linearizable bucket.

Many commands, or a long outage of a node, can fill a counter (see "Counter limits" in the manual).
Increments still succeed then, but their outcome is unknown if a reply is lost.`,
		Example: `  starling counter add visits 1
  starling counter get visits`,
	}
	cmd.AddCommand(incrementCommand(env, "add", "Add N to a counter", 1),
		incrementCommand(env, "subtract", "Subtract N from a counter", -1), counterGetCommand(env))
	return cmd
}

func incrementCommand(env *cmdenv.Env, name, short string, sign int64) *cobra.Command {
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:   name + " KEY N",
		Short: short,
		Long: short + `. A counter that does not exist starts at 0. The bucket must have the
conflict policy counter. In a linearizable bucket, use starling number.`,
		Example: fmt.Sprintf("  starling counter %s visits 1 -w one", name),
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			delta, err := parseDelta(args[1], sign)
			if err != nil {
				return err
			}
			add := func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				written, err := increment(ctx, c, c.Counter(f.bucket, key), delta, opts)
				if err != nil {
					return err
				}
				return showWriteResult(env, &f, key, "stored", written)
			}
			return f.withClient(cmd, f.withDefaultBucket(counterBucket, add))
		},
	}
	f.addItemFlags(cmd)
	f.setDefaultBucket(cmd, counterBucket.Name)
	f.AddWriteFlags(cmd)
	f.addSessionFlag(cmd)
	f.addExplainFlag(cmd)
	return cmd
}

// increment adds delta as a new writer of the counter. It prefers a request ID, which occupies the counter
// for one minute, to the client's own writer, which does so for ten.
func increment(
	ctx context.Context, c *client.Client, counter client.Counter, delta int64, opts []client.CallOption,
) (*client.Written, error) {
	id, err := c.NewRequestID()
	if err != nil {
		return nil, err
	}
	written, err := counter.Add(ctx, delta, append(opts, client.WithRequestID(id))...)
	if errors.Is(err, client.ErrTooManySiblings) { // every attempt was rejected, and the ID is never sent again
		return counter.Add(ctx, delta, opts...)
	}
	return written, err
}

func counterGetCommand(env *cmdenv.Env) *cobra.Command {
	f := requestFlags{env: env}
	cmd := &cobra.Command{
		Use:     "get KEY",
		Short:   "Print the value of a counter",
		Long:    "Print the value of a counter, or 0 if the counter does not exist.",
		Example: "  starling counter get visits -r all",
		Args:    cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			key, err := f.key(args[0])
			if err != nil {
				return err
			}
			return f.withClient(cmd, func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
				var isStale bool
				value, err := c.Counter(f.bucket, key).Value(ctx, append(opts, client.OnStale(func() { isStale = true }))...)
				if err != nil {
					return err
				}
				env.CommandResponse = value
				return f.showScalar(key, "number", value, isStale)
			})
		},
	}
	f.addItemFlags(cmd)
	f.setDefaultBucket(cmd, counterBucket.Name)
	f.AddReadFlags(cmd)
	f.addSessionFlag(cmd)
	return cmd
}

// setDefaultBucket changes the default of --bucket.
func (f *requestFlags) setDefaultBucket(cmd *cobra.Command, name string) {
	f.bucket, cmd.Flag("bucket").DefValue = name, name
}

// withDefaultBucket wraps write so that it creates the command's default bucket on first use. If
// write fails because that bucket does not exist, the wrapper creates it and calls write again.
func (f *requestFlags) withDefaultBucket(bucket client.Bucket, write clientCall) clientCall {
	return func(ctx context.Context, c *client.Client, opts ...client.CallOption) error {
		err := write(ctx, c, opts...)
		if f.bucket != bucket.Name || !isMissingBucket(ctx, c, bucket.Name, err) {
			return err
		}
		made, created, err := c.CreateBucket(ctx, bucket)
		if err != nil {
			return err
		}
		if created {
			f.env.Notef("Created bucket %s (N=%d, %s).", made.Name, made.N, made.Conflict)
		}
		return write(ctx, c, opts...)
	}
}

// isMissingBucket reports whether a write failed because its bucket does not exist. A user without
// a grant is denied instead. The denial of creating the bucket then names the right conflict policy.
func isMissingBucket(ctx context.Context, c *client.Client, name string, err error) bool {
	if !errors.Is(err, client.ErrPermission) {
		return errors.Is(err, client.ErrUnknownBucket)
	}
	found, err := c.ListBuckets(ctx, client.OnlyBucket(name))
	return err == nil && len(found) == 0
}
