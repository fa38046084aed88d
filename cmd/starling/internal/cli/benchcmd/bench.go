package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdflag"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/bench"
)

// Upper limits of the benchmark flags.
const (
	maxBenchWorkers     = 100_000
	maxBenchConnections = 1_000
	maxBenchValueBytes  = 16 << 20
)

type benchFlags struct {
	bucket       string
	consistency  cmdflag.Consistency
	workload     string
	distribution string
	numItems     uint64
	valueBytes   int
	numWorkers   int
	connections  int
	duration     time.Duration
	warmup       time.Duration
	opsPerSecond float64
	// fixedIntervals starts operations at fixed intervals instead of random ones.
	fixedIntervals    bool
	replicationFactor int
	conflictPolicy    string
	loadOnly          bool
	skipLoad          bool
	seed              uint64
	maxErrorFraction  float64
}

// New returns the bench command.
func New(env *cmdenv.Env) *cobra.Command {
	var f benchFlags
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput, latency and CPU time of a cluster",
		Long: `Load items into a bucket, run a YCSB workload, and report throughput, latency and resource usage.

` + workloadsHelp() + `

An update overwrites an item; in a siblings bucket, it is a set. A read-modify-write
counts as one operation. A scan reads 1 to 100 items of one partition key. Values are random bytes.
Workload d uses the latest distribution, which favors the newest items. The others use zipfian,
which favors a few hot items. The uniform distribution chooses all items equally often.

Without --rate, each worker runs its operations back to back (closed loop). This mode measures
throughput but hides stalls. To measure latency, set --rate to about half of that throughput.
Latency is then counted from each operation's scheduled start. If the start delay is a significant
part of the latency, or if some operations never start, increase --clients or reduce --rate.

Latencies cover only successful operations, including their retries. Resource usage comes from the
nodes' metrics and includes background work, so run for at least 30 seconds to capture compactions.
Ctrl-C prints the results so far. The exit code is 1 after Ctrl-C or if --max-errors is exceeded.`,
		Example: `  starling bench --workload a --duration 30s
  starling bench --workload c --skip-load --rate 2000 --clients 256`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			b, err := newBenchRun(env, &f)
			if err != nil {
				return err
			}
			return b.run(cmd.Context())
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.workload, "workload", "a", "YCSB workload to run, identified by its letter")
	flags.StringVar(&f.distribution, "distribution", "",
		"key distribution: zipfian, uniform or latest (default: set by the workload)")
	flags.Uint64Var(&f.numItems, "items", 100_000, "number of items to load before the run")
	flags.IntVar(&f.valueBytes, "value-bytes", 1024, "size of each value in bytes")
	flags.IntVar(&f.numWorkers, "clients", 64, "number of concurrent workers, each with one operation in flight")
	flags.IntVar(&f.connections, "connections", 1, "number of connection pools that the workers share")
	flags.DurationVar(&f.duration, "duration", 30*time.Second, "duration of the measured run")
	flags.DurationVar(&f.warmup, "warmup", 5*time.Second, "how long to run the workload before measuring")
	flags.Float64Var(&f.opsPerSecond, "rate", 0, "operations to start per second (0 means no limit)")
	flags.BoolVar(&f.fixedIntervals, "even", false,
		"with --rate, start operations at fixed rather than random intervals")
	flags.StringVarP(&f.bucket, "bucket", "b", "bench", "bucket to use; created if it does not exist")
	flags.IntVarP(&f.replicationFactor, "replicas", "n", 0,
		"replication factor (default: 3 or the number of nodes, whichever is smaller)")
	flags.StringVar(&f.conflictPolicy, "conflict", "",
		"conflict policy of a new bucket: lww, siblings or linearizable (default lww)")
	flags.BoolVar(&f.loadOnly, "load-only", false, "load the items and exit without running the workload")
	flags.BoolVar(&f.skipLoad, "skip-load", false, "reuse the items loaded by an earlier run with the same --items "+
		"value (workload e does not share items with the other workloads)")
	flags.Uint64Var(&f.seed, "seed", 1, "random seed")
	flags.Float64Var(&f.maxErrorFraction, "max-errors", 0.01,
		"exit with code 1 if more than this fraction of operations fail (0 to 1)")
	f.consistency.AddReadFlags(cmd)
	f.consistency.AddWriteFlags(cmd)
	return cmd
}

