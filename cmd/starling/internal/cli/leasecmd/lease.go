package leasecmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/lease"
)

// New returns the lease command.
func New(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lease",
		Short: "Use leases for distributed locks and leader election",
		Long: `Use leases for distributed locks and leader election. A lease has at most one holder at a time, and
expires unless the holder renews it.

Each holder receives a fencing token that is higher than those of all earlier holders. A write
that passes the token (starling set --fence) is rejected if a later holder has written the item. If
the item is deleted or expires, this protection lasts only until its tombstone is purged.`,
		Example: `  starling lease run nightly -- ./backup.sh
  starling lease show`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef(
				"lease requires a subcommand: run, acquire, renew, release, show or list (see starling lease --help)")
		},
	}
	cmd.AddCommand(leaseRunCommand(env), leaseAcquireCommand(env), leaseRenewCommand(env),
		leaseReleaseCommand(env), leaseShowCommand(env))
	return cmd
}

// leaseFlags holds the flags of the lease commands.
type leaseFlags struct {
	bucket, holderLabel, fencingToken string
	ttl, maxAcquireWait               time.Duration
	timeout                           time.Duration
}

func (f *leaseFlags) addBucketFlag(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.bucket, "bucket", "b", lease.DefaultBucket, "linearizable bucket that stores the leases")
}

// addAcquireFlags adds the flags of a command that acquires a lease.
func (f *leaseFlags) addAcquireFlags(cmd *cobra.Command) {
	f.addBucketFlag(cmd)
	host, _ := os.Hostname() // the label is only informational
	cmd.Flags().DurationVar(&f.ttl, "ttl", lease.DefaultTTL, "how long the lease lasts without renewal, 1s to 24h")
	cmd.Flags().DurationVar(&f.maxAcquireWait, "wait", 0,
		"how long to wait for the lease to become available (default: do not wait)")
	cmd.Flags().StringVar(&f.holderLabel, "label", "",
		"name of the lease holder, shown by starling lease show (default: the hostname)")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		f.timeout, _ = cmd.Flags().GetDuration("timeout") // cannot fail: the root command defines it
		f.holderLabel = cmp.Or(f.holderLabel, host)
		if f.maxAcquireWait < 0 {
			return cmdenv.Usagef("invalid --wait %v: must not be negative", f.maxAcquireWait)
		}
		return nil
	}
}

// addHolderFlags adds the flags of a command that only the lease holder can run.
func (f *leaseFlags) addHolderFlags(cmd *cobra.Command) {
	f.addBucketFlag(cmd)
	cmd.Flags().StringVar(&f.fencingToken, "token", "", "fencing token printed by starling lease acquire")
	_ = cmd.MarkFlagRequired("token") // fails only if the flag does not exist
}

func (f *leaseFlags) parseFencingToken() (token uint64, err error) {
	token, invalid := cmdflag.ParseHexID(f.fencingToken)
	if invalid {
		return 0, cmdenv.Usagef("invalid --token %q: a fencing token must be 16 hex digits", f.fencingToken)
	}
	return token, nil
}

// defaultTimeout is the default timeout of a lease operation.
const defaultTimeout = 30 * time.Second

// acquireOptions returns a context that limits the wait for a lease, and the options for acquiring
// it.
func (f *leaseFlags) acquireOptions(ctx context.Context) (context.Context, context.CancelFunc, []lease.Option) {
	opts := []lease.Option{lease.Bucket(f.bucket), lease.TTL(f.ttl), lease.Label(f.holderLabel)}
	if f.maxAcquireWait == 0 {
		opts = append(opts, lease.NoWait())
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(f.maxAcquireWait, f.timeout, defaultTimeout))
	return ctx, cancel, opts
}

