package admission

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/internal/security/identity"
	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// fakeNode implements the dependencies of a Gate. It permits every call.
type fakeNode struct {
	Access
	notReadyReason string
	latency        time.Duration // last value passed to ObserveLatency
	items, bytes   atomic.Int64  // sums of the values passed to ObserveTraffic
}

func (n *fakeNode) ObserveTraffic(items, bytes int) {
	n.items.Add(int64(items))
	n.bytes.Add(int64(bytes))
}

func (n *fakeNode) NotReadyReason() string                               { return n.notReadyReason }
func (n *fakeNode) NotServingPeersReason() string                        { return n.notReadyReason }
func (n *fakeNode) ObserveLatency(d time.Duration)                       { n.latency = d }
func (n *fakeNode) ClusterID() (id [16]byte, known bool)                 { return id, false }
func (n *fakeNode) Name(id ring.NodeID) string                           { return id.String() }
func (n *fakeNode) KeyToken(string, []byte) uint64                       { return 7 }
func (n *fakeNode) Authorize(context.Context, string, string, any) error { return nil }
func (n *fakeNode) RecordCertificate(string, *x509.Certificate)          {}

// TestEnterRequiresReadiness checks which kinds of call are admitted before and after the node
// becomes ready.
func TestEnterRequiresReadiness(t *testing.T) {
	node := &fakeNode{notReadyReason: "it is starting"}
	g := New(Options{
		NodeName: "n1", RequestTimeout: time.Minute, MaxInFlight: 100, MaxInFlightBytes: 1 << 20, Now: time.Now,
		Metrics: telemetry.NewMetrics("test"),
		Status:  node, Traffic: node, Cluster: node,
	})
	for _, ready := range []bool{false, true} {
		if ready {
			node.notReadyReason = ""
		}
		for _, c := range []struct {
			method         string
			req            any
			allowedUnready bool // admitted even if the node is not ready
		}{
			{pb.KV_Get_FullMethodName, &pb.GetRequest{}, false},
			{auth.DirectReadMethod, &pb.OwnRequest{}, false},
			{auth.DirectReadMethod, &pb.OwnRequest{DigestOnly: true}, false},
			{pb.KV_Scan_FullMethodName, &pb.ScanRequest{}, false},
			{pb.Cluster_CreateBucket_FullMethodName, &pb.CreateBucketRequest{}, false},
			{pb.Cluster_Status_FullMethodName, &pb.StatusRequest{}, true},
			{"GET /readyz", nil, false},
			{"GET /metrics", nil, true},
		} {
			ctx, done, err := g.Enter(t.Context(), c.method, c.req)
			if want := ready || c.allowedUnready; (err == nil) != want {
				t.Errorf("%s, ready %t: %v", c.method, ready, err)
			}
			if err != nil {
				continue
			}
			if _, ok := ctx.Deadline(); !ok {
				t.Errorf("%s has no deadline", c.method)
			}
			failed := errors.New("no luck")
			if err := done(failed); err == nil || ctx.Err() == nil {
				t.Errorf("%s ended with %v, and its context with %v", c.method, err, ctx.Err())
			}
		}
	}
	if requests, bytes := g.InFlight(); requests != 0 || bytes != 0 {
		t.Errorf("%d requests and %d bytes are still in flight", requests, bytes)
	}
}

// TestLatencyIncludesQueueTime runs a request that completes instantly but was received an hour
// earlier.
func TestLatencyIncludesQueueTime(t *testing.T) {
	node := &fakeNode{}
	g := New(Options{
		NodeName: "n1", RequestTimeout: time.Minute, MaxInFlight: 100, MaxInFlightBytes: 1 << 20, Now: time.Now,
		Metrics: telemetry.NewMetrics("test"),
		Status:  node, Traffic: node, Cluster: node,
	})
	_, done, err := g.Enter(&Call{Context: t.Context(), ReceivedAt: time.Now().Add(-time.Hour)},
		auth.DirectReadMethod, &pb.OwnRequest{})
	if err != nil || done(nil) != nil || node.latency < time.Hour {
		t.Errorf("%v, and it took %v", err, node.latency)
	}
}

