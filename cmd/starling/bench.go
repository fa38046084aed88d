package main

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
	"github.com/starling-db/starling/internal/bench"
)

// Bounds of what a benchmark may be told.
const (
	maxBenchCallers     = 100_000
	maxBenchConnections = 1_000
	maxBenchValue       = 16 << 20
)

type benchFlags struct {
	call         callFlags
	workload     string
	distribution string
	items        uint64
	valueBytes   int
	clients      int
	connections  int
	duration     time.Duration
	warmup       time.Duration
	rate         float64
	even         bool
	n            int
	conflict     string
	loadOnly     bool
	skipLoad     bool
	seed         uint64
	maxErrors    float64
	json         bool
}

func (a *app) benchCommand() *cobra.Command {
	f := benchFlags{call: callFlags{app: a}}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure the throughput, latency and CPU time of a cluster",
		Long: `Run a workload, and measure throughput, latency and CPU time. docs/performance.md explains the results.

` + benchWorkloads(),
		Example: `  starling bench --workload a --duration 30s
  starling bench --workload c --skip-load --rate 2000 --clients 256`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.json {
				if a.output != "" && a.output != outputJSON {
					return misused("--json and -o %s exclude each other", a.output)
				}
				a.output = outputJSON
			}
			b, err := a.newBenchRun(&f)
			if err != nil {
				return err
			}
			return b.run(cmd.Context())
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&f.workload, "workload", "a", "letter of the workload")
	flags.StringVar(&f.distribution, "distribution", "", "which items are used most: zipfian, uniform or latest (default: the workload's own)")
	flags.Uint64Var(&f.items, "items", 100_000, "number of items to store first")
	flags.IntVar(&f.valueBytes, "value-bytes", 1024, "size of each value in bytes")
	flags.IntVar(&f.clients, "clients", 64, "number of callers, each with one operation at a time")
	flags.IntVar(&f.connections, "connections", 1, "number of clients that the callers share, each with its own connections")
	flags.DurationVar(&f.duration, "duration", 30*time.Second, "how long to measure")
	flags.DurationVar(&f.warmup, "warmup", 5*time.Second, "how long to run the workload before measuring")
	flags.Float64Var(&f.rate, "rate", 0, "operations to start each second (0: as many as the callers manage)")
	flags.BoolVar(&f.even, "even", false, "with --rate: start operations at even, not at random intervals")
	flags.StringVarP(&f.call.bucket, "bucket", "b", "bench", "bucket, created if it does not exist")
	flags.IntVarP(&f.n, "replicas", "n", 0, "replicas of each item (default 3, or the number of nodes if that is less)")
	flags.StringVar(&f.conflict, "conflict", "", "conflict policy, for a new bucket: lww, siblings or linear (default lww)")
	flags.BoolVar(&f.loadOnly, "load-only", false, "store the items and stop")
	flags.BoolVar(&f.skipLoad, "skip-load", false, "use the items that an earlier run with the same --items has stored (for e: a run of e)")
	flags.Uint64Var(&f.seed, "seed", 1, "seed of the random numbers")
	flags.Float64Var(&f.maxErrors, "max-errors", 0.01, "share of operations that may fail before the exit code is 1, from 0 to 1")
	flags.BoolVar(&f.json, "json", false, "the same as -o json")
	f.call.read(cmd)
	f.call.write(cmd)
	return cmd
}

func benchWorkloads() string {
	var all []string
	for _, w := range bench.Workloads() {
		all = append(all, w.Name+" "+w.About)
	}
	return inColumns(all)
}

// benchChoices are the workloads for the completion of shells.
func benchChoices() (out []string) {
	for _, w := range bench.Workloads() {
		out = append(out, w.Name+"\t"+w.About)
	}
	return out
}

func (f *benchFlags) check() error {
	switch {
	case f.items < 1:
		return misused("--items %d: must be at least 1", f.items)
	case f.valueBytes < 0 || f.valueBytes > maxBenchValue:
		return misused("--value-bytes %d: must be 0 to %d", f.valueBytes, maxBenchValue)
	case f.clients < 1 || f.clients > maxBenchCallers:
		return misused("--clients %d: must be 1 to %d", f.clients, maxBenchCallers)
	case f.connections < 1 || f.connections > maxBenchConnections:
		return misused("--connections %d: must be 1 to %d", f.connections, maxBenchConnections)
	case f.duration <= 0:
		return misused("--duration %v: must be above zero", f.duration)
	case f.warmup < 0:
		return misused("--warmup %v: must not be negative", f.warmup)
	case !(f.rate >= 0 && f.rate <= 1e6):
		return misused("--rate %g: must be 0 to 1000000", f.rate)
	case f.even && f.rate == 0:
		return misused("--even needs --rate")
	case !(f.maxErrors >= 0 && f.maxErrors <= 1):
		return misused("--max-errors %g: must be a share from 0 to 1", f.maxErrors)
	case f.loadOnly && f.skipLoad:
		return misused("--load-only and --skip-load leave nothing to do")
	case f.n < 0:
		return misused("-n %d: must not be negative", f.n)
	}
	return nil
}