func leaseAcquireCommand(env *cmdenv.Env) *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:   "acquire NAME",
		Short: "Acquire a lease and print its fencing token",
		Long: `Acquire a lease (a distributed lock) and print its fencing token. Renew the lease with starling
lease renew before its TTL expires, and release it with starling lease release. To have all three
steps done automatically, use starling lease run.

The exit code is 7 if another client holds the lease.`,
		Example: `  TOKEN=$(starling lease acquire nightly --ttl 10m --wait 1m)
  starling set report done -b jobs --fence $TOKEN
  starling lease release nightly --token $TOKEN`,
		Args: cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			ctx, cancel, opts := f.acquireOptions(ctx)
			defer cancel()
			i, err := lease.Take(ctx, c, args[0], opts...)
			if err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(i)
			}
			_, err = fmt.Fprintln(env.Stdout, humanize.Hex(i.Token))
			return err
		}),
	}
	f.addAcquireFlags(cmd)
	return cmd
}

func leaseRenewCommand(env *cmdenv.Env) *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:   "renew NAME",
		Short: "Renew a lease that you hold",
		Long: `Renew a lease that you hold, for its current TTL or for the one given with --ttl.

The exit code is 7 if you no longer hold the lease.`,
		Example: `  starling lease renew nightly --token $TOKEN`,
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			token, err := f.parseFencingToken()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(env.Timeout, defaultTimeout))
			defer cancel()
			opts := []lease.Option{lease.Bucket(f.bucket)}
			if f.ttl != 0 {
				opts = append(opts, lease.TTL(f.ttl))
			}
			i, err := lease.Renew(ctx, c, args[0], token, opts...)
			if err != nil {
				return err
			}
			return showLeases(env, i)
		}),
	}
	f.addHolderFlags(cmd)
	cmd.Flags().DurationVar(&f.ttl, "ttl", 0, "new time to live, 1s to 24h (default: the lease's current TTL)")
	return cmd
}

func leaseReleaseCommand(env *cmdenv.Env) *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:   "release NAME",
		Short: "Release a lease that you hold",
		Long: `Release a lease that you hold, so that another client can acquire it immediately.

The exit code is 7 if you no longer hold the lease.`,
		Example: `  starling lease release nightly --token $TOKEN`,
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			token, err := f.parseFencingToken()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(env.Timeout, defaultTimeout))
			defer cancel()
			if err := lease.Release(ctx, c, args[0], token, lease.Bucket(f.bucket)); err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(render.ReleasedLease{Name: args[0], Token: token})
			}
			_, err = fmt.Fprintln(env.Stdout, "released")
			return err
		}),
	}
	f.addHolderFlags(cmd)
	return cmd
}

func leaseShowCommand(env *cmdenv.Env) *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:        "show [NAME]",
		SuggestFor: []string{"list"},
		Short:      "Show the holder of a lease, or list all held leases",
		Long: `Show the holder of a lease, or list all held leases. EXPIRES is the time at which the lease becomes
available to other clients, unless the holder renews it first.

The exit code is 5 if NAME is given and that lease is not held.`,
		Example: `  starling lease show
  starling lease show nightly -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 1 {
				i, err := lease.Get(ctx, c, args[0], lease.Bucket(f.bucket))
				if err == nil && i == nil {
					err = fmt.Errorf("lease %q is not held in bucket %s: %w",
						args[0], humanize.Printable([]byte(f.bucket)), client.ErrNotFound)
				}
				if err != nil {
					return err
				}
				return showLeases(env, *i)
			}
			list, err := lease.List(ctx, c, lease.Bucket(f.bucket))
			if err != nil {
				return err
			}
			slices.SortFunc(list, func(x, y lease.Info) int { return cmp.Compare(x.Name, y.Name) })
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(render.LeaseList{Leases: list})
			}
			return showLeases(env, list...)
		}),
	}
	f.addBucketFlag(cmd)
	return cmd
}

func showLeases(env *cmdenv.Env, list ...lease.Info) error {
	if env.Output == cmdenv.JSON {
		return env.WriteJSON(list[0])
	}
	if len(list) == 0 {
		fmt.Fprintln(env.Stdout, "no leases")
		return nil
	}
	t := render.NewTable("LEASE", "TOKEN", "HOLDER", "TTL", "SINCE", "EXPIRES")
	for _, i := range list {
		t.Add(humanize.Printable([]byte(i.Name)), humanize.Hex(i.Token),
			humanize.Printable([]byte(cmp.Or(i.Label, "-"))), i.TTL, humanize.Time(i.Since), humanize.Time(i.Expires))
	}
	t.Write(env.Stdout, nil)
	return nil
}