// deadlineContext reports a deadline but is not canceled when it passes, like the context of a
// session call.
type deadlineContext struct {
	context.Context
	deadline time.Time
}

func (c deadlineContext) Deadline() (time.Time, bool) { return c.deadline, true }

func TestWithRequestDeadline(t *testing.T) {
	g := &Gate{opts: Options{RequestTimeout: time.Hour}}
	expired, cancel := g.WithRequestDeadline(deadlineContext{t.Context(), time.Now().Add(-time.Second)})
	defer cancel()
	if !errors.Is(expired.Err(), context.DeadlineExceeded) {
		t.Errorf("a deadline that has passed: %v", expired.Err())
	}
	for _, c := range []struct {
		ctx           context.Context
		least, margin time.Duration
	}{
		{deadlineContext{t.Context(), time.Now().Add(time.Minute)}, time.Minute - time.Second, maxDeadlineMargin},
		{deadlineContext{t.Context(), time.Now().Add(10 * time.Second)}, 9 * time.Second, maxDeadlineMargin},
		{t.Context(), time.Hour - time.Second, 0},
	} {
		ctx, cancel := g.WithRequestDeadline(c.ctx)
		defer cancel()
		deadline, ok := ctx.Deadline()
		if left := time.Until(deadline); !ok || ctx.Err() != nil || left < c.least {
			t.Errorf("%v left, error %v", left, ctx.Err())
		}
		if asked, ok := c.ctx.Deadline(); ok && asked.Sub(deadline) != c.margin {
			t.Errorf("margin %v, want %v", asked.Sub(deadline), c.margin)
		}
	}
}

// userContext returns the context of a call that the named user makes over TLS.
func userContext(t testing.TB, name string) context.Context {
	t.Helper()
	near, far := net.Pipe()
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	var plaintext *tlsconn.Layer
	_, auth, err := plaintext.Credentials().ServerHandshake(near)
	if err != nil {
		t.Fatal(err)
	}
	ctx := peer.NewContext(t.Context(), &peer.Peer{AuthInfo: auth})
	c := tlsconn.FromContext(ctx)
	c.UsesTLS, c.Identity, c.Expires = true, identity.Name{Cluster: "shop", Kind: identity.User, Name: name},
		time.Now().Add(time.Hour)
	return ctx
}

func newGate(perUser bool) *Gate {
	node := &fakeNode{}
	return New(Options{
		NodeName: "n1", RequestTimeout: time.Minute, MaxInFlight: 8, MaxInFlightBytes: 1 << 20, Now: time.Now,
		Metrics: telemetry.NewMetrics("test"), RequireAuth: true,
		Status: node, Traffic: node, Cluster: node, Access: node, EnforcePermissions: perUser,
	})
}

