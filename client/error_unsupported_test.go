package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// startOldNode starts a node that omits the cluster ID from its ring, as releases 0.1 and 0.2 do. The test
// fails if the node receives any other request.
func startOldNode(t *testing.T) dialFunc {
	t.Helper()
	cluster, _ := startNamedCluster(t, "old", 1)
	cluster.Intercept(func(_ context.Context, method string, _ any) error {
		if method != "Ring" {
			t.Errorf("the old node received a call of %s", method)
		}
		return nil
	})
	cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
		if r, ok := reply.(*pb.RingResponse); ok {
			r.ClusterId = nil
		}
		return nil
	})
	return cluster.Dial
}

func wantOldRelease(t *testing.T, call string, err error) {
	t.Helper()
	if !errors.Is(err, client.ErrUnsupported) || !strings.Contains(err.Error(), "before 0.8: upgrade the cluster") {
		t.Errorf("%s: got %v, want the refusal of an old release", call, err)
	}
}

func TestOpenRefusesOldRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := newFakeNetwork(func(context.Context, string) (net.Conn, error) { return nil, syscall.ECONNREFUSED })
		network.reassign("old:7400", startOldNode(t))
		for _, seeds := range [][]string{{"old:7400"}, {"old:7400", "down:7400"}, {"down:7400", "old:7400"}} {
			_, err := client.Open(t.Context(), seeds, client.DialWith(network.dial))
			wantOldRelease(t, fmt.Sprint(seeds), err)
		}

		starting, _ := startNamedCluster(t, "shop", 1)
		starting.Intercept(func(context.Context, string, any) error { return rpcerr.NotReady("waiting for other nodes") })
		network.reassign("starting:7400", starting.Dial)
		openWithDialer(t, network.dial, "old:7400", "starting:7400")
		openWithDialer(t, network.dial, "starting:7400", "old:7400")
	})
}

func TestOldNodeAmongCurrentOnesFailsNoCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shop, dialShop := startNamedCluster(t, "shop", 3)
		network, dialOld := newFakeNetwork(dialShop), startOldNode(t)
		network.reassign("old:7400", dialOld)
		c := openWithDialer(t, network.dial, "old:7400", shop.Addrs()[0])
		checkClientUsesCluster(t, c, "shop", 0, 2)
		network.reassign(shop.Addrs()[0], dialOld)
		checkClientUsesCluster(t, c, "shop", 2, 8)
	})
}

func TestCallsAreRefusedIfOnlyAnOldNodeRemains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shop, dialShop := startNamedCluster(t, "shop", 1)
		network, addr := newFakeNetwork(dialShop), shop.Addrs()[0]
		c, key := openWithDialer(t, network.dial, addr), client.NewKey("k", "")
		network.reassign(addr, startOldNode(t))
		_, putErr := c.Put(t.Context(), bucket, key, nil)
		_, getErr := c.Get(t.Context(), bucket, key)
		_, scanErr := countItems(t.Context(), c)
		dropErr := c.DropBucket(t.Context(), "b")
		for call, err := range map[string]error{"put": putErr, "get": getErr, "scan": scanErr, "drop": dropErr} {
			wantOldRelease(t, call, err)
		}
		network.reassign(addr, dialShop)
		mustPut(t, c, key, "after the upgrade")
	})
}

// The ring of release 0.7 looks like that of 0.8, but these replies do not.
func TestIncompleteReportsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		ctx, c := t.Context(), openClient(t, cluster)
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			switch r := reply.(type) {
			case *pb.StatusResponse:
				r.HealingForecast = nil
			case *pb.GetActivityResponse:
				if r.BucketEvents = nil; r.Conflicts != nil {
					r.Conflicts.Siblings = nil
				}
			}
			return nil
		})
		_, err := c.ForecastSelfHealing(ctx)
		wantOldRelease(t, "forecast", err)
		_, err = c.Activity(ctx, client.ActivityScope{Conflicts: &client.ConflictQuery{}})
		wantOldRelease(t, "conflicts", err)
		_, err = c.Activity(ctx, client.ActivityScope{BucketEvents: true})
		wantOldRelease(t, "bucket events", err)
	})
}

func TestErrorsNameNodesToUpgrade(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		for _, tc := range []struct {
			reply error
			nodes []string
			also  error
		}{
			{&rpcerr.Fault{
				Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_ARCHIVE, Message: "any text",
				Metadata: map[string]string{"upgrade-nodes": "a,b"},
			}, []string{"a", "b"}, client.ErrArchive},
			{status.Error(codes.Unimplemented, "unknown method SetArchiving for service starling.v1.Cluster"), []string{"n1"}, nil},
			{memcluster.ServerError(codes.FailedPrecondition, pb.Reason_REASON_RING_CHANGE, "a is down"), nil, client.ErrRingChange},
			{status.Error(codes.Unimplemented, "unknown service starling.v1.Cluster"), nil, nil},
			{status.Error(codes.Unimplemented, "unexpected HTTP status code received from server: 404"), nil, nil},
		} {
			cluster.Intercept(func(context.Context, string, any) error { return tc.reply })
			e, ok := errors.AsType[*client.Error](c.SetArchiving(t.Context(), true))
			if !ok {
				t.Fatalf("%v: the call returned no Error", tc.reply)
			}
			if e.Is(client.ErrUnsupported) != (tc.nodes != nil) || !slices.Equal(e.NodesToUpgrade(), tc.nodes) {
				t.Errorf("%v: got %q, want %q: %v", tc.reply, e.NodesToUpgrade(), tc.nodes, e)
			}
			if tc.also != nil && !e.Is(tc.also) {
				t.Errorf("%v does not match %q", e, tc.also)
			}
		}
	})
}

// During a rolling upgrade, only some nodes have a new RPC.
func TestUnknownMethodIsRetriedOnAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c, old := openClient(t, cluster), cluster.Owners(t, []byte("k"))[0]
		old.Intercept(func(_ context.Context, method string, _ any) error {
			if method != "Put" {
				return nil
			}
			return status.Error(codes.Unimplemented, "unknown method Put")
		})
		mustPut(t, c, client.NewKey("k", ""), strings.Repeat("x", 300<<10)) // too large for the shared stream
		if n := old.Calls("Put"); n != 1 {
			t.Errorf("the old node received %d calls, want 1", n)
		}
	})
}

// ErrUnsupported promises that nothing was written, so it must not hide an earlier attempt that may
// have taken effect.
func TestOldNodeAfterUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		var attempts atomic.Int32
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method != "Change" {
				return nil
			}
			if attempts.Add(1) == 1 {
				return &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_OUTCOME_UNKNOWN}
			}
			return status.Error(codes.Unimplemented, "unknown method Change")
		})
		_, err := c.Add(t.Context(), bucket, client.NewKey("k", ""), 1)
		if !errors.Is(err, client.ErrOutcomeUnknown) || errors.Is(err, client.ErrUnsupported) {
			t.Errorf("got %v, want only ErrOutcomeUnknown", err)
		}
	})
}
