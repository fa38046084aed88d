package bucketcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
	"github.com/starling-db/starling/node/config"
)

// New returns the bucket command.
func New(env *cmdenv.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bucket",
		Short: "Create, alter, list, show and drop buckets",
		Long: `Create, alter, list, show and drop buckets. A bucket is a namespace of items with its own replication
factor, conflict policy and default consistency levels. The bucket named "default" always exists.`,
		Example: `  starling bucket create readings -n 3 --conflict lww
  starling bucket list`,
		Args: cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			return cmdenv.Usagef("bucket requires a subcommand: create, alter, list, show, drop, defaults or limit")
		},
	}
	cmd.AddCommand(bucketCreateCommand(env), bucketAlterCommand(env), bucketListCommand(env),
		bucketShowCommand(env), bucketDropCommand(env), bucketDefaultsCommand(env), bucketLimitCommand(env))
	return cmd
}

type bucketFlags struct {
	replicas string // replication factor
	// r and w are the default consistency levels for reads and writes.
	r, w, durability, conflictPolicy string
	// ttl is the default time to live. rpo and rto are the recovery point and recovery time
	// objectives, which have the same syntax as a TTL.
	ttl, rpo, rto  cmdflag.TTL
	maxBytes       cmdflag.Limit
	strict, sloppy bool
}

func (f *bucketFlags) addLevelFlags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.r, "read", "r", "", "default consistency level (R) for reads (default quorum)")
	cmd.Flags().StringVarP(&f.w, "write", "w", "", "default consistency level (W) for writes (default quorum)")
}

// addAlterableFlags adds the flags for the settings that can be altered after a bucket is created.
func (f *bucketFlags) addAlterableFlags(cmd *cobra.Command) {
	f.addLevelFlags(cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.durability, "durability", "",
		"acknowledge writes after fsync (sync) or before fsync (memory) (default sync)")
	flags.BoolVar(&f.strict, "strict", false, "use strict quorums for requests that do not ask for a sloppy one")
	flags.BoolVar(&f.sloppy, "sloppy", false, "use sloppy quorums for requests that do not ask for a strict one (default)")
	flags.Var(&f.ttl, "ttl", "default time to live for values, such as 90s or 24h, or none (default none)")
	f.maxBytes = cmdflag.SizeLimit(config.ParseBytes)
	flags.Var(&f.maxBytes, "max-bytes", "size quota for items, indexes and streams, such as 50GiB, or none (default none)")
	flags.Var(&f.rpo, "rpo",
		"recovery point objective: acceptable data loss window, such as 5s, or none (default none)")
	flags.Var(&f.rto, "rto", "recovery time objective: acceptable restore time, such as 15m, or none (default none)")
}

func (f *bucketFlags) parse() (change client.BucketChange, conflict client.Conflict, err error) {
	switch {
	case f.strict && f.sloppy:
		return change, conflict, cmdenv.Usagef("--sloppy and --strict are mutually exclusive")
	case f.strict:
		change.Mode = client.ModeStrict
	case f.sloppy:
		change.Mode = client.ModeSloppy
	}
	change.TTL, change.NoTTL = f.ttl.Duration, f.ttl.None
	change.MaxBytes, change.NoMaxBytes = f.maxBytes.Value, f.maxBytes.None
	change.RPO, change.NoRPO, change.RTO, change.NoRTO = f.rpo.Duration, f.rpo.None, f.rto.Duration, f.rto.None
	err = cmp.Or(
		cmdflag.ParseIfSet(&change.R, "-r", f.r, client.ParseLevel),
		cmdflag.ParseIfSet(&change.W, "-w", f.w, client.ParseLevel),
		cmdflag.ParseIfSet(&change.Durability, "--durability", f.durability, client.ParseDurability),
		cmdflag.ParseIfSet(&conflict, "--conflict", f.conflictPolicy, client.ParseConflict),
	)
	return change, conflict, err
}

