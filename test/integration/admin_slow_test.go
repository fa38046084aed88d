package integration

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// The slow request log shows whether a request waited for a peer, for forwarding or for memory
// quota, and omits keys.
func TestSlowRequestLog(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const slow, delay = 100 * time.Millisecond, 150 * time.Millisecond
		c := newCluster(t, testcluster.Options{Nodes: 4, Configure: func(i int, cfg *config.Config) {
			withLongSlowReplicaWait(i, cfg)
			cfg.SlowRequest, cfg.MaxInFlightBytes, cfg.RequestTimeout = slow, 16<<20, 4*time.Second
			cfg.Hedge = config.Hedge{}
		}})
		k, all := key("planted-key", "planted-sort"), consistencyReplicas(3)
		owners, others := c.Owners("", k.GetPartitionKey())
		at, slowPeer, other := owners[0], owners[1], others[0]
		c.put(at, &pb.PutRequest{Key: k, Value: []byte("planted-value"), Options: &pb.WriteOptions{W: all}})
		checkLogged := func(i int, what string, matches func(*pb.SlowRequest) bool) {
			t.Helper()
			reply, err := c.Admin(i).ListSlowRequests(t.Context(), &pb.ListSlowRequestsRequest{Local: true})
			if err != nil || !slices.ContainsFunc(reply.GetRequests(), func(r *pb.SlowRequest) bool {
				return matches(r) && r.GetNode() == c.Name(i) && r.GetDurationUs() > uint64(slow.Microseconds())
			}) {
				t.Errorf("%s: %v, %v", what, reply.GetRequests(), err)
			}
		}
		c.SetLinkDelay(at, slowPeer, delay)
		got := c.get(at, &pb.GetRequest{Key: k, Options: &pb.ReadOptions{R: all}})
		if got.GetExplain() != nil {
			t.Error("a slow read returned a trace that the client did not request")
		}
		checkLogged(at, "get", func(r *pb.SlowRequest) bool {
			return r.GetOp() == "get" && r.GetBucket() == "default" && r.GetOutcome() == "ok" && r.GetToken() != 0 &&
				len(r.GetExplain().GetReplicas()) == 3 && strings.HasPrefix(r.GetWaitedFor(), c.Name(slowPeer)+" (")
		})
		for _, from := range owners {
			for _, to := range owners {
				c.SetLinkDelay(from, to, delay)
			}
		}
		put := c.put(other, &pb.PutRequest{Key: k, Value: []byte("v"), Context: got.GetContext(), Options: &pb.WriteOptions{W: all}})
		if put.GetExplain() != nil {
			t.Error("a slow write returned a trace that the client did not request")
		}
		checkLogged(other, "put that is forwarded", func(r *pb.SlowRequest) bool {
			return r.GetOp() == "put" && r.GetForwardedTo() != "" && strings.Contains(r.GetWaitedFor(), "(forwarded)") && r.GetToken() != 0
		})
		checkLogged(c.Index(c.lastSlowRequest(other).GetForwardedTo()),
			"put that another node forwarded", func(r *pb.SlowRequest) bool {
				return r.GetOp() == "put" && r.GetForwarded() && r.GetExplain() != nil
			})
		c.Heal()

		release := hooks(c.Node(at)).ExhaustMemoryQuota(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := c.KV(at).Put(ctx, &pb.PutRequest{Key: k, Value: make([]byte, 2<<20), Context: []byte("*")})
		wantReason(t, "put without memory quota", err, pb.Reason_REASON_OVERLOADED)
		release()
		checkLogged(at, "put that waits for memory quota", func(r *pb.SlowRequest) bool {
			return r.GetOp() == "put" && r.GetOutcome() == "OVERLOADED" && strings.HasPrefix(r.GetWaitedFor(), "memory quota ")
		})

		c.Stop(slowPeer)
		reply, err := c.Admin(at).ListSlowRequests(t.Context(), &pb.ListSlowRequestsRequest{})
		if err != nil || len(reply.GetRequests()) < 3 || !slices.Equal(reply.GetMissing(), []string{c.Name(slowPeer)}) {
			t.Errorf("of all nodes: %v, %v", reply, err)
		}
		output := reply.String() + c.Log(at) + c.Log(other)
		for _, secret := range []string{"planted", hex.EncodeToString([]byte("planted"))} {
			if strings.Contains(output, secret) {
				t.Errorf("the slow request log reveals %q", secret)
			}
		}
		if !strings.Contains(c.Log(at), "slow request") {
			t.Error("the log mentions no slow request")
		}
	})
}

// lastSlowRequest returns a node's most recent slow request.
func (c *cluster) lastSlowRequest(i int) *pb.SlowRequest {
	reply, err := c.Admin(i).ListSlowRequests(c.t.Context(), &pb.ListSlowRequestsRequest{Local: true})
	if err != nil || len(reply.GetRequests()) == 0 {
		c.t.Fatalf("no slow request: %v", err)
	}
	return reply.GetRequests()[0]
}
