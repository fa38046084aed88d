package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// Each call is counted once, by operation and by the outcome returned to the caller.
func TestStatsCountCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c, ctx, key := openClient(t, cluster, client.MaxTries(1)), t.Context(), client.NewKey("k", "")
		if s := c.Stats(); len(s.Calls) != 0 || s.InFlight != 0 {
			t.Errorf("before the first call: %+v", s)
		}
		mustPut(t, c, key, "a")
		mustPut(t, c, key, "b")
		mustGet(t, c, key)
		conflict := errors.New("no way to merge")
		refuse := func(client.Key, []client.Version) ([]byte, error) { return nil, conflict }
		if _, err := c.Get(ctx, bucket, key, client.WithResolver(refuse)); !errors.Is(err, conflict) {
			t.Fatal(err)
		}
		for _, err := range []error{
			c.BatchGet(ctx, bucket, []client.Key{key, key})[0].Err,
			c.BatchPut(ctx, bucket, []client.PutItem{{Key: key}, {Key: key, TTL: -1}})[0].Err,
			firstError(c.Query(ctx, bucket, key.Partition, client.Range{})),
		} {
			if err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.Set(ctx, bucket, key, nil, client.W(client.Replicas(0))); err == nil {
			t.Fatal("an invalid consistency level was accepted")
		}
		if _, err := c.Status(ctx); err != nil {
			t.Fatal(err)
		}
		for _, fault := range []struct {
			code   codes.Code
			reason pb.Reason
		}{
			{codes.ResourceExhausted, pb.Reason_REASON_OVERLOADED},
			{codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE},
			{codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN},
			{codes.FailedPrecondition, pb.Reason_REASON_TOO_MANY_SIBLINGS},
		} {
			cluster.Intercept(func(context.Context, string, any) error {
				return memcluster.ServerError(fault.code, fault.reason, "no luck")
			})
			if _, err := c.Delete(ctx, bucket, key); err == nil {
				t.Fatal(fault.reason)
			}
		}
		cluster.Intercept(func(ctx context.Context, _ string, _ any) error { <-ctx.Done(); return ctx.Err() })
		if _, err := c.Get(ctx, bucket, key, client.Timeout(time.Second)); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		if _, err := c.Get(canceled, bucket, key); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		s := c.Stats()
		for kind, want := range map[string]map[string]uint64{
			"put": {"ok": 2}, "get": {"ok": 1, "failed": 1, "timeout": 1, "canceled": 1}, "set": {"failed": 1},
			"batch get": {"ok": 1}, "batch put": {"failed": 1}, "query": {"ok": 1}, "other": {"ok": 1},
			"delete": {"overloaded": 1, "unavailable": 1, "outcome_unknown": 1, "failed": 1},
		} {
			if got := s.Calls[kind]; !maps.Equal(got.Outcomes, want) || got.InFlight != 0 {
				t.Errorf("%s: %+v, want %v", kind, got, want)
			}
			delete(s.Calls, kind)
		}
		if len(s.Calls) != 0 {
			t.Errorf("unexpected operations in the stats: %+v", s.Calls)
		}
	})
}

func TestStatsShowCallsInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c, answer := openClient(t, cluster), make(chan struct{})
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method == "Get" {
				<-answer
			}
			return nil
		})
		done := make(chan error)
		for range 2 {
			go func() {
				_, err := c.Get(t.Context(), bucket, client.NewKey("k", ""))
				done <- err
			}()
		}
		synctest.Wait()
		if s := c.Stats(); s.InFlight != 2 || s.Calls["get"].InFlight != 2 || len(s.Calls["get"].Outcomes) != 0 {
			t.Errorf("%+v", s)
		}
		close(answer)
		for range 2 {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		if s := c.Stats(); s.InFlight != 0 || s.Calls["get"].Outcomes["ok"] != 2 {
			t.Errorf("%+v", s)
		}
	})
}

