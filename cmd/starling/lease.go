package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/lease"
)

func (a *app) leaseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "lease",
		Short: "Let one program at a time do something",
		Long: `Let one program at a time do something. One holder has a lease at a time, and loses it unless it renews it. Each
holder has a token, and a later holder a higher one: starling set --fence rejects what an earlier holder writes late.`,
		Example: `  starling lease run nightly -- ./backup.sh
  starling lease show`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return misused("lease: a command is missing: run, acquire, renew, release or show (see starling lease --help)")
		},
	}
	cmd.AddCommand(a.leaseRunCommand(), a.leaseAcquireCommand(), a.leaseRenewCommand(), a.leaseReleaseCommand(), a.leaseShowCommand())
	return cmd
}

// leaseFlags are the flags of one lease.
type leaseFlags struct {
	bucket, label, token string
	ttl, wait            time.Duration
	timeout              time.Duration
}

func (f *leaseFlags) inBucket(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.bucket, "bucket", "b", lease.DefaultBucket, "linear bucket that has the lease")
}

// acquiring adds the flags of a command that acquires a lease.
func (f *leaseFlags) acquiring(cmd *cobra.Command) {
	f.inBucket(cmd)
	host, _ := os.Hostname() // a label is only for people
	cmd.Flags().DurationVar(&f.ttl, "ttl", lease.DefaultTTL, "time until the lease ends if it is not renewed, 1s to 24h")
	cmd.Flags().DurationVar(&f.wait, "wait", 0, "how long to wait until the lease is free (default: not at all)")
	cmd.Flags().StringVar(&f.label, "label", "", "who you are, for people (default: the name of this machine)")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		f.timeout, _ = cmd.Flags().GetDuration("timeout") // a global flag, so it exists
		f.label = cmp.Or(f.label, host)
		if f.wait < 0 {
			return misused("--wait %v is negative", f.wait)
		}
		return nil
	}
}

// holding adds the flags of a command for the holder of a lease.
func (f *leaseFlags) holding(cmd *cobra.Command) {
	f.inBucket(cmd)
	cmd.Flags().StringVar(&f.token, "token", "", "token that the lease was acquired with")
	_ = cmd.MarkFlagRequired("token") // it fails for a flag that does not exist
}

func (f *leaseFlags) holder() (token uint64, err error) {
	token, wrong := parseHex(f.token)
	if wrong {
		return 0, misused("--token %q: a token has 16 hex digits", f.token)
	}
	return token, nil
}

// settled is how long a command waits at most until it is known whether it has the lease.
const settled = 30 * time.Second

// options are those of a lease that is to be acquired, and the context of the wait for it.
func (f *leaseFlags) options(ctx context.Context) (context.Context, context.CancelFunc, []lease.Option) {
	opts := []lease.Option{lease.Bucket(f.bucket), lease.TTL(f.ttl), lease.Label(f.label)}
	if f.wait == 0 {
		opts = append(opts, lease.NoWait())
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(f.wait, f.timeout, settled))
	return ctx, cancel, opts
}

func (a *app) leaseAcquireCommand() *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:   "acquire NAME",
		Short: "Acquire a lease, and show its token",
		Long: `Acquire a lease, and show its token. Renew it with starling lease renew before its time to live is over, and end it
with starling lease release. Exit code 7: somebody else has it. starling lease run does all that by itself.`,
		Example: `  TOKEN=$(starling lease acquire nightly --ttl 10m --wait 1m)
  starling set report done -b jobs --fence $TOKEN
  starling lease release nightly --token $TOKEN`,
		Args: cobra.ExactArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			ctx, cancel, opts := f.options(ctx)
			defer cancel()
			i, err := lease.Take(ctx, c, args[0], opts...)
			if err != nil {
				return err
			}
			if a.output == outputJSON {
				return a.writeJSON(i)
			}
			_, err = fmt.Fprintln(a.stdout, hex(i.Token))
			return err
		}),
	}
	f.acquiring(cmd)
	return cmd
}

