package client_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestDialWith(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		var dialled atomic.Int32
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			dialled.Add(1)
			return cluster.Dial(ctx, addr)
		}
		mustPut(t, openClient(t, cluster, client.DialWith(dial)), client.NewKey("k", ""), "v")
		if dialled.Load() == 0 {
			t.Error("the custom dialer was not used")
		}
		refuse := func(context.Context, string) (net.Conn, error) { return nil, errors.New("no way there") }
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := client.Open(ctx, cluster.Addrs(), client.DialWith(refuse))
		if !errors.Is(err, client.ErrConnect) || !strings.Contains(err.Error(), "no way there") {
			t.Errorf("no node can be reached: %v", err)
		}
	})
}

// A call ends at its earliest deadline, which is propagated to the server.
func TestEarliestDeadlineApplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		const short = time.Second
		c := openClient(t, cluster, client.DefaultCallTimeout(time.Minute))
		shortTimeoutClient := openClient(t, cluster, client.DefaultCallTimeout(short))
		serverTimeouts := make(chan time.Duration, client.DefaultTries)
		cluster.Intercept(func(ctx context.Context, method string, _ any) error {
			if method != "Get" {
				return nil
			}
			deadline, ok := ctx.Deadline()
			if !ok {
				t.Error("the server received no deadline")
			}
			serverTimeouts <- time.Until(deadline)
			<-ctx.Done()
			return ctx.Err()
		})
		defer cluster.Intercept(nil)
		for _, test := range []struct {
			name string
			c    *client.Client
			ctx  time.Duration // 0: none
			opts []client.CallOption
		}{
			{"client timeout", shortTimeoutClient, 0, nil},
			{"context deadline", c, short, nil},
			{"call timeout", c, 0, []client.CallOption{client.Timeout(short)}},
			{"context deadline before call timeout", c, short, []client.CallOption{client.Timeout(time.Minute)}},
			{"call timeout before context deadline", c, time.Minute, []client.CallOption{client.Timeout(short)}},
		} {
			ctx, cancel := t.Context(), context.CancelFunc(func() {})
			if test.ctx > 0 {
				ctx, cancel = context.WithTimeout(ctx, test.ctx)
			}
			_, err := test.c.Get(ctx, bucket, client.NewKey("k", ""), test.opts...)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%s: %v", test.name, err)
			}
			for more := true; more; more = len(serverTimeouts) > 0 {
				if d := <-serverTimeouts; d > short {
					t.Errorf("%s: the server received a timeout of %v", test.name, d)
				}
			}
		}
		if _, err := client.Open(t.Context(), cluster.Addrs(),
			client.DefaultCallTimeout(0)); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("no timeout: %v", err)
		}
	})
}

func TestRandomFrom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster, client.RandomFrom(bytes.NewReader(make([]byte, 1<<10))))
		id, err := c.NewRequestID()
		if err != nil || !bytes.Equal(id[10:], make([]byte, 6)) {
			t.Errorf("%x, %v", id, err)
		}
		c = openClient(t, cluster, client.RandomFrom(iotest.ErrReader(errors.New("dry"))))
		key := client.NewKey("k", "")
		for _, write := range []func() error{
			func() error { _, err := c.Put(t.Context(), bucket, key, nil); return err },
			func() error { _, err := c.Delete(t.Context(), bucket, key); return err },
			func() error { return c.BatchPut(t.Context(), bucket, []client.PutItem{{Key: key}})[0].Err },
		} {
			var e *client.Error
			if err := write(); !errors.As(err, &e) || !strings.Contains(err.Error(), "dry") {
				t.Errorf("a write without randomness: %v", err)
			}
		}
		if n := cluster.Nodes[0].Calls("Put") + cluster.Nodes[0].Calls("Delete") +
			cluster.Nodes[0].Calls("BatchPut"); n != 0 {
			t.Errorf("%d were sent", n)
		}
	})
}

// Call options are sent to the server.
func TestOptionsAreSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		five := client.Replicas(5)
		var wrong atomic.Int32
		expect := func(ok bool) error {
			if !ok {
				wrong.Add(1)
			}
			return nil
		}
		seen := make(map[string]bool)
		cluster.Intercept(func(_ context.Context, method string, request any) error {
			switch r := request.(type) {
			case *pb.PutRequest:
				seen[method] = true
				o := r.GetOptions()
				r.Options = nil // the node would reject a level of five
				return expect(o.GetW().GetReplicas() == 5 && o.GetMode() == pb.QuorumMode_QUORUM_MODE_STRICT &&
					o.GetDurability() == pb.Durability_DURABILITY_MEMORY)
			case *pb.GetRequest:
				seen[method] = true
				o := r.GetOptions()
				r.Options = nil
				return expect(o.GetR().GetReplicas() == 5 && o.GetMode() == pb.QuorumMode_QUORUM_MODE_SLOPPY)
			case *pb.StatusRequest:
				seen[method] = true
				return expect(r.GetLocal())
			case *pb.HintsRequest:
				seen[method] = true
				return expect(r.GetLocal())
			}
			return nil
		})
		mustPut(t, c, client.NewKey("k", ""), "v", client.Consistency(five), client.Strict(),
			client.WithDurability(client.DurabilityMemory))
		if _, err := c.Get(t.Context(), bucket, client.NewKey("k", ""), client.Consistency(five),
			client.Sloppy()); err != nil {
			t.Error(err)
		}
		if _, err := c.Status(t.Context(), client.LocalOnly()); err != nil {
			t.Error(err)
		}
		if _, err := c.Hints(t.Context(), client.LocalOnly()); err != nil {
			t.Error(err)
		}
		if wrong.Load() != 0 || len(seen) != 4 {
			t.Errorf("%d requests had wrong options; methods seen: %v", wrong.Load(), seen)
		}
	})
}

