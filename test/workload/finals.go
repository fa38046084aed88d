package workload

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

const (
	// finalReadTimeout bounds the total time for reading the final state of all items.
	finalReadTimeout = 120 * time.Second
	// finalReadConcurrency is the number of concurrent final reads.
	finalReadConcurrency = 16
)

// ReadFinalStates sets run.Finals by reading every item from all owners, or with opts if given. It also
// sets run.PurgedBefore, without which checkers would report writes under a garbage-collected
// tombstone as lost.
func ReadFinalStates(ctx context.Context, cl *client.Client, run *history.Run, opts ...client.CallOption) (err error) {
	run.Finals, err = readItems(ctx, cl, run.Ops, opts)
	run.PurgedBefore = maxGCThreshold(run.Ops, time.Now())
	return err
}

// maxGCThreshold returns an upper bound on the tombstone GC threshold of nodes on this machine, or
// zero if all writes are newer. Clients cannot read the threshold, but the clock bounds it. A long
// repair interval does not rule out GC, because every node restart begins a watermark round.
func maxGCThreshold(ops []history.Op, now time.Time) causal.HLC {
	before := causal.PurgeBefore(causal.NewHLC(now.UnixMilli(), 0), 0)
	if !slices.ContainsFunc(ops, func(op history.Op) bool { return op.Dot.HLC != 0 && op.Dot.HLC <= before }) {
		return 0
	}
	return before
}

// readItems reads every item that ops accessed.
func readItems(
	ctx context.Context, cl *client.Client, ops []history.Op, opts []client.CallOption,
) ([]history.FinalState, error) {
	var keys []history.Key
	listed := make(map[history.Key]bool)
	for _, op := range ops {
		if !listed[op.Key] {
			listed[op.Key] = true
			keys = append(keys, op.Key)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, finalReadTimeout)
	defer cancel()
	finals := make([]history.FinalState, len(keys))
	errs := make([]error, len(keys))
	work := make(chan int)
	var reading sync.WaitGroup
	for range finalReadConcurrency {
		reading.Go(func() {
			for i := range work {
				finals[i].Key = keys[i]
				finals[i].Read, errs[i] = ReadFinalState(ctx, cl, keys[i], opts...)
			}
		})
	}
	for i := range keys {
		work <- i
	}
	close(work)
	reading.Wait()
	// Omit items whose read failed: their final state is unknown.
	var read []history.FinalState
	for i, f := range finals {
		if errs[i] == nil {
			read = append(read, f)
		}
	}
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) > 3 {
		errs = append(errs[:3], fmt.Errorf("and %d more", len(errs)-3))
	}
	return read, errors.Join(errs...)
}

// ReadFinalState reads one item as ReadFinalStates does, and retries until ctx ends.
func ReadFinalState(
	ctx context.Context, cl *client.Client, key history.Key, opts ...client.CallOption,
) ([]history.Version, error) {
	if len(opts) == 0 {
		opts = []client.CallOption{client.R(client.All), client.Strict()}
	}
	opts = append([]client.CallOption{client.Timeout(5 * time.Second)}, opts...)
	for {
		got, err := cl.Get(ctx, key.Bucket, keyOf(key), opts...)
		if err == nil {
			return VersionsOf(got.Versions), nil
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("read %s: %w", key, err)
		case <-time.After(retryDelay):
		}
	}
}

// WaitForHandoff waits up to limit until no node holds a hint, and returns the elapsed time.
func WaitForHandoff(ctx context.Context, cl *client.Client, limit time.Duration) (time.Duration, error) {
	start := time.Now()
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		left := "no answer"
		h, err := cl.Hints(ctx, client.Timeout(5*time.Second))
		if err == nil {
			left = describeHints(h)
		}
		if left == "" {
			return time.Since(start), nil
		}
		select {
		case <-ctx.Done():
			return time.Since(start), fmt.Errorf("hints are left after %v: %s", limit, left)
		case <-time.After(retryDelay):
		}
	}
}

func describeHints(h *client.Hints) string {
	var left []string
	for _, s := range h.Hints {
		if s.Items > 0 {
			left = append(left, fmt.Sprintf("%s holds %d for %s", s.Holder, s.Items, s.Target))
		}
	}
	for _, name := range h.Missing {
		left = append(left, name+" does not answer")
	}
	return strings.Join(left, ", ")
}