func (a *app) leaseRenewCommand() *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:     "renew NAME",
		Short:   "Renew a lease that you have",
		Long:    `Renew a lease that you have, for its time to live or another one. Exit code 7: you have it no more.`,
		Example: `  starling lease renew nightly --token $TOKEN`,
		Args:    cobra.ExactArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			token, err := f.holder()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(a.timeout, settled))
			defer cancel()
			opts := []lease.Option{lease.Bucket(f.bucket)}
			if f.ttl != 0 {
				opts = append(opts, lease.TTL(f.ttl))
			}
			i, err := lease.Renew(ctx, c, args[0], token, opts...)
			if err != nil {
				return err
			}
			return a.showLeases(i)
		}),
	}
	f.holding(cmd)
	cmd.Flags().DurationVar(&f.ttl, "ttl", 0, "another time to live, 1s to 24h")
	return cmd
}

func (a *app) leaseReleaseCommand() *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:     "release NAME",
		Short:   "End a lease that you have",
		Long:    `End a lease that you have, so that others can have it at once. Exit code 7: you have it no more.`,
		Example: `  starling lease release nightly --token $TOKEN`,
		Args:    cobra.ExactArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			token, err := f.holder()
			if err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, cmp.Or(a.timeout, settled))
			defer cancel()
			if err := lease.Release(ctx, c, args[0], token, lease.Bucket(f.bucket)); err != nil {
				return err
			}
			if a.output == outputJSON {
				return a.writeJSON(released{args[0], token})
			}
			_, err = fmt.Fprintln(a.stdout, "released")
			return err
		}),
	}
	f.holding(cmd)
	return cmd
}

// released is a lease that its holder has ended.
type released struct {
	Name  string
	Token uint64
}

func (a *app) leaseShowCommand() *cobra.Command {
	var f leaseFlags
	cmd := &cobra.Command{
		Use:   "show [NAME]",
		Short: "Show the holder of a lease, or all leases",
		Long: `Show the holder of a lease, or all leases that have a holder. EXPIRES is when others can have it if it is not
renewed. Exit code 5: nobody has the lease NAME.`,
		Example: `  starling lease show
  starling lease show nightly -o json`,
		Args: cobra.MaximumNArgs(1),
		RunE: a.connected(func(ctx context.Context, c *client.Client, args []string) error {
			if len(args) == 1 {
				i, err := lease.Get(ctx, c, args[0], lease.Bucket(f.bucket))
				if err == nil && i == nil {
					err = fmt.Errorf("nobody has the lease %q: %w", args[0], client.ErrNotFound)
				}
				if err != nil {
					return err
				}
				return a.showLeases(*i)
			}
			list, err := lease.List(ctx, c, lease.Bucket(f.bucket))
			if err != nil {
				return err
			}
			slices.SortFunc(list, func(x, y lease.Info) int { return cmp.Compare(x.Name, y.Name) })
			if a.output == outputJSON {
				return a.writeJSON(leases{list})
			}
			return a.showLeases(list...)
		}),
	}
	f.inBucket(cmd)
	return cmd
}

// leases are all leases of a bucket.
type leases struct{ Leases []lease.Info }

func (a *app) showLeases(list ...lease.Info) error {
	if a.output == outputJSON {
		return a.writeJSON(list[0])
	}
	if len(list) == 0 {
		fmt.Fprintln(a.stdout, "no leases")
		return nil
	}
	t := newTable("LEASE", "TOKEN", "HOLDER", "TTL", "SINCE", "EXPIRES")
	for _, i := range list {
		t.add(i.Name, hex(i.Token), cmp.Or(i.Label, "-"), i.TTL, rfc3339(i.Since), rfc3339(i.Expires))
	}
	t.write(a.stdout, nil)
	return nil
}
