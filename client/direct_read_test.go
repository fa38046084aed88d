package client_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/memcluster"
)

// A client-coordinated read contacts as many owners as its consistency level requires. It reads a
// full copy from one and digests from the rest.
func TestDirectReadFanOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		for _, test := range []struct {
			name          string
			opts          []client.CallOption
			want          string
			gets, digests int32
		}{
			{"the bucket's level", nil, clientCoordinated, 0, 1},
			{"quorum", []client.CallOption{client.R(client.Quorum), client.Strict()}, clientCoordinated, 0, 1},
			{"one", []client.CallOption{client.R(client.One)}, clientCoordinated, 0, 0},
			{"all", []client.CallOption{client.R(client.All)}, clientCoordinated, 0, 2},
			{"three", []client.CallOption{client.R(client.Three)}, clientCoordinated, 0, 2},
			{"four of three", []client.CallOption{client.R(client.Replicas(4))}, nodeCoordinated, 1, 0},
			{"a datacenter", []client.CallOption{client.R(client.LocalQuorum)}, nodeCoordinated, 1, 0},
			{"explain", []client.CallOption{client.WithExplain()}, nodeCoordinated, 1, 0},
		} {
			for range 3 { // once per owner that could serve the full copy
				nodes.resetCounts()
				got := getValue(t, c, test.opts...)
				gets, copies, digests := nodes.requestCounts(t)
				if got != test.want || gets != test.gets || copies != 1-test.gets || digests != test.digests {
					t.Errorf("%s: %s with %d gets, %d copies and %d digests", test.name, got, gets, copies, digests)
				}
			}
		}
		if n := c.Stats().Compared; n != 15 {
			t.Errorf("%d gets were client-coordinated, want 15", n)
		}
	})
}

// A mismatch, error, timeout or malformed reply causes a fallback to a node-coordinated get.
func TestDirectReadFallsBackToCoordinator(t *testing.T) {
	for name, handler := range map[string]func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error){
		"another digest": func(_ context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
			return directReadReply(r, 2, 1000, 0), nil
		},
		"a rejection":   rejectDirectRead,
		"no answer":     hangDirectRead,
		"a late answer": delayedDirectRead(5 * time.Second),
		"nothing":       func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) { return nil, nil },
		"a short digest": func(_ context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
			reply := directReadReply(r, 1, 1000, 0)
			reply.Digest = reply.Digest[:8]
			return reply, nil
		},
		"an invalid argument": func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) {
			return nil, memcluster.ServerError(codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT, "unknown")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				nodes := startDirectReadCluster(t)
				c := nodes.openClient(t)
				nodes.setHandler(handler, 0)
				begun := time.Now()
				for range 3 {
					if got := getValue(t, c, client.R(client.All)); got != nodeCoordinated {
						t.Errorf("one of three owners answers with %s: the read was served %s", name, got)
					}
				}
				if took := time.Since(begun); took > time.Second {
					t.Errorf("three reads took %v", took)
				}
				nodes.requestCounts(t)
			})
		})
	}
}

// If a value has expired by the clock of any contacted owner, the client falls back to a
// coordinator, which uses the latest clock.
func TestDirectReadFallsBackOnExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		setClockAhead := func(ahead int64) {
			for i := range int64(3) {
				nodes.setHandler(func(_ context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
					if r.GetDigestOnly() {
						return directReadReply(r, 1, 1000+ahead, 2000), nil
					}
					return directReadReply(r, 1, 1000, 2000), nil
				}, int(i))
			}
		}
		for ahead, want := range map[int64]string{
			0: clientCoordinated, 999: clientCoordinated, 1000: nodeCoordinated, 1500: nodeCoordinated,
		} {
			if setClockAhead(ahead); getValue(t, c) != want {
				t.Errorf("the other owner's clock is %d ms ahead of one that shows 1000, and the value expires "+
					"at 2000: the read was not served %s", ahead, want)
			}
		}
	})
}

// During a rebalance a read needs a quorum in both layouts, so a node must coordinate it.
func TestNoDirectReadsDuringRebalance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t, client.RefreshEvery(time.Second))
		if got := getValue(t, c); got != clientCoordinated {
			t.Fatalf("before the rebalance, a read was served %s", got)
		}
		view := proto.CloneOf(nodes.ringResponse.Load())
		stable, err := ring.DecodeEpoch(view.GetEpoch())
		if err != nil {
			t.Fatal(err)
		}
		next, err := ring.Plan(ring.PlanInput{
			Members: stable.Base.Members(), Partitions: 16, Replicas: 3, Version: 2, Previous: stable.Base,
		})
		if err != nil {
			t.Fatal(err)
		}
		joint, err := stable.Begin(next, ring.Resize{Bucket: 7, Made: 3, To: 2})
		if err != nil {
			t.Fatal(err)
		}
		view.Epoch, view.Number = ring.AppendEpoch(nil, joint), joint.Number
		nodes.ringResponse.Store(view)
		time.Sleep(2 * time.Second)
		if got := getValue(t, c); got != nodeCoordinated {
			t.Errorf("during the rebalance, a read was served %s", got)
		}
	})
}

