package admission

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const testMaxInFlight = 512

// remoteBucket is a Distances for which only the bucket of this name is in another datacenter.
type remoteBucket string

func (remoteBucket) RemoteAllowance() time.Duration { return time.Second }

func (b remoteBucket) RequestAllowance(bucket string, _ []byte, _ *pb.Consistency, _ bool) time.Duration {
	if bucket != string(b) {
		return 0
	}
	return b.RemoteAllowance()
}

// newLimitedGate returns the Gate of a node that has permissions and a memory limit.
func newLimitedGate() *Gate {
	node := &fakeNode{}
	memory := config.Default().MemoryBudget(1 << 30)
	return New(Options{
		NodeName: "n1", RequestTimeout: time.Minute, MaxInFlight: testMaxInFlight, MaxInFlightBytes: 256 << 20,
		Memory: memory, MemoryPool: inflight.NewMemoryPool(int64(memory.LargeRequests)), EnforcePermissions: true,
		Now: time.Now, Metrics: telemetry.NewMetrics("test"), Distances: remoteBucket("far"),
		Status: node, Traffic: node, Cluster: node,
	})
}

// admitFunc admits one request, which then never ends.
type admitFunc func(context.Context, *Gate) error

func entering(method string, req any) admitFunc {
	return func(ctx context.Context, g *Gate) error {
		_, _, err := g.Enter(ctx, method, req)
		return err
	}
}

func forwarding(m *peerpb.Forward, size int) admitFunc {
	return func(ctx context.Context, g *Gate) error {
		_, err := g.AdmitForwarded(ctx, m, size)
		return err
	}
}

var (
	forwardedChange = &peerpb.Forward{Request: &peerpb.Forward_Change{Change: &pb.ChangeRequest{}}}
	forwardedStep   = &peerpb.Forward{
		Request: &peerpb.Forward_TransactionStep{TransactionStep: &peerpb.TransactionStep{}},
	}
)

// fill admits requests until one is rejected, and returns their number.
func (admit admitFunc) fill(ctx context.Context, t *testing.T, g *Gate) int {
	t.Helper()
	for n := range 2 * MaxWaitChangeCalls {
		if err := admit(ctx, g); err != nil {
			if rpcerr.From(err).Reason != pb.Reason_REASON_OVERLOADED {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatal("no limit applies")
	return 0
}

// fillAsClients fills a limit with the requests of several users, because one may use only half of it.
func (admit admitFunc) fillAsClients(t *testing.T, g *Gate) (n int) {
	t.Helper()
	for _, user := range []string{"a", "b", "c", "d", "e", "f"} {
		n += admit.fill(context.WithValue(t.Context(), callerKey{}, user), t, g)
	}
	return n
}

// Each kind of request meets a different limit first. Clients and priority work must each get their full
// capacity, whichever of them comes first.
func TestPriorityWorkHasSeparateLimits(t *testing.T) {
	const requests = testMaxInFlight + extraPriorityRequests
	megabyte := make([]byte, LargeMessageBytes)
	for name, c := range map[string]struct {
		admit             admitFunc
		clients, priority int
	}{
		"adaptive":        {entering(pb.KV_Get_FullMethodName, &pb.GetRequest{}), initialAdaptiveLimit, requests},
		"remote adaptive": {entering(pb.KV_Get_FullMethodName, &pb.GetRequest{Bucket: "far"}), initialAdaptiveLimit, requests},
		"remote share":    {entering(pb.KV_BatchGet_FullMethodName, &pb.BatchGetRequest{Bucket: "far"}), 384, requests},
		"max in flight":   {entering(pb.KV_BatchGet_FullMethodName, &pb.BatchGetRequest{}), testMaxInFlight, requests},
		"per user":        {entering(pb.KV_Scan_FullMethodName, &pb.ScanRequest{}), testMaxInFlight, requests},
		"small values":    {entering(pb.KV_Put_FullMethodName, &pb.PutRequest{Value: megabyte}), 18, 18},
		"long polls":      {entering(pb.KV_WaitChange_FullMethodName, &pb.WaitChangeRequest{}), MaxWaitChangeCalls, requests},
		"forwarded":       {forwarding(forwardedChange, 0), initialAdaptiveLimit, requests},
		"forwarded step":  {forwarding(forwardedStep, 0), testMaxInFlight, requests},
		"waiting for memory": {func(ctx context.Context, g *Gate) error {
			_, err := g.beginForwardedWait(ctx, 2<<20)
			return err
		}, 22, 11},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // time stands still, so no permit expires
				g := newLimitedGate()
				clients := c.admit.fillAsClients(t, g)
				if c.admit(PreauthorizedContext(t.Context()), g) == nil {
					t.Error("a preauthorized call exceeded the limit on clients")
				}
				priority := c.admit.fill(g.InternalContext(t.Context()), t, g)
				if clients != c.clients || priority != c.priority {
					t.Errorf("admitted %d client calls, then %d internal ones; want %d and %d", clients, priority, c.clients, c.priority)
				}

				g = newLimitedGate()
				c.admit.fill(g.InternalContext(t.Context()), t, g)
				if clients := c.admit.fillAsClients(t, g); clients != c.clients {
					t.Errorf("internal calls left room for %d client calls, want %d", clients, c.clients)
				}
			})
		})
	}
}

func TestUnlocksLeaveRoomForInternalCalls(t *testing.T) {
	g := newLimitedGate()
	ctx := WithPriority(t.Context())
	forwarding(forwardedStep, 0).fill(ctx, t, g)
	for range 2 * testMaxInFlight { // more than the limit, so each release must return its capacity
		release, err := g.AdmitForwarded(ctx, forwardedChange, LargeMessageBytes)
		if err != nil {
			t.Fatal(err)
		}
		release(nil)
	}
}

// Priority work overtakes the clients that wait for memory, except for the first.
func TestPriorityWorkOvertakesWaitsForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newLimitedGate()
		const clients, wholePool = 5, 1 << 30
		admitted := make(chan *Call)
		reserve := func(ctx context.Context) {
			call := &Call{Context: ctx}
			go func() {
				if err := g.ReserveMemory(call, wholePool); err != nil {
					t.Error(err)
				}
				admitted <- call
			}()
			synctest.Wait()
		}
		for range clients {
			reserve(t.Context())
		}
		reserve(g.InternalContext(t.Context()))
		for i := range clients + 1 {
			call := <-admitted
			if HasPriority(call) != (i == 2) { // one client held the memory, and one was first in the queue
				t.Errorf("call %d has priority: %t", i, HasPriority(call))
			}
			call.MemoryQuota.Release()
		}
	})
}
