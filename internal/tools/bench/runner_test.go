package bench

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// runReadWorkload runs a workload of reads under fake time.
func runReadWorkload(t *testing.T, o Options, duration time.Duration, do func(ctx context.Context) error) *Result {
	t.Helper()
	return runReadWorkloadContext(t, t.Context(), o, duration, do)
}

func runReadWorkloadContext(
	t *testing.T, ctx context.Context, o Options, duration time.Duration, do func(ctx context.Context) error,
) *Result {
	t.Helper()
	o.Workload, o.Items, o.Values = Workloads()[2], mustNewKeySpace(t, 10, false), NewValueGenerator(1, 1)
	o.Execute = func(ctx context.Context, _ int, _ Op) error { return do(ctx) }
	o.ErrorKind = func(err error) string { return err.Error() }
	r, err := NewRunner(o)
	if err != nil {
		t.Fatal(err)
	}
	return r.Run(ctx, duration)
}

func sleepingOp(d time.Duration) func(context.Context) error {
	return func(context.Context) error {
		time.Sleep(d)
		return nil
	}
}

func TestClosedLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := runReadWorkload(t, Options{Workers: 4}, time.Second, sleepingOp(10*time.Millisecond))
		if r.Total.Succeeded != 400 || r.Total.PerSecond != 400 ||
			r.Seconds != 1 || r.NumNotStarted != 0 || r.Interrupted {
			t.Errorf("%+v", r)
		}
		if l := r.Total.Latency; l.P50 < 9.99 || l.P50 > 10.01 || l.Max != l.P50 || r.StartLag.Max > 0.001 {
			t.Errorf("latency %+v, lag %+v", l, r.StartLag)
		}
		if len(r.ByKind) != 1 || r.ByKind[0].Kind != "read" {
			t.Errorf("kinds %+v", r.ByKind)
		}
	})
}

// An operation in flight at the end is awaited and counted, but does not add to the throughput.
func TestLateOperationsAddNoThroughput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := runReadWorkload(t, Options{Workers: 2}, time.Second, sleepingOp(700*time.Millisecond))
		if r.Total.Succeeded != 4 || r.Total.PerSecond != 2 || r.Seconds != 1 {
			t.Errorf("%+v", r.Total)
		}
	})
}

// In an open loop, a stall adds to the latency of every operation that was due during it.
func TestStallDelaysScheduledOperations(t *testing.T) {
	stall := func() func(context.Context) error {
		n := 0
		return func(context.Context) error {
			if n++; n == 50 { // due at 500 ms
				time.Sleep(300 * time.Millisecond)
			}
			return nil
		}
	}
	synctest.Test(t, func(t *testing.T) {
		r := runReadWorkload(t, Options{Workers: 1, OpsPerSecond: 100, EvenArrivals: true}, time.Second, stall())
		if r.Total.Succeeded != 99 || r.NumNotStarted != 0 {
			t.Fatalf("%d done, %d not started", r.Total.Succeeded, r.NumNotStarted)
		}
		// Operations due at 500, 510, ... 790 ms all finish at 800 ms, so their latencies are 300,
		// 290, ... 10 ms.
		if waited := countSlowerThan(r, 5); waited != 30 {
			t.Errorf("%d operations took longer than 5 ms, want 30: %+v", waited, r.Total.Histogram)
		}
		if countSlowerThan(r, 200) != 10 || countSlowerThan(r, 100) != 20 {
			t.Errorf("%+v", r.Total.Histogram)
		}
		if r.Total.Latency.Max < 299 || r.Total.Latency.Max > 301 || r.StartLag.Max < 289 || r.StartLag.Max > 291 {
			t.Errorf("latency %+v, lag %+v", r.Total.Latency, r.StartLag)
		}
	})
	// A closed loop suffers from coordinated omission: only one operation observes the stall.
	synctest.Test(t, func(t *testing.T) {
		do := stall()
		r := runReadWorkload(t, Options{Workers: 1}, time.Second, func(ctx context.Context) error {
			time.Sleep(time.Millisecond)
			return do(ctx)
		})
		if waited := countSlowerThan(r, 5); waited != 1 {
			t.Errorf("%d operations took longer than 5 ms, want 1", waited)
		}
	})
}

// countSlowerThan counts the operations in the histogram buckets that start at or above edge
// milliseconds.
func countSlowerThan(r *Result, edge float64) (n uint64) {
	for _, bar := range r.Total.Histogram {
		if bar.FromMillis >= edge {
			n += bar.Count
		}
	}
	return n
}

// If the target cannot keep up with the request rate, overdue operations count as NumNotStarted.
func TestUnstartedOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var inFlight, maxInFlight atomic.Int64
		r := runReadWorkload(t, Options{Workers: 2, OpsPerSecond: 10, EvenArrivals: true},
			5*time.Second, func(context.Context) error {
				maxInFlight.Store(max(maxInFlight.Load(), inFlight.Add(1)))
				time.Sleep(time.Second)
				inFlight.Add(-1)
				return nil
			})
		if r.Total.Succeeded+r.NumNotStarted != 49 || r.Total.Succeeded != 10 { // due at 0.1, 0.2, ... 4.9 s
			t.Errorf("%d done, %d not started", r.Total.Succeeded, r.NumNotStarted)
		}
		if maxInFlight.Load() != 2 {
			t.Errorf("%d operations in flight at once, want 2", maxInFlight.Load())
		}
	})
}

