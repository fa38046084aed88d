//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/starling-db/starling/test/bench/growth"
)

// scalingSuites holds the suites that compare the current build with itself as its data grows. Each
// returns its results for the --json file, even with an error.
var scalingSuites = map[string]func(*suite, context.Context) (any, error){
	growthSuite: (*suite).measureGrowth, queueSuite: (*suite).measureQueues, enduranceSuite: (*suite).measureEndurance,
}

// scalingOptions holds the flags of the scalingSuites.
type scalingOptions struct {
	size      growth.Size
	repeats   int
	queue     growth.QueueRun
	endurance growth.EnduranceRun
}

func (o *scalingOptions) addFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.IntVar(&o.size.Items, "base-items", 5000, "live items per bucket before growth")
	f.IntVar(&o.size.Deleted, "base-deleted", 5000, "deleted items per bucket before growth")
	f.IntVar(&o.size.Buckets, "base-buckets", 20, "other buckets before growth")
	f.IntVar(&o.repeats, "repeats", 100, "maximum number of requests per trial, which ends after a second")
	f.IntVar(&o.queue.Rate, "queue-rate", 200, "items per second")
	f.IntVar(&o.queue.Batch, "queue-batch", 1, "items per request")
	f.DurationVar(&o.queue.Duration, "queue-duration", 20*time.Minute, "duration of each queue's run")
	f.DurationVar(&o.queue.Interval, "queue-interval", time.Minute, "duration of each measurement")
	f.IntVar(&o.endurance.Items, "node-items", 20_000_000, "number of 16-byte items on each node")
	f.IntVar(&o.endurance.Rate, "change-rate", 1000, "overwrites, deletes and writes with a TTL per second")
	f.DurationVar(&o.endurance.Steady, "steady", 2*time.Minute, "time between the load and the crash")
	f.DurationVar(&o.endurance.Outage, "outage", 10*time.Minute, "time for which one node is down")
}

func (o *scalingOptions) validate() error {
	switch {
	case min(o.size.Items, o.size.Deleted, o.endurance.Items) < 100:
		return usagef("--base-items, --base-deleted and --node-items must be at least 100")
	case min(o.size.Buckets, o.repeats, o.queue.Rate, o.queue.Batch, o.endurance.Rate) < 1:
		return usagef("--base-buckets, --repeats, --queue-rate, --queue-batch and --change-rate must be at least 1")
	case o.queue.Interval < time.Second || o.queue.Duration < 2*o.queue.Interval:
		return usagef("--queue-interval must be at least 1s, and --queue-duration at least twice as long")
	case min(o.endurance.Steady, o.endurance.Outage) < 0:
		return usagef("--steady and --outage must not be negative")
	}
	return nil
}

func (s *suite) runScalingSuite(ctx context.Context) error {
	ctx, s.abort = context.WithCancelCause(ctx)
	defer s.abort(nil)
	results, err := scalingSuites[s.opts.suite](s, ctx)
	return errors.Join(context.Cause(ctx), err, s.saveJSON(map[string]any{"suite": s.opts.suite, "results": results}))
}

func (s *suite) measureGrowth(ctx context.Context) (any, error) {
	results := growth.Results{}
	for _, axis := range growth.Axes {
		size := s.opts.scaling.size.Grow(axis)
		s.logf("measuring with %d items, %d deleted items and %d other buckets", size.Items, size.Deleted, size.Buckets)
		archive := filepath.Join(s.dir, string(axis)+"-archive")
		key := archive + ".key"
		if err := runAndDecodeJSON(ctx, nil, s.opts.starlingBinary, "backup", "init", archive, "--key", key); err != nil {
			return results, err
		}
		args := []string{
			"--repair-interval", "0", "--scrub-rate", "0", "--archive", archive, "--archive-key", key,
			"--slow-request", "1m", // otherwise the machine's load decides how many requests are listed
		}
		err := s.withProcessCluster(ctx, string(axis), args, func(c growth.Cluster) (err error) {
			results[axis], err = growth.Measure(ctx, c, size, s.opts.scaling.repeats)
			return err
		})
		if err != nil {
			return results, err
		}
	}
	s.logf("\n%s", results.Table())
	return results, s.reportMisses(results.Violations())
}

func (s *suite) reportMisses(misses []string) error {
	for _, miss := range misses {
		s.logf("MISSED %s", miss)
	}
	if len(misses) > 0 {
		return errTargetMissed
	}
	s.logf("all targets met")
	return nil
}

// runOnNewCluster calls run with a connection to nodes that have the default settings.
func (s *suite) runOnNewCluster(ctx context.Context, name string, run func(context.Context, *growth.Conn) error) error {
	return s.withProcessCluster(ctx, name, nil, func(c growth.Cluster) error {
		conn, err := growth.Connect(ctx, c)
		if err != nil {
			return err
		}
		defer conn.Close()
		return run(ctx, conn)
	})
}

func (s *suite) measureQueues(ctx context.Context) (any, error) {
	results := map[string][]growth.QueueInterval{}
	var misses []string
	for _, kind := range s.opts.measurements {
		run := s.opts.scaling.queue
		run.Kind = kind
		run.Report = func(in growth.QueueInterval) {
			results[kind] = append(results[kind], in)
			ratio := in.PerItem.CPUSeconds / results[kind][0].PerItem.CPUSeconds
			line := fmt.Sprintf("%s, interval %d: %.0f items/s; per item %.2f ms of CPU (%.2f times the first), %v",
				kind, len(results[kind]), in.ItemsPerSecond, in.PerItem.CPUSeconds*1000, ratio, in.PerItem)
			s.logf("%s", line)
			if ratio > 2 || in.ItemsPerSecond < 0.9*float64(run.Rate) {
				misses = append(misses, line)
			}
		}
		if err := s.runOnNewCluster(ctx, kind, run.Run); err != nil {
			return results, err
		}
	}
	return results, s.reportMisses(misses)
}

func (s *suite) measureEndurance(ctx context.Context) (any, error) {
	var phases []growth.Phase
	run := s.opts.scaling.endurance
	s.logf("%-9s %8s %10s %8s %12s %9s %9s %12s %13s %13s", "PHASE", "SECONDS", "WRITES", "CPU S", "EXAMINED",
		"READ MB", "SENT MB", "PEAK RSS MB", "PEAK DISK MB", "PEAK BACKLOG")
	run.Report = func(p growth.Phase) {
		phases = append(phases, p)
		s.logf("%-9s %8.0f %10d %8.1f %12.0f %9.1f %9.1f %12.0f %13.0f %13.0f",
			p.Name, p.Seconds, p.Writes, p.Cost.CPUSeconds, p.Cost.Examined, p.Cost.BytesRead/1e6, p.Cost.BytesSent/1e6,
			p.PeakMemoryBytes/1e6, p.PeakDiskBytes/1e6, p.PeakPurgeBacklog)
	}
	err := s.runOnNewCluster(ctx, enduranceSuite, run.Run)
	if err == nil {
		s.logf("no item was lost, stale or resurrected, and the purge backlog drained")
	}
	return phases, err
}