func bucketCreateCommand(env *cmdenv.Env) *cobra.Command {
	var f bucketFlags
	var stopped []string
	cmd := &cobra.Command{
		Use:   "create BUCKET",
		Short: "Create a bucket",
		Long: `Create a bucket. The command succeeds if the bucket already exists with the same settings.

The conflict policy cannot be changed later. The siblings policy keeps all concurrent writes until
a client resolves them. The lww (last-write-wins) policy keeps the write with the latest timestamp.
The linearizable policy (alias: linear) orders the writes to an item by consensus and supports
conditional writes (compare-and-set) and starling number. Consensus requires a majority of the
replicas, so with -n 2, both replicas must be up. The merge policy is for sets and maps (starling
element, starling map), and the counter policy for starling counter.

starling bucket defaults overrides the defaults below, and starling cluster replicas changes N later.
--rpo and --rto do not affect how backups run. They set the recovery objectives that are checked by
restore drills, by the metrics and by starling backup status.

Reusing a dropped bucket's name needs all nodes but one, unless an administrator passes --stopped.`,
		Example: `  starling bucket create carts --conflict merge
  starling bucket create readings -n 5 -r two -w two --durability memory --conflict lww
  starling bucket create sessions --conflict lww --ttl 24h
  starling bucket create accounts --conflict linearizable`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			change, conflict, err := f.parse()
			if err != nil {
				return err
			}
			n := 0
			var datacenters client.Datacenters
			if f.replicas != "" {
				if n, datacenters, err = cmdflag.ParseReplicas(f.replicas); err != nil {
					return err
				}
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				bucket, created, err := c.CreateBucket(cmd.Context(), client.Bucket{
					Name: args[0], N: n, R: change.R, W: change.W, Durability: change.Durability, Conflict: conflict,
					TTL: change.TTL, RPO: change.RPO, RTO: change.RTO, Datacenters: datacenters, MaxBytes: change.MaxBytes,
					Strict: f.strict,
				}, client.StoppedNodes(stopped...))
				if err == nil && f.sloppy && bucket.Strict {
					err = fmt.Errorf("bucket %q is strict: %w", args[0], client.ErrBucketExists)
				}
				if errors.Is(err, client.ErrBucketExists) {
					return fmt.Errorf("%w; to see its settings, run: starling bucket show %s",
						addPolicyMismatch(cmd.Context(), c, args[0], conflict, err), shellquote.Positional(args[0]))
				}
				if err != nil {
					return err
				}
				if !created {
					env.Notef("The bucket already exists with these settings.")
				}
				return showBuckets(env, []client.Bucket{bucket}, true)
			})
		},
	}
	cmd.Flags().StringVarP(&f.replicas, "replicas", "n", "",
		"replication factor (N), or counts such as eu=3,us=3 (default: 3, or all nodes if fewer)")
	cmd.Flags().StringVar(&f.conflictPolicy, "conflict", "",
		"conflict policy: siblings, lww, linearizable, merge or counter (default siblings)")
	cmd.Flags().StringSliceVar(&stopped, "stopped", nil,
		"reuse a name without these stopped `nodes`; if they are running, writes are lost")
	f.addAlterableFlags(cmd)
	return cmd
}

func bucketAlterCommand(env *cmdenv.Env) *cobra.Command {
	var f bucketFlags
	cmd := &cobra.Command{
		Use:   "alter BUCKET",
		Short: "Change the default settings of a bucket",
		Long: `Change a bucket's size quota, recovery objectives or default request settings. Individual requests
can override these defaults. Settings that you omit keep their current values. A new TTL applies only
to values written after the change.

The conflict policy cannot be changed. To change the replication factor, use starling cluster
replicas.`,
		Example: `  starling bucket alter readings -r one -w quorum
  starling bucket alter readings --durability sync
  starling bucket alter carts --strict
  starling bucket alter sessions --ttl none
  starling bucket alter readings --max-bytes 50GiB
  starling bucket alter carts --rpo 5s --rto 15m`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			change, _, err := f.parse()
			if err != nil {
				return err
			}
			if change == (client.BucketChange{}) {
				return cmdenv.Usagef("bucket alter: nothing to change; specify -r, -w, --durability, --ttl, " +
					"--strict, --sloppy, --max-bytes, --rpo or --rto")
			}
			return env.WithClient(cmd.Context(), func(c *client.Client) error {
				b, err := c.AlterBucket(cmd.Context(), args[0], change, env.WarnOfMissedNodes("keeps the old settings"))
				if err != nil {
					return err
				}
				return showBuckets(env, []client.Bucket{b}, true)
			})
		},
	}
	f.addAlterableFlags(cmd)
	return cmd
}

