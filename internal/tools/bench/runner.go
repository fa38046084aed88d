package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// ExecuteFunc executes one operation on behalf of a worker. Workers are numbered from 0. An
// ExecuteFunc must honor ctx and apply its own timeout.
type ExecuteFunc func(ctx context.Context, worker int, op Op) error

// Options configure a Runner.
type Options struct {
	Workload Workload
	// Distribution defaults to the distribution of the workload.
	Distribution Distribution
	Items        *KeySpace
	Values       *ValueGenerator
	// Workers is the maximum number of operations in flight.
	Workers int
	// OpsPerSecond is the number of operations to start per second, regardless of completions (open
	// loop). If it is 0, each worker starts an operation as soon as its previous one ends (closed
	// loop).
	OpsPerSecond float64
	// EvenArrivals spaces open-loop operations evenly. By default, arrivals are a Poisson process.
	EvenArrivals bool
	// Seed seeds all random choices.
	Seed uint64
	// Execute executes an operation. ErrorKind maps the errors of Execute to a small set of labels,
	// by which the result counts failures.
	Execute   ExecuteFunc
	ErrorKind func(error) string
}

// Validate returns an error if the options are invalid.
func (o *Options) Validate() error {
	switch {
	case o.Items == nil || o.Values == nil || o.Execute == nil || o.ErrorKind == nil:
		return fmt.Errorf("bench: Items, Values, Do and ErrorKind are required")
	case o.Workers < 1:
		return fmt.Errorf("bench: invalid number of workers %d: must be at least 1", o.Workers)
	case o.OpsPerSecond < 0 || o.OpsPerSecond > 1e8:
		return fmt.Errorf("bench: invalid rate %g: must be 0 to 100 million", o.OpsPerSecond)
	}
	return nil
}

// EnsureDefaults sets unset options to their defaults.
func (o *Options) EnsureDefaults() {
	if o.Distribution == "" {
		o.Distribution = o.Workload.Distribution
	}
}

// Runner generates load. It is not safe for concurrent use.
type Runner struct {
	opts       Options
	generators []*opGenerator // one generator per worker
	arrivalRNG *rand.Rand     // nil if arrivals are evenly spaced
}

// NewRunner validates the options and returns a Runner.
func NewRunner(o Options) (*Runner, error) {
	o.EnsureDefaults()
	if err := o.Validate(); err != nil {
		return nil, err
	}
	r := &Runner{opts: o}
	if !o.EvenArrivals {
		r.arrivalRNG = rand.New(rand.NewPCG(o.Seed, arrivalRNGStream))
	}
	for i := range o.Workers {
		r.generators = append(r.generators, &opGenerator{
			rng: rand.New(rand.NewPCG(o.Seed, uint64(i))), mix: o.Workload.Mix,
			chooseItem: o.Distribution.newChooser(o.Items), items: o.Items, values: o.Values,
		})
	}
	return r, nil
}

// Run generates load for the given duration. It waits for the operations in flight at the end and
// counts them. If ctx is canceled, it returns early and omits the interrupted operations. A later
// Run continues the same random sequences.
func (r *Runner) Run(ctx context.Context, duration time.Duration) *Result {
	start := time.Now()
	s := newSchedule(start, duration, r.opts.OpsPerSecond, r.arrivalRNG)
	rec := newRecorder(s.end)
	var wg sync.WaitGroup
	for i, gen := range r.generators {
		wg.Go(func() { r.runWorker(ctx, i, gen, s, rec) })
	}
	wg.Wait()
	stopped := s.end
	if now := time.Now(); now.Before(stopped) {
		stopped = now // the workers stopped before the scheduled end
	}
	return rec.result(stopped.Sub(start), s.countMissedOps(stopped), ctx.Err() != nil)
}

// runWorker executes operations one at a time until the schedule ends or ctx is canceled.
func (r *Runner) runWorker(ctx context.Context, worker int, gen *opGenerator, s *schedule, rec *recorder) {
	for ctx.Err() == nil {
		intended, ok := s.nextStart(time.Now())
		if !ok || !sleepUntil(ctx, intended) {
			return
		}
		op := gen.next()
		began := time.Now()
		err := r.opts.Execute(ctx, worker, op)
		ended := time.Now()
		if op.Kind == Insert {
			r.opts.Items.ackInsert(op.insertedItem)
		}
		switch {
		case err == nil:
			rec.recordSuccess(op.Kind, intended, began, ended)
		case ctx.Err() == nil:
			rec.recordFailure(op.Kind, intended, began, r.opts.ErrorKind(err))
		}
	}
}

// sleepUntil blocks until t. It returns false if ctx is canceled while it waits.
func sleepUntil(ctx context.Context, t time.Time) bool {
	pause := time.Until(t)
	return pause <= 0 || workers.Sleep(ctx, pause)
}