func workloadsHelp() string {
	var all []string
	for _, w := range bench.Workloads() {
		all = append(all, w.Name+" "+w.Description)
	}
	return render.FormatColumns(all)
}

// WorkloadCompletions returns the workloads for shell completion.
func WorkloadCompletions() (out []string) {
	for _, w := range bench.Workloads() {
		out = append(out, w.Name+"\t"+w.Description)
	}
	return out
}

func (f *benchFlags) validate() error {
	switch {
	case f.numItems < 1:
		return cmdenv.Usagef("invalid --items %d: must be at least 1", f.numItems)
	case f.valueBytes < 0 || f.valueBytes > maxBenchValueBytes:
		return cmdenv.Usagef("invalid --value-bytes %d: must be 0 to %d", f.valueBytes, maxBenchValueBytes)
	case f.numWorkers < 1 || f.numWorkers > maxBenchWorkers:
		return cmdenv.Usagef("invalid --clients %d: must be 1 to %d", f.numWorkers, maxBenchWorkers)
	case f.connections < 1 || f.connections > maxBenchConnections:
		return cmdenv.Usagef("invalid --connections %d: must be 1 to %d", f.connections, maxBenchConnections)
	case f.duration <= 0:
		return cmdenv.Usagef("invalid --duration %v: must be positive", f.duration)
	case f.warmup < 0:
		return cmdenv.Usagef("invalid --warmup %v: must not be negative", f.warmup)
	case !(f.opsPerSecond >= 0 && f.opsPerSecond <= 1e6):
		return cmdenv.Usagef("invalid --rate %g: must be from 0 to 1000000", f.opsPerSecond)
	case f.fixedIntervals && f.opsPerSecond == 0:
		return cmdenv.Usagef("--even requires --rate")
	case !(f.maxErrorFraction >= 0 && f.maxErrorFraction <= 1):
		return cmdenv.Usagef("invalid --max-errors %g: must be a fraction from 0 to 1", f.maxErrorFraction)
	case f.loadOnly && f.skipLoad:
		return cmdenv.Usagef("--load-only cannot be combined with --skip-load")
	case f.replicationFactor < 0:
		return cmdenv.Usagef("invalid -n %d: must not be negative", f.replicationFactor)
	}
	return nil
}

// benchRun holds the configuration and the clients of one benchmark run.
type benchRun struct {
	env      *cmdenv.Env
	flags    *benchFlags
	workload bench.Workload
	// distribution is the workload's key distribution, unless --distribution overrides it.
	distribution   bench.Distribution
	conflictPolicy client.Conflict
	readOpts       []client.CallOption
	writeOpts      []client.CallOption
	updateOpts     []client.CallOption
	keySpace       *bench.KeySpace
	values         *bench.ValueGenerator

	clients []*client.Client
	bucket  client.Bucket
	// createdBucket is true if this run created the bucket.
	createdBucket bool
}

func newBenchRun(env *cmdenv.Env, f *benchFlags) (*benchRun, error) {
	if err := f.validate(); err != nil {
		return nil, err
	}
	b := &benchRun{env: env, flags: f}
	var err error
	if b.workload, err = bench.ParseWorkload(f.workload); err != nil {
		return nil, cmdenv.Usagef("--workload: %w", err)
	}
	b.distribution = b.workload.Distribution
	if err := cmp.Or(
		cmdflag.ParseIfSet(&b.distribution, "--distribution", f.distribution, bench.ParseDistribution),
		cmdflag.ParseIfSet(&b.conflictPolicy, "--conflict", f.conflictPolicy, client.ParseConflict),
	); err != nil {
		return nil, err
	}
	if b.readOpts, err = f.consistency.ReadOptions(); err != nil {
		return nil, err
	}
	if b.writeOpts, err = f.consistency.WriteOptions(); err != nil {
		return nil, err
	}
	if b.updateOpts, err = f.consistency.Options(); err != nil {
		return nil, err
	}
	// The last argument of NewKeySpace identifies this benchmark run in the keys that it inserts.
	// It is random rather than derived from --seed, so that every run inserts new items.
	if b.keySpace, err = bench.NewKeySpace(f.numItems, b.workload.UsesSortKeys, mathrand.Uint64()); err != nil {
		return nil, err
	}
	b.values = bench.NewValueGenerator(f.valueBytes, f.seed)
	return b, nil
}

