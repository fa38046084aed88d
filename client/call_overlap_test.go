package client_test

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/lease"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// repeatableCalls creates buckets, and returns a call of each kind that is safe to repeat.
func repeatableCalls(t *testing.T, c *client.Client) map[string]func(context.Context) error {
	for name, conflict := range map[string]client.Conflict{
		"lww": client.ConflictLWW, "linear": client.ConflictLinearizable, "counters": client.ConflictCounter,
	} {
		if _, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: name, Conflict: conflict}); err != nil {
			t.Fatal(err)
		}
	}
	k := client.NewKey("k", "")
	errorOf := func(_ any, err error) error { return err }
	return map[string]func(context.Context) error{
		"get":     func(ctx context.Context) error { return errorOf(c.Get(ctx, bucket, k)) },
		"set":     func(ctx context.Context) error { return errorOf(c.Set(ctx, bucket, k, nil)) },
		"lww put": func(ctx context.Context) error { return errorOf(c.Put(ctx, "lww", k, nil)) },
		"delete":  func(ctx context.Context) error { return errorOf(c.Delete(ctx, bucket, client.NewKey("d", ""))) },
		"counter": func(ctx context.Context) error { return errorOf(c.Counter("counters", k).Add(ctx, 1)) },
		"number":  func(ctx context.Context) error { return errorOf(c.Add(ctx, "linear", k, 1)) },
		"batch":   func(ctx context.Context) error { return c.BatchPut(ctx, "lww", []client.PutItem{{Key: k}})[0].Err },
		"list":    func(ctx context.Context) error { return errorOf(c.ListBuckets(ctx)) },
		"scan": func(ctx context.Context) error {
			for _, err := range c.Scan(ctx, bucket, client.ScanOptions{}) {
				return err
			}
			return nil
		},
	}
}

func runAll(t *testing.T, calls map[string]func(context.Context) error, timeout time.Duration) {
	var running sync.WaitGroup
	for name, call := range calls {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if err := call(ctx); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
	running.Wait()
}

func TestFrozenNodeBehindALoadBalancer(t *testing.T) {
	for name, dialNode := range map[string]func(context.Context) error{"refused": refuse, "firewalled": dropPackets} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				r := newRelay(t)
				r.dialNode = dialNode
				c := r.open(t, balancerAddr)
				calls := repeatableCalls(t, c)
				for i := range 150 { // more than the retry budget
					calls[strconv.Itoa(i)] = calls["get"]
				}
				held, err := lease.Acquire(t.Context(), c, "lease", lease.TTL(6*time.Second))
				if err != nil {
					t.Fatal(err)
				}
				defer held.Release()
				for node := range 6 {
					r.frozen[node%3].Store(true)
					if node >= 3 {
						time.Sleep(8 * time.Second) // the lease finds the frozen node alone
					}
					for range 8 {
						runAll(t, calls, client.DefaultTimeout)
						time.Sleep(3 * time.Second)
					}
					r.frozen[node%3].Store(false)
				}
				if err := context.Cause(held.Context()); err != nil {
					t.Error(err)
				}
				if n, err := c.Counter("counters", client.NewKey("k", "")).Value(t.Context()); n != 48 {
					t.Errorf("the counter is %d (%v), want 48", n, err)
				}
			})
		})
	}
}

// testOneAndThreeAddresses runs test with a client that reaches only the load balancer, and with a direct one.
func testOneAndThreeAddresses(t *testing.T, test func(*testing.T, *relay, *client.Client)) {
	t.Run("one address", func(t *testing.T) {
		testcluster.Test(t, func(t *testing.T) {
			r := newRelay(t)
			r.dialNode = refuse
			test(t, r, r.open(t, balancerAddr))
		})
	})
	t.Run("three addresses", func(t *testing.T) {
		testcluster.Test(t, func(t *testing.T) {
			r := newRelay(t)
			test(t, r, r.open(t, r.ClientAddr(0)))
		})
	})
}

func TestSlowReplyWithinTheTimeout(t *testing.T) {
	testOneAndThreeAddresses(t, func(t *testing.T, r *relay, c *client.Client) {
		calls := repeatableCalls(t, c)
		for range 10 {
			runAll(t, calls, client.DefaultTimeout)
		}
		r.replyDelay.Store(int64(600 * time.Millisecond))
		// These calls must also outwait the attempts that they have sent beside the slow one.
		outwaiting := make(map[string]func(context.Context) error)
		for _, name := range []string{"set", "lww put", "delete", "batch"} {
			outwaiting[name] = calls[name]
			delete(calls, name)
		}
		for range 10 {
			runAll(t, calls, time.Second)
			runAll(t, outwaiting, 2500*time.Millisecond)
		}
	})
}

