// Package growth measures how the cost of requests and background jobs depends on the data around
// them. The same table of work runs on server processes for scripts/bench, and on in-memory nodes
// in this package's tests. See test/bench/README.md.
package growth

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"
)

// Axis is a dimension along which the data grows.
type Axis string

// Base is the data that has not grown. Each other axis multiplies one field of a Size by ten.
const (
	Base    Axis = "base"
	Items   Axis = "items"
	Deleted Axis = "deleted"
	Buckets Axis = "buckets"
)

// Axes lists the axes, starting with Base.
var Axes = []Axis{Base, Items, Deleted, Buckets}

// Size is the amount of data that surrounds the work.
type Size struct {
	// Items and Deleted are the live and the deleted items in each bucket that the work uses.
	Items, Deleted int
	// Buckets is the number of other buckets.
	Buckets int
}

// Grow returns the size with ten times the data along an axis.
func (s Size) Grow(axis Axis) Size {
	switch axis {
	case Items:
		s.Items *= 10
	case Deleted:
		s.Deleted *= 10
	case Buckets:
		s.Buckets *= 10
	}
	return s
}

// A step acts on the cluster, and fails if the result is not the expected one.
type step func(context.Context, *fixture) error

// work is a request or a background job.
type work struct {
	// name begins with the RPC, route or operation. A variant follows after a comma.
	name string
	// before and after surround each run, and are not measured. They may be nil.
	before, run, after step
	// once is set for work that cannot be repeated, or whose first run is of interest.
	once bool
	// swept is set for transactions. Periodic sweeps read their records and deleted locks, which adds to
	// the cost of later work, so a trial has only one run.
	swept bool
	// growsWith holds the axes along which the cost is known to grow, each with its reason.
	growsWith reasons
}

type reasons map[Axis]string

// allWork returns the table of work in the order in which it runs. Requests come first, while no
// deleted item has been purged.
func allWork() []work {
	return slices.Concat(dataRequests(), httpRequests(), dynamoDBRequests(), adminRequests(), jobs(), streamWork())
}

// Measure fills a new cluster with data, and returns the cost of one run of each piece of work, by
// name. Requests are averaged over up to repeats runs. After an error, it returns the costs so far.
func Measure(ctx context.Context, cluster Cluster, size Size, repeats int) (map[string]Cost, error) {
	conn, err := Connect(ctx, cluster)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	f := &fixture{Conn: conn}
	if err := f.load(ctx, size); err != nil {
		return nil, fmt.Errorf("load: %w", err)
	}
	costs := map[string]Cost{}
	for _, w := range allWork() {
		cost, err := f.measure(ctx, w, repeats)
		if err != nil {
			return costs, fmt.Errorf("%s: %w", w.name, err)
		}
		costs[w.name] = cost
	}
	return costs, nil
}

// measure returns the lowest cost of three trials, because cold caches and unrelated background work
// can only add to a trial. Two quorum reads can each reach a replica whose caches are cold.
func (f *fixture) measure(ctx context.Context, w work, repeats int) (Cost, error) {
	if w.once || w.swept || w.before != nil || w.after != nil {
		repeats = 1
	}
	lowest, err := f.trial(ctx, w, repeats)
	if err != nil || w.once {
		return lowest, err
	}
	for range 2 {
		cost, err := f.trial(ctx, w, repeats)
		if err != nil {
			return Cost{}, err
		}
		lowest = lowest.combine(cost, math.Min)
	}
	return lowest, nil
}

func (f *fixture) trial(ctx context.Context, w work, repeats int) (Cost, error) {
	if err := sequence(w.before)(ctx, f); err != nil {
		return Cost{}, err
	}
	var runs int
	cost, err := f.costOf(ctx, func() (err error) {
		runs, err = f.repeat(ctx, w.run, repeats)
		return err
	})
	if err != nil {
		return Cost{}, err
	}
	return cost.per(runs), sequence(w.after)(ctx, f)
}

// repeat runs a step up to limit times, and returns the number of runs. It starts no run after a
// second, because some requests, such as range deletes, wait for that long by design.
func (f *fixture) repeat(ctx context.Context, run step, limit int) (runs int, err error) {
	start := time.Now()
	for {
		err = run(ctx, f)
		runs++
		if err != nil || runs >= limit || time.Since(start) >= time.Second {
			return runs, err
		}
	}
}

// sequence returns a step that runs the non-nil steps in order.
func sequence(steps ...step) step {
	return func(ctx context.Context, f *fixture) error {
		for _, s := range steps {
			if s == nil {
				continue
			}
			if err := s(ctx, f); err != nil {
				return err
			}
		}
		return nil
	}
}
