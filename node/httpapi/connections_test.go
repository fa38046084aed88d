package httpapi

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
)

// TestEarlyRefusal uses a client that sends its whole body before it reads the response.
func TestEarlyRefusal(t *testing.T) {
	c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 1, API: New}), nil)
	body := strings.Repeat("x", 17<<20)
	for line, want := range map[string]int{"PUT default/items/k": 413, "PUT default/items/k?bad": 400} {
		conn, read := c.sendRaw(line, fmt.Sprintf("Content-Length: %d\r\n\r\n", len(body)))
		if _, err := io.WriteString(conn, body); err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		if got := read().StatusCode; got != want {
			t.Errorf("%s: status %d, want %d", line, got, want)
		}
	}
}

// newWatchCaller starts a node that has a change feed and allows 64 API connections.
func newWatchCaller(t *testing.T, configure func(*config.Config)) *apiCaller {
	cluster := testcluster.New(t, testcluster.Options{
		Nodes: 1, API: New, MemoryLimit: 256 << 20,
		IgnoreUnrelatedGoroutines: true, // other tests run in parallel
		Configure: func(_ int, c *config.Config) {
			useArchive(t, c)
			configure(c)
		},
	})
	if err := cluster.Client().SetArchiving(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	return newCaller(t, cluster, nil)
}

func TestConnectionLimitIsAStatus(t *testing.T) {
	long.Test(t)
	t.Parallel()
	c := newWatchCaller(t, func(*config.Config) {})
	var watches []response
	for range 64 {
		watches = append(watches, c.do("GET default/watch", "").want(200))
	}
	time.Sleep(2500 * time.Millisecond) // an idle connection could now be evicted
	var burst []func() *http.Response
	for range 100 {
		_, read := c.sendRaw("GET default/items/k", "\r\n")
		burst = append(burst, read)
	}
	for _, read := range burst {
		if got := read(); got.StatusCode != 429 || !got.Close {
			t.Fatalf("status %d above the limit; closed: %t", got.StatusCode, got.Close)
		}
	}
	c.do("PUT default/items/k", "v").want(429, "reason=OVERLOADED", "outcome=rejected")
	_ = watches[63].Body.Close()
	c.cluster.Eventually("a connection is free", func() bool { return c.do("PUT default/items/k", "v").StatusCode == 200 })
	for _, watch := range watches[:63] {
		watch.nextEvent("change")
	}
}

// Waits must leave connections for other requests, including the write that ends them.
func TestWaitsLeaveConnectionsForWrites(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 1, API: New, MemoryLimit: 256 << 20}), nil)
		c.do("PUT linear", `{"conflict":"linearizable"}`).want(201)
		c.transport.CloseIdleConnections()
		const limit, share = 64, 56
		for _, key := range []string{"first", "second"} { // the first waits return their places
			var conns []net.Conn
			var replies []func() *http.Response
			for i := range limit {
				conn, read := c.sendRaw("GET linear/items/"+key+"?wait=true&timeout=60s", "\r\n")
				time.Sleep(10 * time.Millisecond) // the node admits or refuses it
				if i < share {
					conns, replies = append(conns, conn), append(replies, read)
				} else if got := read(); got.StatusCode != 429 || !got.Close {
					t.Fatalf("wait %d: status %d; closed: %t", i, got.StatusCode, got.Close)
				}
			}
			c.do("PUT linear/items/"+key, "v").want(200)
			for i, read := range replies {
				if got := read().StatusCode; got != 200 {
					t.Errorf("wait %d: status %d, want 200", i, got)
				}
				_ = conns[i].Close()
			}
		}
	})
}