// At a very high rate, the runner must compute the number of unstarted operations, because
// generating each one would take too long.
func TestExcessiveRate(t *testing.T) {
	for _, even := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			r := runReadWorkload(t, Options{Workers: 1, OpsPerSecond: 1e8, EvenArrivals: even},
				time.Minute, sleepingOp(time.Second))
			// Random intervals are truncated to whole nanoseconds, so slightly more operations are
			// due.
			if r.Total.Succeeded != 60 || r.NumNotStarted < 5_990_000_000 || r.NumNotStarted > 6_060_000_000 {
				t.Errorf("%d done, %d not started", r.Total.Succeeded, r.NumNotStarted)
			}
		})
	}
}

func TestPoissonArrivals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var starts []time.Time
		o := Options{Workers: 1, OpsPerSecond: 1000, Seed: 5}
		r := runReadWorkload(t, o, 20*time.Second, func(context.Context) error {
			starts = append(starts, time.Now())
			return nil
		})
		if r.Total.Succeeded < 19_400 || r.Total.Succeeded > 20_600 { // the standard deviation is 141
			t.Errorf("%d operations, want about 20,000", r.Total.Succeeded)
		}
		short := 0
		for i := 1; i < len(starts); i++ {
			if starts[i].Sub(starts[i-1]) < time.Millisecond {
				short++
			}
		}
		// A fraction 1-1/e of exponentially distributed intervals is shorter than the mean.
		if share := float64(short) / float64(len(starts)); share < 0.615 || share > 0.65 {
			t.Errorf("%.3f of the gaps are shorter than the mean, want 0.632", share)
		}
	})
}

func TestErrorsAreCountedByKind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := 0
		r := runReadWorkload(t, Options{Workers: 1}, time.Second, func(context.Context) error {
			time.Sleep(10 * time.Millisecond)
			switch n++; n % 10 {
			case 1:
				return errors.New("refused")
			case 2, 3:
				return errors.New("late")
			}
			return nil
		})
		if r.Total.Succeeded != 70 || r.Total.Failed != 30 ||
			r.Total.Errors["refused"] != 10 || r.Total.Errors["late"] != 20 {
			t.Errorf("%+v", r.Total)
		}
		if r.ErrorFraction() != 0.3 || r.Attempts() != 100 || r.Total.PerSecond != 70 {
			t.Errorf("error fraction %v of %d attempts, %v ops/s", r.ErrorFraction(), r.Attempts(), r.Total.PerSecond)
		}
	})
}

// An interrupted run keeps its measurements, and canceled operations do not count as errors.
func TestInterruptedRunKeepsResults(t *testing.T) {
	for _, rate := range []float64{0, 100} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond+time.Microsecond)
			defer cancel()
			r := runReadWorkloadContext(t, ctx,
				Options{Workers: 1, OpsPerSecond: rate, EvenArrivals: true}, time.Minute,
				func(ctx context.Context) error {
					if !sleepUntil(ctx, time.Now().Add(10*time.Millisecond)) {
						return ctx.Err()
					}
					return nil
				})
			if !r.Interrupted || r.Total.Failed != 0 || r.Total.Succeeded < 49 || r.Total.Succeeded > 50 ||
				r.Seconds > 0.51 || r.NumNotStarted > 1 {
				t.Errorf("rate %v: %+v", rate, r)
			}
		})
	}
}

func TestOptionsAreChecked(t *testing.T) {
	good := Options{
		Workload: Workloads()[0], Items: mustNewKeySpace(t, 1, false), Values: NewValueGenerator(1, 1), Workers: 1,
		Execute: func(context.Context, int, Op) error { return nil }, ErrorKind: func(error) string { return "" },
	}
	if _, err := NewRunner(good); err != nil {
		t.Fatal(err)
	}
	for name, invalidate := range map[string]func(*Options){
		"callers": func(o *Options) { o.Workers = 0 },
		"rate":    func(o *Options) { o.OpsPerSecond = -1 },
		"items":   func(o *Options) { o.Items = nil },
		"target":  func(o *Options) { o.Execute = nil },
	} {
		o := good
		invalidate(&o)
		if _, err := NewRunner(o); err == nil {
			t.Errorf("invalid %s accepted", name)
		}
	}
}

// TestEveryInsertIsAcknowledged checks that the runner acknowledges failed inserts to the key space
// too. Otherwise one failure would stop NumStored from growing.
func TestEveryInsertIsAcknowledged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		items, fail := mustNewKeySpace(t, 100, false), rand.New(rand.NewPCG(1, 1))
		inserts := uint64(0)
		r, err := NewRunner(Options{
			Workload: Workloads()[3], Items: items, Values: NewValueGenerator(1, 1), Workers: 1,
			Execute: func(_ context.Context, _ int, op Op) error {
				time.Sleep(time.Millisecond)
				if op.Kind == Insert {
					inserts++
				}
				if fail.IntN(2) == 0 {
					return errors.New("failed")
				}
				return nil
			},
			ErrorKind: func(error) string { return "failed" },
		})
		if err != nil {
			t.Fatal(err)
		}
		r.Run(t.Context(), time.Second)
		if inserts == 0 || items.NumStored() != 100+inserts {
			t.Errorf("%d inserts, %d stored", inserts, items.NumStored())
		}
	})
}