// Stats reports which nodes the client avoids, based on its own observations or on the liveness
// reported by the cluster.
func TestStatsShowNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 4)
		c := openClient(t, cluster, client.RefreshEvery(time.Second), client.HedgeShare(0))
		key := client.NewKey("k", "")
		want := func(when string, avoided ...string) {
			t.Helper()
			s := c.Stats()
			if len(s.Nodes) != len(cluster.Nodes) {
				t.Fatalf("%s: %+v", when, s.Nodes)
			}
			connections, sessions := 0, 0
			for i, n := range s.Nodes {
				if n.Addr != cluster.Nodes[i].Addr || n.Avoided != avoided[i] || n.Session && !n.Connected {
					t.Errorf("%s: %+v, want %q", when, n, avoided[i])
				}
				if n.Connected {
					connections++
				}
				if n.Session {
					sessions++
				}
			}
			if connections != s.Connections || sessions != s.Sessions || connections == 0 {
				t.Errorf("%s: %+v", when, s)
			}
		}
		want("at first", "", "", "", "", "")
		cluster.Intercept(delayGetsAndPuts(time.Millisecond))
		for range 30 {
			mustGet(t, c, key) // warm up the latency estimates
		}
		owners := cluster.Owners(t, key.Partition)
		if s := c.Stats(); s.Sessions != len(owners) {
			t.Errorf("%d sessions with %d owners", s.Sessions, len(owners))
		}
		avoided := func(why map[*memcluster.Node]string) []string {
			out := make([]string, len(cluster.Nodes))
			for i, n := range cluster.Nodes {
				out[i] = why[n]
			}
			return out
		}
		owners[0].Intercept(delayGetsAndPuts(400 * time.Millisecond))
		for range 6 { // two reads per owner
			mustGet(t, c, key)
		}
		want("one is slow", avoided(map[*memcluster.Node]string{owners[0]: "slow"})...)
		owners[1].Intercept(func(context.Context, string, any) error {
			return memcluster.ServerError(codes.Unavailable, pb.Reason_REASON_NOT_READY, "stopping")
		})
		for range 2 {
			mustGet(t, c, key)
		}
		want("one takes no requests", avoided(map[*memcluster.Node]string{owners[0]: "slow", owners[1]: "failed"})...)
		owners[1].Intercept(nil) // its next probe succeeds
		cluster.SetLiveness(owners[0].Name, pb.Liveness_LIVENESS_DEAD)
		cluster.SetLiveness(owners[2].Name, pb.Liveness_LIVENESS_SUSPECT)
		time.Sleep(5 * time.Second) // wait for the next ring refresh
		want("one is dead", avoided(map[*memcluster.Node]string{owners[0]: "dead", owners[2]: "suspect"})...)
	})
}

// Dashboards depend on these JSON field names.
func TestStatsAsJSON(t *testing.T) {
	b, err := json.Marshal(client.Stats{
		Calls: map[string]client.CallStats{"get": {
			InFlight: 1, Outcomes: map[string]uint64{"ok": 2}, Took: 3,
			Latency: []client.LatencyCount{{UpTo: 4, Calls: 2}},
		}},
		InFlight: 1, Retries: 5, Hedges: 6, HedgesWon: 7, Compared: 11, Connections: 8, Sessions: 9,
		Nodes: []client.NodeStats{{
			Addr: "a:1", Connected: true, Session: true, Latency: 10,
		}, {Addr: "b:1", Avoided: "slow"}},
	})
	const want = `{"calls":{"get":{"in_flight":1,"outcomes":{"ok":2},"took_ns":3,"latency":[{"up_to_ns":4,"calls":2}]}},` +
		`"in_flight":1,"retries":5,"hedges":6,"hedges_won":7,"compared":11,"connections":8,"sessions":9,` +
		`"nodes":[{"addr":"a:1","connected":true,"session":true,"latency_ns":10},` +
		`{"addr":"b:1","connected":false,"session":false,"avoided":"slow","latency_ns":0}]}`
	if err != nil || string(b) != want {
		t.Errorf("%s, %v", b, err)
	}
}