func bucketListCommand(env *cmdenv.Env) *cobra.Command {
	var withLogs bool
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List all buckets",
		Long: `List all buckets with their settings, item count and size. The size is that of the keys and values,
without compression. The count includes deleted items until they are purged. Both include each item
once, regardless of the replication factor. -o raw prints only the names.
If there are DynamoDB tables, the KIND column marks them.`,
		Example: `  starling bucket list
  starling bucket list -o raw`,
		Args: cobra.NoArgs,
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, _ []string) error {
			buckets, err := c.ListBuckets(ctx, client.WithUsage())
			if err != nil {
				return err
			}
			if withLogs {
				logs, err := listStreamLogs(ctx, c)
				if err != nil {
					return err
				}
				buckets = append(buckets, logs...)
			}
			if err := showBuckets(env, buckets, false); err != nil {
				return err
			}
			warnIfNoMajority(ctx, env, c)
			return nil
		}),
	}
	cmd.Flags().BoolVar(&withLogs, "stream-logs", false, "also list the buckets that hold the records of DynamoDB streams")
	return cmd
}

// warnIfNoMajority notes that a list of buckets may be outdated. It prints nothing if the user may not
// view the cluster's status.
func warnIfNoMajority(ctx context.Context, env *cmdenv.Env, c *client.Client) {
	status, err := c.Status(ctx)
	if err != nil {
		return
	}
	members, alive := 0, 0
	for _, n := range status.Nodes {
		if n.Member {
			members++
		}
		if n.Member && n.Liveness == client.Alive {
			alive++
		}
	}
	if 2*alive <= members {
		env.FlushNotef("The connected node reaches only %d of %d members, so the list may lack recent changes.", alive, members)
	}
}

func bucketDropCommand(env *cmdenv.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "drop BUCKET",
		Short: "Permanently delete a bucket and all of its items",
		Long: `Permanently delete a bucket and all of its items. The command does not ask for confirmation. Nodes
that are down delete their replicas when they recover, and the command names them. If the outcome is
unknown, repeat the drop before you use the name again.`,
		Example: `  starling bucket drop readings`,
		Args:    cobra.ExactArgs(1),
		RunE: env.ClientRunE(func(ctx context.Context, c *client.Client, args []string) error {
			if err := c.DropBucket(ctx, args[0], env.WarnOfMissedNodes("keeps serving the bucket")); err != nil {
				return err
			}
			if env.Output == cmdenv.JSON {
				return env.WriteJSON(map[string]string{"dropped": args[0]})
			}
			env.Notef("Dropped bucket %s.", args[0])
			return nil
		}),
	}
}

