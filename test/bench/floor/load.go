package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/test/bench/others"
)

// Report holds the results of a load run.
type Report struct {
	StoreName string        `json:"floor"`
	Result    *bench.Result `json:"result"`
	// The CPU seconds used during the measurement, by this process and by the processes in --pids.
	ClientCPUSeconds float64 `json:"cpu_seconds"`
	ServerCPUSeconds float64 `json:"server_cpu_seconds"`
}

// loadOptions holds the flags of the load command.
type loadOptions struct {
	addrs                  []string
	pids                   []int
	workload               string
	fillOnly               bool
	numItems               uint64
	numClients, valueBytes int
	duration, warmup       time.Duration
}

const (
	// overrunTimeout is how long a run may exceed its duration. Operations have no timeouts of
	// their own.
	overrunTimeout = 30 * time.Second
	// fillWorkers is the concurrency of the initial load, and fillTimeout is its time limit.
	fillWorkers = 256
	fillTimeout = 10 * time.Minute
)

// storeOpeners maps each store name to the function that connects to it.
var storeOpeners = map[string]func(ctx context.Context, addrs []string, callers int) (*others.Store, error){
	"floor": func(ctx context.Context, addrs []string, _ int) (*others.Store, error) {
		return openBaselineStore(ctx, addrs, false)
	},
	"direct": func(ctx context.Context, addrs []string, _ int) (*others.Store, error) {
		return openBaselineStore(ctx, addrs, true)
	},
	"redis": others.OpenRedis,
	"nats":  others.OpenNATS,
	"etcd":  others.OpenEtcd,

	"transactions": others.OpenEtcdTxn,
}

func loadCommand(out io.Writer) *cobra.Command {
	var l loadOptions
	cmd := &cobra.Command{
		Use: "load STORE", Short: "Run a starling bench workload against a store and print the result as JSON", Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if l.fillOnly {
				return l.fillStore(cmd.Context(), args[0])
			}
			r, err := l.measure(cmd.Context(), args[0])
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			return json.NewEncoder(out).Encode(r)
		},
	}
	f := cmd.Flags()
	f.StringSliceVar(&l.addrs, "addrs", nil, "addresses of the servers")
	f.IntSliceVar(&l.pids, "pids", nil, "process IDs of the servers, for measuring CPU time")
	f.BoolVar(&l.fillOnly, "fill", false, "store the items and stop")
	f.StringVar(&l.workload, "workload", "a", "letter of the workload: a, b, c or w")
	f.Uint64Var(&l.numItems, "items", 100_000, "number of items")
	f.IntVar(&l.numClients, "clients", 64, "number of concurrent clients")
	f.IntVar(&l.valueBytes, "value-bytes", 1024, "bytes of each value")
	f.DurationVar(&l.duration, "duration", 10*time.Second, "duration of the measurement")
	f.DurationVar(&l.warmup, "warmup", time.Second, "warm-up time")
	return cmd
}

// openStore connects to a store. It returns the same items and values that `starling bench` uses.
func (l *loadOptions) openStore(
	ctx context.Context, name string, callers int,
) (*others.Store, *bench.KeySpace, *bench.ValueGenerator, error) {
	connect, known := storeOpeners[name]
	if !known || len(l.addrs) == 0 {
		return nil, nil, nil, fmt.Errorf("no such store, or no --addrs")
	}
	items, err := bench.NewKeySpace(l.numItems, false, 0)
	if err != nil {
		return nil, nil, nil, err
	}
	s, err := connect(ctx, l.addrs, callers)
	return s, items, bench.NewValueGenerator(l.valueBytes, 1), err
}

// fillStore writes all items.
func (l *loadOptions) fillStore(ctx context.Context, name string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, fillTimeout)
	defer cancel()
	s, items, values, err := l.openStore(ctx, name, fillWorkers)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	// The servers may have just started.
	err = others.RetryUntilReady(ctx, func(ctx context.Context) error {
		return s.Put(ctx, 0, items.Key(0).Partition, values.InitialValue(0))
	})
	if err != nil {
		return err
	}
	var next atomic.Uint64
	filling, ctx := errgroup.WithContext(ctx)
	for caller := range fillWorkers {
		filling.Go(func() error {
			for {
				item := next.Add(1) - 1
				if item >= l.numItems {
					return nil
				}
				if err := s.Put(ctx, caller, items.Key(item).Partition, values.InitialValue(item)); err != nil {
					return err
				}
			}
		})
	}
	return filling.Wait()
}

// measure runs a workload.
func (l *loadOptions) measure(ctx context.Context, name string) (r Report, err error) {
	ctx, cancel := context.WithTimeout(ctx, l.warmup+l.duration+overrunTimeout)
	defer cancel()
	w, err := bench.ParseWorkload(l.workload)
	if err != nil {
		return r, err
	}
	s, items, values, err := l.openStore(ctx, name, l.numClients)
	if err != nil {
		return r, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	runner, err := bench.NewRunner(bench.Options{
		Workload: w, Items: items, Values: values, Workers: l.numClients,
		Seed: 1, Execute: newExecuteFunc(s), ErrorKind: error.Error,
	})
	if err != nil {
		return r, err
	}
	runner.Run(ctx, l.warmup)
	before, own := l.serverMetrics(), bench.SelfMetrics()
	r = Report{StoreName: name, Result: runner.Run(ctx, l.duration)}
	r.ClientCPUSeconds, _ = bench.SelfMetrics().CPUSince(own)
	for i, server := range l.serverMetrics() {
		used, ok := server.CPUSince(before[i])
		if !ok {
			return r, fmt.Errorf("the CPU time of process %d is not known", l.pids[i])
		}
		r.ServerCPUSeconds += used
	}
	if r.Result.Total.Failed > 0 {
		return r, fmt.Errorf("%d of %d operations failed: %v",
			r.Result.Total.Failed, r.Result.Attempts(), r.Result.Total.Errors)
	}
	return r, ctx.Err()
}

func (l *loadOptions) serverMetrics() (all []bench.Metrics) {
	for _, pid := range l.pids {
		all = append(all, bench.ProcessMetrics(pid))
	}
	return all
}

// newExecuteFunc adapts a store to a bench.ExecuteFunc.
func newExecuteFunc(s *others.Store) bench.ExecuteFunc {
	return func(ctx context.Context, caller int, op bench.Op) error {
		switch op.Kind {
		case bench.Read:
			value, err := s.Get(ctx, caller, op.Key.Partition)
			if err == nil && len(value) == 0 {
				err = errors.New("no item")
			}
			return err
		case bench.Update:
			return s.Put(ctx, caller, op.Key.Partition, op.Value)
		}
		return fmt.Errorf("unsupported operation %v", op.Kind)
	}
}
