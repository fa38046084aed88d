package client_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The replies in this test are those of releases 0.1 to 0.3. Package test/compat runs real nodes.
func TestErrorsFromOldNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		ctx, c := t.Context(), openClient(t, cluster)
		key := client.NewKey("k", "")
		put := func(opts ...client.CallOption) func() error {
			return func() error {
				_, err := c.Put(ctx, bucket, key, []byte("v"), opts...)
				return err
			}
		}
		create := func(policy client.Conflict) func() error {
			return func() error {
				_, _, err := c.CreateBucket(ctx, client.Bucket{Name: "new", Conflict: policy})
				return err
			}
		}
		admin := func() error { return c.SetArchiving(ctx, true) }
		selfHealing := func() error {
			_, err := c.SetSelfHealing(ctx, client.SelfHealingChange{On: true})
			return err
		}
		batch := func() error { return c.BatchPut(ctx, bucket, []client.PutItem{{Key: key}}, client.KeepTTL())[0].Err }
		watch := func() error {
			for _, err := range c.Watch(ctx, bucket, client.WatchOptions{}) {
				return err
			}
			return nil
		}
		session := put(client.InSession(c.NewSession()))
		unimplemented := func(text string) error { return status.Error(codes.Unimplemented, text) }
		invalid := func(text string) error { return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%s", text) }
		refused := func(text string) error {
			return rpcerr.Rejected(codes.FailedPrecondition, pb.Reason_REASON_RING_CHANGE, errors.New(text))
		}
		const notOld = "no node is too old"
		for _, tc := range []struct {
			call  func() error
			reply error
			nodes string
			also  error
		}{
			{admin, refused("some nodes run a version that is too old for this: a, b; upgrade them first"), "a b", client.ErrRingChange},
			{admin, refused("upgrade the following nodes first: a, b; to invalidate all"), "a b", client.ErrRingChange},
			{admin, refused("the version of node a is too old for what the cluster uses"), "a", client.ErrRingChange},
			{admin, refused("node a cannot join: node a runs an old Starling version that"), "a", client.ErrRingChange},
			{admin, refused("a change that this version does not know"), "n1", client.ErrRingChange},
			{admin, invalid("a request without a body that this node knows: upgrade the older node"), "", client.ErrInvalidArgument},
			{admin, unimplemented("unknown method SetArchiving for service starling.v1.Cluster"), "n1", nil},
			{admin, &rpcerr.Fault{
				Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_ARCHIVE, Message: "any text",
				Metadata: map[string]string{"upgrade-nodes": "a,b"},
			}, "a b", client.ErrArchive},
			{selfHealing, unimplemented("unknown method SetSelfHealing for service starling.v1.Cluster"), "n1", nil},
			{watch, unimplemented("unknown method Watch for service starling.v1.KV"), "n1", nil},
			{batch, invalid("the time to live must be a time or none"), "n1", nil},
			{put(client.IfAbsent()), invalid("this node's version does not know this kind of call"), "n1", nil},
			{put(client.IfAbsent()), invalid("a call without a body that this node knows"), "n1", client.ErrInvalidArgument},
			{session, unimplemented("unknown service starling.v1.Guarantees"), "n1", nil},
			{session, unimplemented("some nodes run a release without session guarantees: upgrade all nodes"), "", nil},
			{create(client.ConflictCounter), invalid("conflict must be siblings, lww or linear"), "n1", client.ErrInvalidArgument},

			{create(99), invalid("conflict must be siblings or lww"), notOld, client.ErrInvalidArgument},
			{admin, refused("node a is unreachable; start it first"), notOld, client.ErrRingChange},
			{admin, unimplemented("unknown service starling.v1.Cluster"), notOld, nil},
			{admin, unimplemented("unexpected HTTP status code received from server: 404"), notOld, nil},
			{put(), invalid(`invalid name "upgrade the following nodes first: a"`), notOld, client.ErrInvalidArgument},
			{put(), rpcerr.Invalid(pb.Reason_REASON_INVALID_CONTEXT, "corrupt"), notOld, client.ErrInvalidContext},
		} {
			cluster.Intercept(func(context.Context, string, any) error { return tc.reply })
			e, ok := errors.AsType[*client.Error](tc.call())
			if !ok {
				t.Fatalf("%v: the call returned no Error", tc.reply)
			}
			nodes := notOld
			if e.Is(client.ErrUnsupported) {
				nodes = strings.Join(e.NodesToUpgrade(), " ")
			}
			if nodes != tc.nodes {
				t.Errorf("%v: got %q, want %q: %v", tc.reply, nodes, tc.nodes, e)
			}
			if tc.also != nil && !e.Is(tc.also) {
				t.Errorf("%v does not match %q", e, tc.also)
			}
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

func TestDescribeSelfHealingOnOldNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if s, ok := reply.(*pb.StatusResponse); ok {
				s.SelfHealing = nil
			}
			return nil
		})
		_, err := c.DescribeSelfHealing(t.Context())
		if !errors.Is(err, client.ErrUnsupported) || !strings.Contains(err.Error(), "n1 does not support self-healing") {
			t.Errorf("got %v", err)
		}
	})
}

func TestForecastSelfHealingOnOldNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		cluster.InterceptReplies(func(_ context.Context, _ string, reply any) error {
			if s, ok := reply.(*pb.StatusResponse); ok {
				s.HealingForecast = nil
			}
			return nil
		})
		if _, err := c.ForecastSelfHealing(t.Context()); !errors.Is(err, client.ErrUnsupported) {
			t.Errorf("got %v", err)
		}
	})
}