func TestLargeValueOnAThinLink(t *testing.T) {
	testOneAndThreeAddresses(t, func(t *testing.T, r *relay, c *client.Client) {
		k, value := client.NewKey("large", ""), make([]byte, 10_000_000)
		for i := range 100 { // the client learns to expect quick replies
			small := client.NewKey(strconv.Itoa(i), "")
			mustPut(t, c, small, "v")
			mustGet(t, c, small)
			time.Sleep(10 * time.Millisecond)
		}
		for _, seconds := range []int{4, 8} {
			r.bytesPerSecond.Store(int64(len(value) / seconds))
			before := r.numBytes.Load()
			if _, err := c.Set(t.Context(), bucket, k, value); err != nil {
				t.Fatalf("a transfer of %d s: %v", seconds, err)
			}
			mustGet(t, c, k)
			mustGet(t, c, k)
			if copies := float64(r.numBytes.Load()-before) / float64(len(value)); copies > 3.5 {
				t.Errorf("three transfers of %d s carried %.1f copies", seconds, copies)
			}
		}
	})
}

func TestFailedNodeIsTrustedAfterAProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c, k := openClient(t, cluster), client.NewKey("k", "")
		mustPut(t, c, k, "v")
		owner := cluster.Owners(t, k.Partition)[0]
		countPutsAtOwner := func(d time.Duration) int {
			before := owner.Calls("Put")
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
				if _, err := c.Set(t.Context(), bucket, k, nil); err != nil {
					t.Fatal(err)
				}
			}
			return owner.Calls("Put") - before
		}
		owner.Intercept(func(context.Context, string, any) error { return status.Error(codes.Unavailable, "broken") })
		if n := countPutsAtOwner(20 * time.Second); n != 1 {
			t.Errorf("%d calls went to the failed node, want 1", n)
		}
		owner.Intercept(nil)
		if countPutsAtOwner(3*time.Second) == 0 {
			t.Error("no call went to the node after it had recovered")
		}
	})
}

func TestReadOnMinoritySideFailsBeforeItsDeadline(t *testing.T) {
	for reachable := range 3 {
		synctest.Test(t, func(t *testing.T) {
			cluster := startCluster(t, 3)
			c, k := openClient(t, cluster), client.NewKey("k", "")
			for i, node := range cluster.Owners(t, k.Partition) {
				node.Intercept(func(ctx context.Context, _ string, request any) error {
					if _, isGet := request.(*pb.GetRequest); !isGet {
						return nil
					}
					if i != reachable {
						<-ctx.Done()
					}
					return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE, "cut off")
				})
			}
			start := time.Now()
			_, err := c.Get(t.Context(), bucket, k, client.Strict(), client.Timeout(time.Minute))
			if took := time.Since(start); !errors.Is(err, client.ErrQuorum) || took > 30*time.Second {
				t.Errorf("owner %d is reachable: got %v after %v, want ErrQuorum long before the deadline", reachable, err, took)
			}
		})
	}
}

// The node refuses the first attempt after the client has sent a retry, which then finds the condition true.
func TestRefusalOfAFirstAttemptAwaitsItsRetry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c, k := openClient(t, cluster), client.NewKey("k", "")
		if _, _, err := c.CreateBucket(t.Context(), client.Bucket{Name: "b", Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		cluster.Intercept(func(_ context.Context, _ string, request any) error {
			if change, ok := request.(*pb.ChangeRequest); ok && change.GetAgain() {
				time.Sleep(500 * time.Millisecond)
			} else if ok {
				time.Sleep(600 * time.Millisecond)
			}
			return nil
		})
		var other sync.WaitGroup
		defer other.Wait()
		other.Go(func() {
			time.Sleep(700 * time.Millisecond)
			if _, err := c.Put(t.Context(), "b", k, []byte("theirs")); err != nil {
				t.Error(err)
			}
		})
		_, err := c.Put(t.Context(), "b", k, []byte("mine"), client.IfPresent())
		time.Sleep(5 * time.Second)
		if err != nil {
			got, _ := c.Get(t.Context(), "b", k)
			t.Errorf("got %v, and the item has %+v", err, got)
		}
	})
}