func TestHealthCheckFailsBeforeRequests(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newWatchCaller(t, func(c *config.Config) {
			c.DrainTimeout = time.Hour
			c.APIShutdownDelay = 30 * time.Minute
		})
		n := c.cluster.Node(0)
		var closing sync.WaitGroup
		t.Cleanup(closing.Wait)
		closing.Go(func() { _ = n.Close(t.Context()) }) // the end of the test ends the delay
		probe := &http.Client{Transport: c.transport}
		c.cluster.Eventually("/readyz fails", func() bool {
			reply := must(probe.Get("http://" + n.Addrs().HTTP + "/readyz"))
			defer reply.Body.Close()
			return reply.StatusCode == http.StatusServiceUnavailable
		})
		if !c.do("PUT default/items/k", "v").want(200).Close {
			t.Error("the stopping node keeps the connection open")
		}
	})
}

// A node that has left the cluster serves for as long as the chart's readiness probe needs to fail.
func TestDepartedNodeLeavesLoadBalancers(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		cluster := testcluster.New(t, testcluster.Options{Nodes: 4, API: New, Configure: func(_ int, c *config.Config) {
			c.APIShutdownDelay = config.Default().APIShutdownDelay
		}})
		c, db, n := newCaller(t, cluster, nil), cluster.ClientAt(1), cluster.Node(0)
		must(db.StageChanges(t.Context(), client.Staging{Changes: []client.RingChange{{Kind: client.LeaveNode, Node: "n1"}}}))
		if _, _, err := db.ApplyChanges(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		probe := &http.Client{Transport: c.transport}
		cluster.Eventually("/readyz fails", func() bool {
			reply, err := probe.Get("http://" + n.Addrs().HTTP + "/readyz")
			return err != nil || reply.Body.Close() != nil || reply.StatusCode != http.StatusOK
		})
		for i := range 17 {
			c.do(fmt.Sprintf("PUT default/items/k%d?w=all", i), "v").want(200)
			time.Sleep(time.Second)
		}
		cluster.Eventually("the node stops", func() bool { return n.Err() != nil })
		cluster.Stop(0)
	})
}

func TestSlowConsumerFinishesScan(t *testing.T) {
	long.Test(t)
	t.Parallel()
	const items, timeout = 200, 2 * time.Second
	c := newWatchCaller(t, func(c *config.Config) { c.RequestTimeout = timeout })
	for i := range items { // together, they exceed the socket buffers
		c.do(fmt.Sprintf("PUT default/items/k%d?durability=memory&timeout=1m", i), strings.Repeat("x", 60_000)).want(200)
	}
	const watch = "GET default/watch?since=beginning"
	slow := c.do(watch, "").want(200)
	if !slow.Close || slow.Header.Get("X-Accel-Buffering") != "no" {
		t.Errorf("a proxy may buffer the stream or reuse its connection: %v", slow.Header)
	}
	time.Sleep(timeout + time.Second)
	if events, _ := slow.countEventsUntil("event: checkpoint"); events["change"] != items {
		t.Errorf("the slow consumer received %v", events)
	}

	interrupted := c.do(watch, "").want(200)
	before, token := interrupted.countEventsUntil("id: " + scanIDPrefix)
	_ = interrupted.Body.Close()
	after, _ := c.do(watch, "", "Last-Event-ID", scanIDPrefix+token).want(200).countEventsUntil("event: checkpoint")
	if before["reset"] != 1 || after["reset"] != 0 || before["change"]+after["change"] != items {
		t.Errorf("received %v before the interruption, and %v after it", before, after)
	}
	for _, bad := range []string{"", "!", "AAAA", token[:16]} {
		c.do(watch, "", "Last-Event-ID", scanIDPrefix+bad).want(400)
	}
}

// countEventsUntil counts events by name until a line has the prefix, and returns the rest of that line.
func (r response) countEventsUntil(prefix string) (map[string]int, string) {
	r.t.Helper()
	events := map[string]int{}
	lines := bufio.NewScanner(r.Body)
	for lines.Scan() {
		if rest, ok := strings.CutPrefix(lines.Text(), prefix); ok {
			return events, rest
		}
		if name, ok := strings.CutPrefix(lines.Text(), "event: "); ok {
			events[name]++
		}
	}
	r.t.Fatalf("the stream ended after %v: %v", events, lines.Err())
	return nil, ""
}