func (b *benchRun) run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, b.close()) }()
	// The nodes under test may share this machine. This process has a small heap, so with the
	// default GOGC its garbage collector would run often and take CPU time from the nodes.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	if err := b.ensureClients(ctx, 1); err != nil {
		return err
	}
	if err := b.ensureBucket(ctx); err != nil {
		return err
	}
	report := b.newReport()
	if !b.flags.skipLoad {
		if report.Load, err = b.loadItems(ctx); err != nil {
			return err
		}
		b.env.Notef("Loaded %d items in %.1f s (%.0f per second).",
			report.Load.Items, report.Load.Seconds, report.Load.PerSecond)
	}
	if b.flags.loadOnly {
		return b.showReport(report)
	}
	// Open the remaining clients only after the load phase. If opened earlier, they could contact
	// nodes that have not yet learned about a newly created bucket.
	if err := b.ensureClients(ctx, b.flags.connections); err != nil {
		return err
	}
	if err := b.measure(ctx, report); err != nil {
		return err
	}
	if err := b.showReport(report); err != nil {
		return err
	}
	return b.checkResult(ctx, report.Result)
}

// ensureClients opens additional clients until b.clients has the requested length.
func (b *benchRun) ensureClients(ctx context.Context, clients int) error {
	for len(b.clients) < clients {
		c, err := b.env.Connect(ctx)
		if err != nil {
			return err
		}
		b.clients = append(b.clients, c)
	}
	return nil
}

func (b *benchRun) close() (err error) {
	for _, c := range b.clients {
		err = errors.Join(err, c.Close())
	}
	return err
}

func (b *benchRun) measure(ctx context.Context, report *benchReport) error {
	runner, err := bench.NewRunner(bench.Options{
		Workload: b.workload, Distribution: b.distribution, Items: b.keySpace, Values: b.values,
		Workers: b.flags.numWorkers, OpsPerSecond: b.flags.opsPerSecond,
		EvenArrivals: b.flags.fixedIntervals, Seed: b.flags.seed,
		Execute: b.executeOp, ErrorKind: benchErrorKind,
	})
	if err != nil {
		return err
	}
	if b.flags.warmup > 0 {
		b.env.Notef("Warming up for %v.", b.flags.warmup)
		if warm := runner.Run(ctx, b.flags.warmup); warm.Interrupted {
			return fmt.Errorf("bench interrupted before anything was measured: %w", ctx.Err())
		}
	}
	nodes := newMetricsScraper(ctx, b.clients[0], b.env)
	before, ownBefore := nodes.scrapeAllNodes(ctx), bench.SelfMetrics()
	b.env.Notef("Measuring for %v.", b.flags.duration)
	report.Result = runner.Run(ctx, b.flags.duration)
	report.ClientCPUSeconds, _ = bench.SelfMetrics().CPUSince(ownBefore)
	// Scrape the nodes' final metrics even if the user has interrupted the benchmark.
	after := nodes.scrapeAllNodes(context.WithoutCancel(ctx))
	report.ServerUsage = bench.NewClusterUsage(before, after)
	if nodes.err != nil {
		report.ServerUsage.Notes = append(report.ServerUsage.Notes,
			fmt.Sprintf("Node metrics are unavailable: %v.", nodes.err))
	}
	return nil
}

// checkResult returns an error if the run was interrupted or too few operations succeeded.
func (b *benchRun) checkResult(ctx context.Context, r *bench.Result) error {
	switch share := r.ErrorFraction(); {
	case r.Interrupted:
		return fmt.Errorf("bench interrupted: %w", ctx.Err())
	case r.Attempts() == 0:
		return fmt.Errorf("bench: no operation completed within %v", b.flags.duration)
	case share > b.flags.maxErrorFraction:
		return fmt.Errorf("bench: %.1f%% of the operations failed, but --max-errors allows only %.1f%%",
			100*share, 100*b.flags.maxErrorFraction)
	}
	return nil
}