// A connection error includes the cause, and the expected format if the address is malformed.
func TestConnectErrorMessage(t *testing.T) {
	for _, test := range []struct{ dialErr, want string }{
		{"dial tcp 10.0.0.1:7400: connect: connection refused",
			"cannot connect: dial tcp 10.0.0.1:7400: connect: connection refused"},
		{"dial tcp: address n1: missing port in address", `use the form "host:port"`},
		{"dial tcp: address http://n1:7400: too many colons in address", `use the form "host:port"`},
	} {
		refuse := func(context.Context, string) (net.Conn, error) { return nil, errors.New(test.dialErr) }
		_, err := client.Open(t.Context(), []string{"n1:7400"}, client.DialWith(refuse))
		if !errors.Is(err, client.ErrConnect) || !strings.Contains(err.Error(), test.want) ||
			strings.Contains(err.Error(), "desc") {
			t.Errorf("%q: %v, want %q", test.dialErr, err, test.want)
		}
	}
}

func TestErrorText(t *testing.T) {
	for _, test := range []struct {
		e    client.Error
		want string
	}{
		{client.Error{Op: "get", Message: "canceled"}, "get: canceled"},
		{client.Error{Op: "get", Addr: "n1:7400", Message: "gone"}, "get at n1:7400: gone"},
		{client.Error{
			Op: "put", Addr: "n1:7400", Message: "later", Reason: "OVERLOADED",
		}, "put at n1:7400: later (OVERLOADED)"},
		{
			client.Error{Op: "put", Message: "too few", Reason: "QUORUM_UNAVAILABLE", Required: 3, Live: 2},
			"put: too few (QUORUM_UNAVAILABLE: required 3, received 0, live 2)",
		},
		{
			client.Error{
				Op: "put", Message: "too few (required 3, received 0, live 2)", Reason: "QUORUM_UNAVAILABLE",
				Required: 3, Live: 2,
			},
			"put: too few (required 3, received 0, live 2) (QUORUM_UNAVAILABLE)",
		},
	} {
		if got := test.e.Error(); got != test.want {
			t.Errorf("%q, want %q", got, test.want)
		}
	}
}

func TestItemsYieldsPageError(t *testing.T) {
	broken := errors.New("broken")
	pages := func(yield func(client.Page, error) bool) {
		_ = yield(client.Page{Items: make([]client.Item, 2)}, nil) && yield(client.Page{}, broken)
	}
	n, failures := 0, 0
	for _, err := range client.Items(pages) {
		if err == nil {
			n++
		} else if failures++; err != broken {
			t.Error(err)
		}
	}
	if n != 2 || failures != 1 {
		t.Errorf("%d items, %d errors", n, failures)
	}
	for range client.Items(pages) {
		break // the iterator would panic if it yielded another item
	}
}

// A node ejected for being slow receives only the client's probes until it recovers.
func TestSlowNodesAreProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 3)
		c := openClient(t, cluster)
		key := client.NewKey("k", "")
		cluster.Intercept(delayGetsAndPuts(time.Millisecond))
		for range 30 {
			mustGet(t, c, key) // warm up the latency estimates
		}
		slow := cluster.Owners(t, key.Partition)[0]
		slow.Intercept(delayGetsAndPuts(400 * time.Millisecond))
		deadline := time.Now().Add(30 * time.Second)
		for idle := 0; idle < 9; idle++ { // enough to rotate through all owners
			before := slow.Calls("Get")
			mustGet(t, c, key)
			if slow.Calls("Get") != before {
				idle = 0
			}
			if time.Now().After(deadline) {
				t.Fatal("the slow node was never ejected")
			}
		}
		slow.Intercept(delayGetsAndPuts(time.Millisecond))
		for before := slow.Calls("Get"); slow.Calls("Get") == before; {
			mustGet(t, c, key)
			if time.Now().After(deadline) {
				t.Fatal("the recovered node gets no reads")
			}
			time.Sleep(10 * time.Millisecond)
		}
	})
}