// TestPerUserLimit checks that a user who competes with others gets at most half of the node's
// request slots. The limit applies only if permissions are enforced.
func TestPerUserLimit(t *testing.T) {
	for _, c := range []struct {
		name    string
		perUser bool
		req     any
		// Expected admissions: for the first user alone, for that user under contention, and for
		// the second user.
		alone, contended, secondUser int
	}{
		{"gets", true, &pb.GetRequest{}, 8, 4, 4},
		{"queries", true, &pb.QueryRequest{}, 8, 4, 4},
		{"scans", true, &pb.ScanRequest{}, 4, 4, 4},
		{"watches", true, &pb.WatchRequest{}, 4, 4, 4},
		{"permissions disabled", false, &pb.GetRequest{}, 8, 8, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := newGate(c.perUser)
			for usersCollide(g, "greedy", "modest") {
				g = newGate(c.perUser)
			}
			var running []func(error) error
			enter := func(user string, n int) (admitted int) {
				ctx := userContext(t, user)
				for range n {
					_, done, err := g.Enter(ctx, pb.KV_Get_FullMethodName, c.req)
					if err == nil {
						admitted, running = admitted+1, append(running, done)
					} else if f := rpcerr.From(err); f.Reason != pb.Reason_REASON_OVERLOADED {
						t.Fatal(err)
					}
				}
				return admitted
			}
			end := func() {
				for _, done := range running {
					_ = done(nil)
				}
				running = nil
			}
			if admitted := enter("greedy", 10); admitted != c.alone {
				t.Errorf("admitted %d requests without contention, want %d", admitted, c.alone)
			}
			enter("modest", 1)
			end()
			if admitted := enter("greedy", 10); admitted != c.contended {
				t.Errorf("admitted %d requests under contention, want %d", admitted, c.contended)
			}
			if admitted := enter("modest", 10); admitted != c.secondUser {
				t.Errorf("admitted %d requests of the second user, want %d", admitted, c.secondUser)
			}
			end()
			if requests, _ := g.InFlight(); requests != 0 {
				t.Errorf("%d requests are left", requests)
			}
		})
	}
}

// BenchmarkEnter measures the cost of admitting a get, with and without per-user accounting.
func BenchmarkEnter(b *testing.B) {
	for _, perUser := range []bool{false, true} {
		b.Run(fmt.Sprintf("users=%t", perUser), func(b *testing.B) {
			g, ctx, req := newGate(perUser), userContext(b, "app"), &pb.GetRequest{}
			b.ReportAllocs()
			for b.Loop() {
				_, done, err := g.Enter(ctx, pb.KV_Get_FullMethodName, req)
				if err != nil {
					b.Fatal(err)
				}
				_ = done(nil)
			}
		})
	}
}

func TestCanceledRequestsAreNotFailures(t *testing.T) {
	missedQuorum := &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_QUORUM_NOT_REACHED}
	for _, c := range []struct {
		canceled bool
		err      error
		want     string
	}{
		{true, context.Canceled, "CANCELED"},
		{true, missedQuorum, "CANCELED"},
		{true, nil, "ok"},
		{true, context.DeadlineExceeded, "INTERNAL"}, // the client gave up because the node was too slow
		{true, rpcerr.NotReady("stopping"), "NOT_READY"},
		{false, context.Canceled, "INTERNAL"},
		{false, missedQuorum, "QUORUM_NOT_REACHED"},
	} {
		for method, req := range map[string]any{
			pb.KV_Get_FullMethodName: &pb.GetRequest{}, pb.KV_WaitChange_FullMethodName: &pb.WaitChangeRequest{},
		} {
			node, metrics := &fakeNode{}, telemetry.NewMetrics("test")
			g := New(Options{
				RequestTimeout: time.Minute, MaxInFlight: 100, MaxInFlightBytes: 1 << 20, Now: time.Now,
				Metrics: metrics, Status: node, Traffic: node, Cluster: node,
			})
			ctx, cancel := context.WithCancel(t.Context())
			_, done, err := g.Enter(ctx, method, req)
			if err != nil {
				t.Fatal(err)
			}
			if c.canceled {
				cancel()
			}
			_ = done(c.err) // returns c.err as a fault
			cancel()
			scrape := httptest.NewRecorder()
			metrics.Handler().ServeHTTP(scrape, httptest.NewRequest("GET", "/metrics", nil))
			if !strings.Contains(scrape.Body.String(), `result="`+c.want+`"`) {
				t.Errorf("%s, canceled %t, error %v: the result is not %s", method, c.canceled, c.err, c.want)
			}
			if c.want == "CANCELED" && metrics.RequestTotals().Failures != 0 {
				t.Errorf("%s: a canceled request counts as a failure", method)
			}
		}
	}
}
