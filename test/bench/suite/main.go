//go:build unix

// Command suite implements scripts/bench. It measures a cluster of real processes with `starling
// bench` and with bulk loads, interleaved with another release, a baseline store and other databases
// on the same machine.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/internal/tools/spawn"
)

// Nonzero exit codes.
const (
	exitFailed       = 1 // the benchmark could not be completed
	exitUsage        = 2
	exitTargetMissed = 9 // a target was missed
)

// errTargetMissed is returned if the benchmark completed but missed a target.
var errTargetMissed = errors.New("a target was missed")

// usageError reports an invalid command line.
type usageError struct{ error }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := rootCommand().ExecuteContext(ctx)
	stop()
	os.Exit(exitCode(err))
}

func exitCode(err error) int {
	switch {
	case err == nil:
		return 0
	case errors.Is(err, errTargetMissed):
		return exitTargetMissed
	}
	fmt.Fprintln(os.Stderr, "bench:", err)
	if errors.As(err, new(usageError)) {
		return exitUsage
	}
	return exitFailed
}

const help = `Benchmark a cluster of real processes on loopback. Runs are interleaved with those of other stores,
and the last table compares the medians with their targets. Rows marked as "reference" do not affect
the exit code.

--release checks for regressions against another starling binary. In the ycsb, bulk, size, api and app suites,
each measurement may use at most 1.1 times that binary's server CPU time per operation, and must
reach 0.85 times its throughput. The features suite has only the first of these targets.

--suite ycsb runs YCSB workloads A, B and C and the update-only workload W. The other stores are a
minimal baseline ("floor"), and Redis, NATS and etcd if they are installed. Three flags vary
the setup of both Starling builds, and omit the other stores:

  --conflict    With siblings, an update reads the item and then writes it with the context. If C and
                W both run, the row W-C shows the CPU time of the write alone: W's less C's, in the
                same run. With linear, an update is a conditional write.
  --rate        Measures latency at a fixed rate. For the latency of one caller, use --clients 1.
  --production  Turns on TLS, access control and continuous backup to a directory. Each node sees a
                cgroup memory limit of 1 GiB in a mount namespace of its own, which requires unshare.
                The kernel does not enforce the limit; the benchmark fails if a run ends above it.
                This flag also applies to the bulk, api, app and features suites.

--suite bulk runs each measurement on a new cluster: BatchPut of 16-byte rows (small) and of 1 KiB
rows (large), BatchGet of the small rows (get), and "starling import" of small JSON rows (import).
Three bare Pebble stores, and pipelined Redis if it is installed, run the two BatchPut loads.

--suite size loads 1 KiB rows once into nodes with caches of 32 + 32 MiB, and measures reads, scans
and updates. Finally, it overwrites all rows of the current build and measures disk use. Only one
cluster runs at a time. The other is suspended, so each store pays for its own compactions. Bare
Pebble runs the lookups, the scans and the copying of a join. --measure offers more measurements:

  cached-read, http-read  Reads from the item cache, and uniform reads through the HTTP API.
  cold-read, cold-http-read, cold-scan, cold-update
                          The store's files are evicted from the page cache (Linux only).
  leaf-read               95% reads and 5% deletes in a second bucket with large Merkle leaves.
  range-query, mixed-query
                          Queries of ten rows in that bucket; in the second, with as many updates.
  queue                   Each operation appends to a queue, queries its head and deletes it.
  join, differing-join    A node joins at full speed; in the second, 0.1% of the rows differ.
  rebuild                 A node that has lost all rows rebuilds its replicas.
  loaded-join             A node joins with default settings under a light load.
  reclaim                 The disk space that the old nodes free after a join.

The last five start each run from a copy of the loaded cluster, and are not profiled.

--suite api measures the DynamoDB API (get-item, query, update-item, put-item) and the HTTP API on an
lww bucket (http-get, http-put). Items have 1 KiB and are chosen uniformly; a query returns the
ten items of a partition key. --rate measures their cost at a fixed rate.

--suite app measures an application's requests with Starling's default settings, beside Redis, NATS and
etcd. Four mixes of gets and sets use items of 1 KiB in a siblings bucket, chosen by --distribution
(default-get, default-95-5, default-50-50, default-set). The others are sets of one such item (hot-set),
queries of 100 items of 100 bytes (query-100), and transactions that write two items of 1 KiB (transaction).

--suite features measures the server CPU time of each feature through the Go client, the HTTP API and the
DynamoDB API, with a small and a large input (Linux only). With --release, two clusters run at once, and each
run of a case consists of four slices of --duration in the order ABBA. Change feeds require --production.

  --only   Selects cases by regular expressions. A case has a name like go/linear/query/1000x100B,
           http/siblings/put/1x100KiB or dynamodb/BatchGetItem/100x100B.
  --after  Repeats the reads on a new cluster of the current build, once a node's replacement, a join or a
           restart of all nodes has settled. Each read may use at most 1.2 times the CPU time that it
           uses on a fresh cluster of the same size.

--suite growth runs each request type and background job with one and ten times the items, the deleted
items and the buckets. Its target is that no count more than doubles without a known reason.

--suite queue fills and consumes a queue in an lww bucket and in a DynamoDB table. Its targets for each
interval are 90% of the rate, and at most twice the CPU time per item of the first interval.

--suite endurance changes the items of a large bucket during a crash, an outage and a join. It then
waits for garbage collection and verifies every item.

Exit codes: 0 all targets met, 1 the benchmark failed, 2 invalid usage, 9 a target was missed.`

func rootCommand() *cobra.Command {
	var o options
	cmd := &cobra.Command{
		Use:   "./scripts/bench",
		Short: "Benchmark a local cluster against another release and other stores",
		Long:  help,
		Args:  cobra.NoArgs, SilenceErrors: true, SilenceUsage: true,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.validateAndResolve(cmd); err != nil {
				return err
			}
			return run(cmd.Context(), o, os.Stdout)
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	o.addCommonFlags(cmd)
	o.addSuiteFlags(cmd)
	return cmd
}

// run runs the benchmark and prints the results.
func run(ctx context.Context, o options, out *os.File) (err error) {
	s := &suite{
		opts: o, out: out, dir: o.dir, rounds: make([]round, o.runs),
		clusters: map[string]*spawn.Cluster{}, references: map[string]*referenceStore{},
		apiAddrs: map[string][]string{}, evicted: map[string]bool{},
	}
	if o.dir == "" {
		s.dir, err = os.MkdirTemp("", "starling-bench-")
	} else {
		err = os.Mkdir(o.dir, 0o700)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.stop()) }()
	if scalingSuites[o.suite] != nil {
		return s.runScalingSuite(ctx)
	}
	if o.suite == featuresSuite {
		return s.runFeatures(ctx)
	}
	if err := s.measure(ctx); err != nil {
		return err
	}
	rows := append(evaluateAllTargets(s.rounds), evaluateSizeTargets(s.loads, s.rounds)...)
	rows = append(rows, evaluateFigureTargets(s.rounds)...)
	if err := s.writeJSON(rows); err != nil {
		return err
	}
	fmt.Fprint(out, renderMedians(allMedians(s.rounds)), renderCosts(meanCosts(s.rounds)), renderLoads(s.loads),
		renderFigures(s.rounds))
	if len(rows) > 0 {
		fmt.Fprint(out, renderTargets(rows))
	}
	if anyTargetMissed(rows) {
		return errTargetMissed
	}
	return nil
}