// In a healthy cluster, reads of a key always use the same owner for the full copy and the same
// owner for the digest.
func TestDirectReadUsesSameOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		for range 10 {
			if got := getValue(t, c); got != clientCoordinated {
				t.Errorf("a read was served %s", got)
			}
		}
		var requestCount [][2]int32
		for _, n := range nodes.nodes {
			requestCount = append(requestCount, [2]int32{n.fullReads.Load(), n.digestReads.Load()})
		}
		slices.SortFunc(requestCount, func(a, b [2]int32) int { return cmp.Compare(a[0]*100+a[1], b[0]*100+b[1]) })
		if !slices.Equal(requestCount, [][2]int32{{}, {0, 10}, {10, 0}}) {
			t.Errorf("full and digest reads per owner: %v", requestCount)
		}
		nodes.resetCounts()
		for range 9 {
			getValue(t, c, client.R(client.One))
		}
		for _, n := range nodes.nodes {
			if got := n.fullReads.Load(); got != 3 {
				t.Errorf("%s served %d of 9 reads at R=1, want 3", n.addr, got)
			}
		}
	})
}

// The client temporarily avoids an owner that rejects client-coordinated reads, and uses
// the other owners instead.
func TestDirectReadAvoidsRejectingOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		getValue(t, c)
		copyOwner := slices.IndexFunc(nodes.nodes, func(n *directReadNode) bool { return n.fullReads.Load() > 0 })
		nodes.setHandler(rejectDirectRead, copyOwner)
		countDirectReads := func(reads int) (n int) {
			for range reads {
				if getValue(t, c) == clientCoordinated {
					n++
				}
			}
			return n
		}
		countDirectReads(3)
		nodes.resetCounts()
		if n := countDirectReads(6); n != 6 {
			t.Errorf("%d of 6 reads went directly to the other two owners", n)
		}
		if requestCount := nodes.nodes[copyOwner].fullReads.Load() +
			nodes.nodes[copyOwner].digestReads.Load(); requestCount != 0 {
			t.Errorf("the rejecting owner got %d more requests", requestCount)
		}
		time.Sleep(time.Second)
		countDirectReads(3)
		if requestCount := nodes.nodes[copyOwner].fullReads.Load() +
			nodes.nodes[copyOwner].digestReads.Load(); requestCount == 0 {
			t.Error("after a second the node is still not asked")
		}
	})
}

// Reads of an item move away from an overloaded owner.
func TestDirectReadAvoidsOverloadedOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		getValue(t, c)
		copyOwner := nodes.nodes[slices.IndexFunc(nodes.nodes, func(n *directReadNode) bool {
			return n.fullReads.Load() > 0
		})]
		busy := func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) {
			return nil, memcluster.ServerError(codes.ResourceExhausted, pb.Reason_REASON_OVERLOADED, "too many")
		}
		copyOwner.directReadHandler.Store(&busy)
		nodes.resetCounts()
		for range 9 {
			getValue(t, c)
		}
		if requestCount := copyOwner.fullReads.Load() + copyOwner.digestReads.Load(); requestCount != 1 {
			t.Errorf("the overloaded owner got %d direct reads, want 1", requestCount)
		}
		if gets := copyOwner.gets.Load(); gets > 4 {
			t.Errorf("the overloaded owner coordinated %d of 9 gets", gets)
		}
	})
}

// An owner's error is not returned to the caller; the client falls back to an ordinary get. A
// canceled call reports only the cancellation.
func TestDirectReadErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		nodes.setHandler(func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) {
			return nil, memcluster.ServerError(codes.PermissionDenied, pb.Reason_REASON_FORBIDDEN, "no right")
		}, 0, 1, 2)
		if got := getValue(t, c); got != nodeCoordinated {
			t.Errorf("without permission for direct reads, a read was served %s", got)
		}
		nodes.setHandler(hangDirectRead, 0, 1, 2)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, cancel)
		if _, err := c.Get(ctx, bucket, client.NewKey("k", "")); !errors.Is(err, context.Canceled) ||
			errors.Is(err, client.ErrConnect) {
			t.Errorf("after the caller gave up: %v", err)
		}
	})
}

// When most digests mismatch, the client temporarily stops coordinating reads, because the
// fallbacks would cost more than direct reads save.
func TestDirectReadBreakerOpens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startDirectReadCluster(t)
		c := nodes.openClient(t)
		for i := range 3 {
			nodes.setHandler(func(_ context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
				return directReadReply(r, byte(i+1), 1000, 0), nil
			}, i)
		}
		for range 500 {
			getValue(t, c)
		}
		if _, copies, _ := nodes.requestCounts(t); copies < 200 || copies > 300 {
			t.Errorf("%d of 500 reads were tried directly while all digests mismatched", copies)
		}
		nodes.setHandler(delayedDirectRead(0), 0, 1, 2)
		time.Sleep(time.Second)
		if got := getValue(t, c); got != clientCoordinated {
			t.Errorf("a second later a read was served %s", got)
		}
	})
}

// TestDirectReadsOnRealNodes checks client-coordinated reads of a changing item against real nodes.
func TestDirectReadsOnRealNodes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 3})
		c := cluster.Client()
		key := client.NewKey("k", "")
		for i := range 100 {
			want := string(rune('a' + i%26))
			if _, err := c.Set(t.Context(), bucket, key, []byte(want)); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				if got, err := mustGet(t, c, key).Value(); err != nil || string(got) != want {
					t.Fatalf("after %q was written a read returns %q, %v", want, got, err)
				}
			}
		}
		if _, err := c.Delete(t.Context(), bucket, key); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			if got := mustGet(t, c, key); got.Found() || got.Context.IsZero() {
				t.Errorf("after the delete: %+v", got)
			}
			if got := mustGet(t, c, client.NewKey("never", "")); got.Found() || !got.Context.IsZero() || got.Answered != 2 {
				t.Errorf("read of a missing item: %+v", got)
			}
		}
		if n := c.Stats().Compared; n < 50 {
			t.Errorf("only %d of 306 reads were client-coordinated", n)
		}
	})
}