// showBuckets prints buckets in the selected output format. By default, the JSON output is
// {"buckets": [...]}. Commands that change one bucket set single: the JSON output is then just that
// bucket's object, and the table omits the ITEMS and BYTES columns.
func showBuckets(env *cmdenv.Env, buckets []client.Bucket, single bool) error {
	switch env.Output {
	case cmdenv.JSON:
		objects := make([]render.Object, len(buckets))
		for i, b := range buckets {
			objects[i] = withKind(render.JSONValue(b).(render.Object), b)
		}
		if single {
			return render.EncodeJSON(env.Stdout, objects[0])
		}
		return render.EncodeJSON(env.Stdout, map[string]any{"buckets": objects})
	case cmdenv.Raw:
		for _, b := range buckets {
			fmt.Fprintln(env.Stdout, b.Name)
		}
		return nil
	}
	header := []string{"NAME", "N", "R", "W", "CONFLICT", "DURABILITY", "TTL", "CREATED"}
	if !single {
		header = append(header, "ITEMS", "BYTES")
	}
	hasDerived := slices.ContainsFunc(buckets, func(b client.Bucket) bool { return b.IndexBytes+b.StreamBytes > 0 })
	if hasDerived {
		header = append(header, "INDEXES", "STREAMS")
	}
	hasQuotas := slices.ContainsFunc(buckets, func(b client.Bucket) bool { return b.MaxBytes != 0 || b.Quota.MaxBytes != 0 })
	if hasQuotas {
		header = append(header, "QUOTA")
	}
	hasObjectives := slices.ContainsFunc(buckets, func(b client.Bucket) bool { return b.RPO != 0 || b.RTO != 0 })
	if hasObjectives {
		header = append(header, "RPO", "RTO")
	}
	hasStrict := slices.ContainsFunc(buckets, func(b client.Bucket) bool { return b.Strict })
	if hasStrict {
		header = append(header, "QUORUM")
	}
	hasKinds := slices.ContainsFunc(buckets, func(b client.Bucket) bool { return kindOf(b) != "" })
	if hasKinds {
		header = append(header, "KIND")
	}
	t := render.NewTable(header...).AlignRight(1, 8, 9)
	for _, b := range buckets {
		replicas := humanize.Replicas(b.N, b.Datacenters)
		if b.NextN != 0 {
			replicas += " to " + humanize.Replicas(b.NextN, b.NextDatacenters)
		}
		row := []any{
			humanize.Printable([]byte(b.Name)), replicas, b.R, b.W, render.ConflictPolicyName(b.Conflict),
			b.Durability, formatTTL(b.TTL), humanize.Time(b.Created),
		}
		switch {
		case single:
		case b.Counted:
			row = append(row, b.Items, humanize.Bytes(uint64(b.Bytes)))
		default:
			row = append(row, "-", "-")
		}
		if hasDerived {
			row = append(row, formatSize(b.IndexBytes, "-"), formatSize(b.StreamBytes, "-"))
		}
		if hasQuotas {
			row = append(row, formatQuota(b))
		}
		if hasObjectives {
			row = append(row, render.FormatRecoveryObjective(b.RPO), render.FormatRecoveryObjective(b.RTO))
		}
		if hasStrict {
			row = append(row, humanize.QuorumMode(b))
		}
		if hasKinds {
			row = append(row, cmp.Or(kindOf(b), "bucket"))
		}
		t.Add(row...)
	}
	t.Write(env.Stdout, nil)
	for _, b := range buckets {
		if b.Restoring {
			env.FlushNotef("Bucket %s is being restored and does not accept requests yet. "+
				"Run starling backup status to see the progress.", humanize.Printable([]byte(b.Name)))
		}
	}
	return nil
}

// formatQuota formats a bucket's size quota, and the used part if the size is known.
func formatQuota(b client.Bucket) string {
	switch {
	case !b.Counted:
		return formatSize(b.MaxBytes, "none")
	case b.MaxBytes != 0 && !b.MaxBytesCoversAll && b.Quota.Pattern == "" && b.IndexBytes+b.StreamBytes > 0:
		return humanize.QuotaUse(b.Quota) + " (items only)"
	}
	return humanize.QuotaUse(b.Quota)
}

func formatSize(bytes int64, ifZero string) string {
	if bytes == 0 {
		return ifZero
	}
	return humanize.Bytes(uint64(bytes))
}

// formatTTL formats a bucket's default TTL for display.
func formatTTL(d time.Duration) string {
	if d == 0 {
		return cmdflag.NoTTL
	}
	return d.String()
}
