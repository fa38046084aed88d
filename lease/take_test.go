package lease

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// The first call's write is delayed until a second call with the same holder has taken and released the lease.
func TestLateAcquisitionLeavesReleasedLeaseFree(t *testing.T) {
	for _, numLaterHolders := range []int{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			cluster := memcluster.Start(t, 3)
			c := connect(t, cluster)
			mustRelease(t, mustAcquire(t, c, "creates the bucket"))
			holder := Holder(newHolder(t, c))
			var late atomic.Pointer[pb.ChangeRequest]
			cluster.Intercept(func(_ context.Context, _ string, request any) error {
				if change, ok := request.(*pb.ChangeRequest); ok {
					late.CompareAndSwap(nil, change)
					return status.Error(codes.Unavailable, "the connection broke")
				}
				return nil
			})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			if _, err := Take(ctx, c.Client, "job", holder); !errors.Is(err, client.ErrOutcomeUnknown) {
				t.Fatalf("got %v, want an unknown outcome", err)
			}
			cluster.Intercept(nil)
			mustRelease(t, mustAcquire(t, c, "job", holder))
			for range numLaterHolders {
				mustRelease(t, mustAcquire(t, c, "job"))
			}

			kv := dialKV(t, cluster)
			if reply, err := kv.Change(t.Context(), late.Load()); reply.GetRefused() != pb.Reason_REASON_STALE_TOKEN {
				t.Errorf("the late request got %v, %v; want STALE_TOKEN", reply, err)
			}
			if _, err := Take(t.Context(), c.Client, "job", holder); !errors.Is(err, ErrLost) {
				t.Errorf("a call with the released holder got %v, want ErrLost", err)
			}
			if info, err := Get(t.Context(), c.Client, "job"); info != nil || err != nil {
				t.Errorf("got %+v, %v; want a free lease", info, err)
			}
			late.Load().Holder = []byte("short")
			if _, err := kv.Change(t.Context(), late.Load()); status.Code(err) != codes.InvalidArgument {
				t.Errorf("an invalid holder got %v, want INVALID_ARGUMENT", err)
			}
		})
	}
}

// A lease's item recognizes a late copy of the acquiring write, also after the lease has expired. It cannot tell a late
// call with the same holder, as the HTTP API makes for a delayed request, from one whose caller still wants the lease.
func TestLateAcquisitionOfExpiredLease(t *testing.T) {
	for _, delay := range []time.Duration{DefaultTTL + 2*time.Second, causal.RetryWindow + 2*time.Second} {
		synctest.Test(t, func(t *testing.T) {
			cluster := memcluster.Start(t, 3)
			c, ctx := connect(t, cluster), t.Context()
			mustRelease(t, mustAcquire(t, c, "creates the bucket"))
			var late atomic.Pointer[pb.ChangeRequest]
			cluster.Intercept(func(_ context.Context, _ string, request any) error {
				if change, ok := request.(*pb.ChangeRequest); ok {
					late.CompareAndSwap(nil, change)
				}
				return nil
			})
			holder := Holder(newHolder(t, c))
			take := func(opts ...Option) Info {
				t.Helper()
				info, err := Take(ctx, c.Client, "job", append(opts, NoWait())...)
				if err != nil {
					t.Fatal(err)
				}
				return info
			}
			first := take(holder)
			time.Sleep(delay)
			_, _ = dialKV(t, cluster).Change(ctx, late.Load()) // no client waits for the answer
			other := take()
			if _, err := Take(ctx, c.Client, "job", holder, NoWait()); !errors.Is(err, ErrHeld) {
				t.Errorf("a late call beside another holder got %v, want ErrHeld", err)
			}

			time.Sleep(delay)
			if again := take(holder); again.Token <= other.Token {
				t.Errorf("a late call got the token %x after %x", again.Token, other.Token)
			}
			if _, err := Renew(ctx, c.Client, "job", first.Token); !errors.Is(err, ErrLost) {
				t.Errorf("a renewal with the expired token got %v, want ErrLost", err)
			}
			time.Sleep(DefaultTTL + 2*time.Second)
			take()
		})
	}
}

func newHolder(t *testing.T, c *partitionableClient) client.RequestID {
	t.Helper()
	id, err := c.NewRequestID()
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func dialKV(t *testing.T, cluster *memcluster.Cluster) pb.KVClient {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+cluster.Addrs()[0],
		grpc.WithContextDialer(cluster.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return pb.NewKVClient(conn)
}

func TestElectionWithHolderCampaignsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, memcluster.Start(t, 1))
		e := NewElection(c.Client, "leader", Holder(newHolder(t, c)))
		for term := range 3 {
			_, err := e.Campaign(t.Context())
			if err := errors.Join(err, e.Resign()); err != nil {
				t.Fatalf("term %d: %v", term, err)
			}
		}
	})
}

// A release that a renewal has overtaken is repeated, possibly within the same millisecond.
func TestRepeatedReleaseGetsAnotherID(t *testing.T) {
	holder := client.RequestID{6: 0x70, 8: 0x80, 15: 1}
	fresh := client.RequestID{6: 0x70, 8: 0x80, 15: 2}.WithMillis(1000)
	first := releaseID(holder.String(), fresh, client.RequestID{})
	if second := releaseID(holder.String(), fresh, first); first != holder.WithMillis(1000) || second != holder.WithMillis(1001) {
		t.Errorf("got %v and %v, want the holder's ID at 1000 and 1001 ms", first, second)
	}
}

func TestTakeRemembersUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 1)
		c := connect(t, cluster)
		for _, wantUnknown := range []bool{false, true} {
			var writes atomic.Int32
			cluster.Intercept(func(_ context.Context, method string, _ any) error {
				if method == "Change" && writes.Add(1) == 1 && wantUnknown {
					return status.Error(codes.Unavailable, "the connection broke")
				}
				return rpcerr.NotReady("the node is stopping")
			})
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			_, err := Take(ctx, c.Client, "job")
			cancel()
			if err == nil || errors.Is(err, client.ErrOutcomeUnknown) != wantUnknown {
				t.Errorf("got %v, want an error whose outcome is unknown: %v", err, wantUnknown)
			}
		}
	})
}