type benchRun struct {
	app      *app
	f        *benchFlags
	workload bench.Workload
	// distribution is the one that is used.
	distribution bench.Distribution
	conflict     client.Conflict
	readOpts     []client.CallOption
	writeOpts    []client.CallOption
	updateOpts   []client.CallOption
	items        *bench.Items
	values       *bench.Values

	clients []*client.Client
	bucket  client.Bucket
	// made: the bucket was not there before.
	made bool
}

func (a *app) newBenchRun(f *benchFlags) (*benchRun, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	b := &benchRun{app: a, f: f}
	var err error
	if b.workload, err = bench.ParseWorkload(f.workload); err != nil {
		return nil, misused("--workload: %w", err)
	}
	b.distribution = b.workload.Distribution
	if err := cmp.Or(
		parseFlag(&b.distribution, "--distribution", f.distribution, bench.ParseDistribution),
		parseFlag(&b.conflict, "--conflict", f.conflict, client.ParseConflict),
	); err != nil {
		return nil, err
	}
	if b.readOpts, err = f.call.readOptions(); err != nil {
		return nil, err
	}
	if b.writeOpts, err = f.call.writeOptions(); err != nil {
		return nil, err
	}
	if b.updateOpts, err = f.call.options(); err != nil {
		return nil, err
	}
	// Inserts of another run, with another mark, are of other items; the seed must not decide that.
	if b.items, err = bench.NewItems(f.items, b.workload.Grouped, mathrand.Uint64()); err != nil {
		return nil, err
	}
	b.values = bench.NewValues(f.valueBytes, f.seed)
	return b, nil
}

func (b *benchRun) run(ctx context.Context) (err error) {
	defer func() { err = errors.Join(err, b.close()) }()
	// What is measured are the nodes. They may be on the same machine, and this heap is so small that to tidy it would take a large part of it.
	defer debug.SetGCPercent(debug.SetGCPercent(400))
	if err := b.connect(ctx, 1); err != nil {
		return err
	}
	if err := b.ensureBucket(ctx); err != nil {
		return err
	}
	report := b.newReport()
	if !b.f.skipLoad {
		if report.Load, err = b.load(ctx); err != nil {
			return err
		}
		b.app.note("Stored %d items in %.1f s (%.0f a second).", report.Load.Items, report.Load.Seconds, report.Load.PerSecond)
	}
	if b.f.loadOnly {
		return b.show(report)
	}
	// Only now: a client that did not make the bucket asks nodes that may not know of it yet.
	if err := b.connect(ctx, b.f.connections); err != nil {
		return err
	}
	if err := b.measure(ctx, report); err != nil {
		return err
	}
	if err := b.show(report); err != nil {
		return err
	}
	return b.verdict(ctx, report.Result)
}

// connect opens clients until there are so many.
func (b *benchRun) connect(ctx context.Context, clients int) error {
	for len(b.clients) < clients {
		c, err := b.app.connect(ctx)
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
		Workload: b.workload, Distribution: b.distribution, Items: b.items, Values: b.values,
		Callers: b.f.clients, Rate: b.f.rate, Even: b.f.even, Seed: b.f.seed,
		Do: b.do, ErrorKind: benchErrorKind,
	})
	if err != nil {
		return err
	}
	if b.f.warmup > 0 {
		b.app.note("Warming up for %v.", b.f.warmup)
		if warm := runner.Run(ctx, b.f.warmup); warm.Interrupted {
			return fmt.Errorf("bench interrupted before anything was measured: %w", ctx.Err())
		}
	}
	nodes := newBenchNodes(ctx, b.clients[0], b.app)
	before, own := nodes.sample(ctx), bench.OwnMetrics()
	b.app.note("Measuring for %v.", b.f.duration)
	report.Result = runner.Run(ctx, b.f.duration)
	report.ClientCPU, _ = bench.OwnMetrics().CPUSince(own)
	// What was measured is complete even if the user has had enough.
	after := nodes.sample(context.WithoutCancel(ctx))
	report.Servers = bench.NewUsage(before, after)
	if nodes.err != nil {
		report.Servers.Notes = append(report.Servers.Notes, fmt.Sprintf("No figures of the nodes: %v.", nodes.err))
	}
	return nil
}

// verdict is the error of a run that was measured.
func (b *benchRun) verdict(ctx context.Context, r *bench.Result) error {
	switch share := r.ErrorShare(); {
	case r.Interrupted:
		return fmt.Errorf("bench interrupted: %w", ctx.Err())
	case r.Attempts() == 0:
		return fmt.Errorf("bench: no operation ended within %v", b.f.duration)
	case share > b.f.maxErrors:
		return fmt.Errorf("bench: %.1f%% of the operations failed, and --max-errors allows %.1f%%", 100*share, 100*b.f.maxErrors)
	}
	return nil
}
