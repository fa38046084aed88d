package client_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// createLinearizableBucket creates a linearizable bucket and returns its name.
func createLinearizableBucket(t *testing.T, c *client.Client) string {
	t.Helper()
	b, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: "line", Conflict: client.ConflictLinearizable})
	if err != nil {
		t.Fatal(err)
	}
	return b.Name
}

// waitChangeResult holds the result and duration of a WaitChange call.
type waitChangeResult struct {
	version *client.Version
	err     error
	elapsed time.Duration
}

// startWaitChange starts WaitChange in a goroutine and returns once the call is blocked.
func startWaitChange(ctx context.Context, c *client.Client, bucket string, key client.Key, known client.Dot) <-chan waitChangeResult {
	done := make(chan waitChangeResult, 1)
	began := time.Now()
	go func() {
		v, err := c.WaitChange(ctx, bucket, key, known)
		done <- waitChangeResult{v, err, time.Since(began)}
	}()
	time.Sleep(time.Second)
	return done
}

// Writes and expirations wake waiters promptly on any owner. The periodic recheck runs only every
// 10 s, so it cannot account for these wakeups.
func TestWaitChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		bucket, key := createLinearizableBucket(t, c), client.NewKey("k", "")
		ctx := t.Context()
		for range 4 { // rotate through the owners
			waiting := startWaitChange(ctx, c, bucket, key, client.Dot{})
			w, err := c.Put(ctx, bucket, key, nil, client.IfAbsent())
			if err != nil {
				t.Fatal(err)
			}
			if got := <-waiting; got.err != nil || got.version == nil || got.version.Dot != w.Dot ||
				got.version.Value == nil || got.elapsed > 2*time.Second {
				t.Fatalf("after the put of %v: %+v", w.Dot, got)
			}
			waiting = startWaitChange(ctx, c, bucket, key, w.Dot)
			if _, err := c.Delete(ctx, bucket, key, client.IfVersion(w.Dot)); err != nil {
				t.Fatal(err)
			}
			if got := <-waiting; got.err != nil || got.version != nil || got.elapsed > 2*time.Second {
				t.Fatalf("after the delete: %+v", got)
			}
		}
		w, err := c.Put(ctx, bucket, key, []byte("v"), client.IfAbsent(), client.TTL(75*time.Second))
		if err != nil {
			t.Fatal(err)
		}
		if got := <-startWaitChange(ctx, c, bucket, key, w.Dot); got.err != nil || got.version != nil ||
			got.elapsed < 74*time.Second || got.elapsed > 76*time.Second {
			t.Fatalf("after a value has expired: %+v", got)
		}
		// A change that precedes the call is returned immediately.
		if got := <-startWaitChange(ctx, c, bucket, key, w.Dot); got.err != nil || got.version != nil ||
			got.elapsed > time.Second {
			t.Fatalf("the item was absent: %+v", got)
		}
	})
}

func TestWaitChangeOutlastsLateReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		linearBucket, key := createLinearizableBucket(t, c), client.NewKey("k", "")
		cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
			if method == "WaitChange" {
				time.Sleep(200 * time.Millisecond)
			}
			return nil
		})
		waiting := startWaitChange(t.Context(), c, linearBucket, key, client.Dot{})
		time.Sleep(35 * time.Second)
		if _, err := c.Put(t.Context(), linearBucket, key, nil); err != nil {
			t.Fatal(err)
		}
		if got := <-waiting; got.err != nil || got.version == nil {
			t.Errorf("after a poll has timed out: %+v", got)
		}
	})
}

func TestWaitChangeErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		linearBucket, key := createLinearizableBucket(t, c), client.NewKey("k", "")
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		if got := <-startWaitChange(ctx, c, linearBucket, key,
			client.Dot{}); !errors.Is(got.err, context.DeadlineExceeded) ||
			got.elapsed != 2*time.Minute {
			t.Errorf("nothing has changed: %+v", got)
		}
		if calls := cluster.Nodes[0].Calls("WaitChange"); calls > 6 {
			t.Errorf("%d calls in two minutes", calls)
		}
		if got := <-startWaitChange(t.Context(), c, bucket, key, client.Dot{}); !errors.Is(got.err, client.ErrInvalidArgument) {
			t.Errorf("a bucket with siblings: %+v", got)
		}
		if got := <-startWaitChange(t.Context(), c, "nowhere", key,
			client.Dot{}); !errors.Is(got.err, client.ErrUnknownBucket) {
			t.Errorf("no bucket: %+v", got)
		}
		waiting := startWaitChange(t.Context(), c, linearBucket, key, client.Dot{})
		cluster.Nodes[0].Stop()
		if got := <-waiting; got.err == nil {
			t.Error("WaitChange returned no error although the only node has stopped")
		}
	})
}
