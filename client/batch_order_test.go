package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// countingWrites returns writes of the values 1 to n. Each value is written to all keys in turn.
func countingWrites(n int, keys ...string) (items []client.PutItem) {
	for i := range n {
		for _, key := range keys {
			items = append(items, client.PutItem{Key: client.NewKey(key, ""), Value: fmt.Append(nil, i+1)})
		}
	}
	return items
}

func (d dataTypeFixture) wantAllWritten(outcomes []client.PutOutcome) {
	d.Helper()
	for i, o := range outcomes {
		if o.Err != nil {
			d.Errorf("write %d of %d failed: %v", i, len(outcomes), o.Err)
			return
		}
	}
}

// wantStored checks the value of each key, ignoring surrounding spaces.
func (d dataTypeFixture) wantStored(bucket, want string, keys ...string) {
	d.Helper()
	for _, key := range keys {
		result, err := d.c.Get(d.Context(), bucket, client.NewKey(key, ""))
		d.must(nil, err)
		got, err := result.Value()
		got = bytes.TrimSpace(got)
		if err != nil || string(got) != want {
			d.Errorf("%s/%s is %q (%v), want %q", bucket, key, got, err, want)
		}
	}
}

// onFirstBatch returns an interceptor that calls f for the first BatchPut.
func onFirstBatch(f func() error) memcluster.Intercept {
	var called atomic.Bool
	return func(_ context.Context, method string, _ any) error {
		if method != "BatchPut" || called.Swap(true) {
			return nil
		}
		return f()
	}
}

func TestLastWriteOfBatchWins(t *testing.T) {
	withDataTypes(t, 4, func(d dataTypeFixture) {
		ctx := d.Context()
		d.createBucket("lww", client.ConflictLWW)
		d.createBucket("linear", client.ConflictLinearizable)
		for _, b := range []string{"lww", "linear", "sets", "counters"} {
			d.wantAllWritten(d.c.BatchPut(ctx, b, countingWrites(20, "a", "b", "c")))
			d.wantStored(b, "20", "a", "b", "c")
			d.wantAllWritten(d.c.BatchSet(ctx, b, countingWrites(30, "a", "b", "c")))
			d.wantStored(b, "30", "a", "b", "c")

			// A large value takes a slower path through the node than a small one.
			items := countingWrites(2, "large")
			items[0].Value = append(items[0].Value, bytes.Repeat([]byte(" "), 100<<10)...)
			d.wantAllWritten(d.c.BatchPut(ctx, b, items))
			d.wantStored(b, "2", "large")

			// The retry has more writes than an item has request IDs.
			d.cluster.InterceptReplies(onFirstBatch(func() error {
				return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "lost reply")
			}))
			d.wantAllWritten(d.c.BatchPut(ctx, b, countingWrites(200, "retried")))
			d.wantStored(b, "200", "retried")

			items = countingWrites(4, "invalid")
			items[0].Context = client.ContextFromBytes([]byte("nonsense"))
			items[3].Context = items[0].Context
			for i, o := range d.c.BatchPut(ctx, b, items) {
				if (o.Err == nil) != items[i].Context.IsZero() {
					d.Errorf("%s: write %d returned %v", b, i, o.Err)
				}
			}
			d.wantStored(b, "3", "invalid")
		}

		d.wantAllWritten(d.c.BatchPut(ctx, bucket, countingWrites(3, "siblings")))
		if got := mustGet(d.T, d.c, client.NewKey("siblings", "")).Versions; len(got) != 3 {
			d.Errorf("got %d siblings, want 3", len(got))
		}
	})
}

func TestLastWriteOfSplitBatchWins(t *testing.T) {
	withDataTypes(t, 1, func(d dataTypeFixture) {
		d.createBucket("lww", client.ConflictLWW)
		// A request that has the first write of a key is slow, or fails.
		var failure error
		d.cluster.Intercept(func(_ context.Context, _ string, request any) error {
			if r, ok := request.(*pb.BatchPutRequest); ok && string(r.Items[0].Value) == "1" {
				time.Sleep(100 * time.Millisecond)
				return failure
			}
			return nil
		})
		for _, n := range []int{600, 1001} {
			d.wantAllWritten(d.c.BatchPut(d.Context(), "lww", countingWrites(n, "a", "b")))
			d.wantStored("lww", fmt.Sprint(n), "a", "b")
		}

		failure = memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN, "lost request")
		if d.c.BatchPut(d.Context(), "lww", countingWrites(1001, "c"))[1000].Err == nil {
			d.Error("the last write succeeded, although an earlier one may still replace it")
		}
	})
}

func TestDependentWritesOfBatchRunInOrder(t *testing.T) {
	withDataTypes(t, 3, func(d dataTypeFixture) {
		ctx := d.Context()
		d.createBucket("linear", client.ConflictLinearizable)
		d.c.BatchPut(ctx, "linear", countingWrites(20, "k"), client.IfAbsent())
		d.wantStored("linear", "1", "k")
		outcomes := d.c.BatchPut(ctx, "linear", countingWrites(20, "k"), client.IfPresent())
		d.wantAllWritten(outcomes)
		d.wantStored("linear", "20", "k")

		items := countingWrites(4, "k")
		for _, i := range []int{0, 1, 3} {
			items[i].Context = outcomes[19].Written.Context
		}
		outcomes = d.c.BatchPut(ctx, "linear", items)
		for i, want := range []error{nil, client.ErrPrecondition, nil, client.ErrPrecondition} {
			if !errors.Is(outcomes[i].Err, want) {
				d.Errorf("write %d returned %v, want %v", i, outcomes[i].Err, want)
			}
		}
		d.wantStored("linear", "3", "k")

		items = countingWrites(5, "expiring")
		items[0].TTL = time.Hour
		outcomes = d.c.BatchPut(ctx, "linear", items, client.KeepTTL())
		d.wantAllWritten(outcomes)
		d.wantStored("linear", "5", "expiring")
		if outcomes[4].Written.Expires.IsZero() {
			d.Error("the last write did not keep the TTL of the first")
		}
	})
}
