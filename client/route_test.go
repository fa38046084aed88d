package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

func TestWritesUseFirstOwnerAndReadsRotate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 4)
		c := openClient(t, cluster)
		for i := range 20 { // let the client learn that these nodes do not serve direct reads
			mustGet(t, c, client.NewKey(fmt.Sprint(i), ""))
		}
		for i := range 40 {
			key := client.NewKey(fmt.Sprintf("k%d", i), "")
			owners := cluster.Owners(t, key.Partition)
			before := callCounts(owners, "Put")
			mustPut(t, c, key, "v")
			if after := callCounts(owners, "Put"); after[0] != before[0]+1 {
				t.Fatalf("%s: the first owner did not take the put: %v, then %v", key, before, after)
			}
			before = callCounts(owners, "Get")
			for range owners {
				mustGet(t, c, key)
			}
			for o, after := range callCounts(owners, "Get") {
				if after != before[o]+1 {
					t.Fatalf("%s: owner %d took %d gets of 3", key, o, after-before[o])
				}
			}
		}
	})
}

func callCounts(nodes []*memcluster.Node, method string) []int {
	counts := make([]int, len(nodes))
	for i, n := range nodes {
		counts[i] = n.Calls(method)
	}
	return counts
}

func TestDeadAndSuspectOwnersAreAvoided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		key := client.NewKey("k", "")
		owners := cluster.Owners(t, key.Partition)
		cluster.SetLiveness(owners[0].Name, pb.Liveness_LIVENESS_DEAD)
		cluster.SetLiveness(owners[1].Name, pb.Liveness_LIVENESS_SUSPECT)
		c := openClient(t, cluster)
		mustPut(t, c, key, "v")
		mustGet(t, c, key)
		if puts, gets := callCounts(owners, "Put"), callCounts(owners, "Get"); puts[2] != 1 || gets[2] != 1 {
			t.Fatalf("puts %v, gets %v", puts, gets)
		}
	})
}

func TestFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		key := client.NewKey("k", "")
		owners := cluster.Owners(t, key.Partition)
		mustPut(t, c, key, "before")
		owners[0].Stop()
		for range 5 {
			mustPut(t, c, key, "after one")
			mustGet(t, c, key)
		}
		owners[1].Stop()
		mustPut(t, c, key, "after two", client.W(client.One))
		owners[2].Stop()
		// The outcome is unknown if the connection breaks mid-call, but not if the call was never
		// sent.
		deadline := time.Now().Add(10 * time.Second)
		for {
			_, err := c.Put(t.Context(), bucket, key, nil)
			if err == nil {
				t.Fatal("Put succeeded with all nodes stopped")
			}
			if errors.Is(err, client.ErrConnect) {
				break
			}
			if time.Now().After(deadline) {
				t.Fatal(err)
			}
		}
	})
}

// An unreachable node causes no call to fail, however many try it concurrently. Unsent attempts add
// no load, so they do not consume the retry budget.
func TestFailoverOfManyCallsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster, client.DialWith(func(ctx context.Context, addr string) (net.Conn, error) {
			select {
			case <-time.After(time.Millisecond): // let all calls start before the first dial fails
				return cluster.Dial(ctx, addr)
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}))
		key := client.NewKey("k", "")
		cluster.Owners(t, key.Partition)[0].Stop()
		var calls sync.WaitGroup
		var failed atomic.Int64
		for i := range 1000 {
			calls.Go(func() {
				if _, err := c.Set(t.Context(), bucket, client.NewKey("k", fmt.Sprint(i)), []byte("v")); err != nil &&
					failed.Add(1) == 1 {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if n := failed.Load(); n > 0 {
			t.Errorf("%d calls failed", n)
		}
	})
}

func TestOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		dial := client.DialWith(cluster.Dial)
		addrs := cluster.Addrs()
		cluster.Nodes[0].Stop()

		c, err := client.Open(timeoutContext(t), addrs[:2], dial)
		if err != nil {
			t.Fatal(err)
		}
		mustPut(t, c, client.NewKey("k", ""), "v")
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Get(t.Context(), bucket, client.NewKey("k", "")); !errors.Is(err, client.ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
		if n := c.Stats().Retries; n > 0 {
			t.Errorf("%d retries after Close", n)
		}

		if _, err := client.Open(timeoutContext(t), addrs[:1], dial); !errors.Is(err, client.ErrConnect) {
			t.Errorf("no node: %v", err)
		}
		if _, err := client.Open(timeoutContext(t), nil); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("no address: %v", err)
		}
		if _, err := client.Open(timeoutContext(t), cluster.Addrs(),
			client.RefreshEvery(0)); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("no interval: %v", err)
		}
	})
}

// The client uses nodes discovered from the ring after the seed passed to Open has stopped.
func TestRingIsRefreshed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c, err := client.Open(timeoutContext(t), cluster.Addrs()[:1], client.DialWith(cluster.Dial),
			client.RefreshEvery(10*time.Millisecond))
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := c.Close(); err != nil {
				t.Error(err)
			}
		}()
		cluster.Nodes[0].Stop()
		for i := range 20 {
			mustPut(t, c, client.NewKey(fmt.Sprintf("k%d", i), ""), "v")
		}
		before := cluster.Nodes[1].Calls("Ring") + cluster.Nodes[2].Calls("Ring")
		ctx := timeoutContext(t)
		for cluster.Nodes[1].Calls("Ring")+cluster.Nodes[2].Calls("Ring") < before+2 {
			select {
			case <-time.After(time.Millisecond):
			case <-ctx.Done():
				t.Fatal("the ring is not refreshed")
			}
		}
	})
}

// A partitioned node reports all other nodes as dead. The client must not route by that view.
func TestPartitionedNodeIsAvoided(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 5)
		isolated := cluster.Nodes[2]
		isolated.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if r, is := reply.(*pb.RingResponse); is {
				for _, n := range r.GetNodes() {
					if n.GetName() != isolated.Name {
						n.Liveness = pb.Liveness_LIVENESS_DEAD
					}
				}
			}
			return nil
		})
		isolated.Intercept(func(_ context.Context, method string, _ any) error {
			if method == "Put" {
				return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE,
					"too few", 2, 0, 1)
			}
			return nil
		})
		c := openClient(t, cluster, client.RefreshEvery(time.Second))
		for i := range 1000 {
			mustPut(t, c, client.NewKey(fmt.Sprint("k", i), ""), "v")
			time.Sleep(10 * time.Millisecond)
		}
		if n := isolated.Calls("Put"); n > 500 { // it should get only its usual share
			t.Errorf("the isolated node received %d of 1000 puts", n)
		}
	})
}
