//go:build unix

package clients

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/starling-db/starling/test/long"
)

var cutStride = flag.Int("cut-stride", 29, "the distance in bytes between the cuts of TestNodeDiesDuringExchange")

// cut ends a connection as the death of its node would.
type cut struct {
	marker    string // a text in the request line
	inRequest bool
	offset    int // the number of bytes that pass before it
	reset     bool

	requests atomic.Int64 // with the marker
	happened atomic.Bool
}

// cutter is a TCP relay to a node. It applies a cut to the first request that has the marker.
type cutter struct {
	address string
	next    atomic.Pointer[cut]
}

func startCutter(t *testing.T, node string) *cutter {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	c := &cutter{address: listener.Addr().String()}
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() { c.relay(ctx, near.(*net.TCPConn), node) })
		}
	})
	t.Cleanup(func() {
		stop()
		must(t, listener.Close())
		running.Wait()
	})
	return c
}

func (c *cutter) relay(ctx context.Context, near *net.TCPConn, node string) {
	defer near.Close()
	far, err := new(net.Dialer).DialContext(ctx, "tcp", node)
	if err != nil {
		return
	}
	closeBoth := func() { _, _ = near.Close(), far.Close() }
	defer context.AfterFunc(ctx, closeBoth)()
	var active atomic.Pointer[cut] // the cut of this connection's current exchange
	forward := func(from, to net.Conn, isRequest bool) {
		defer closeBoth()
		var counted *cut
		for buffer, passed := make([]byte, 32<<10), 0; ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			if isRequest && bytes.Contains(buffer[:n], []byte(" HTTP/1.")) {
				active.Store(c.claim(buffer[:n]))
			}
			if current := active.Load(); current != counted {
				counted, passed = current, 0
			}
			if counted != nil && counted.inRequest == isRequest && passed+n > counted.offset {
				counted.happened.Store(true)
				_, _ = to.Write(buffer[:counted.offset-passed])
				if counted.reset {
					_ = near.SetLinger(0)
				}
				// The node must not answer a partial request, as it would if it were alive.
				_ = near.Close()
				return
			}
			passed += n
			_, _ = to.Write(buffer[:n]) // the other direction notices a closed connection
		}
	}
	var requests sync.WaitGroup
	requests.Go(func() { forward(near, far, true) })
	forward(far, near, false)
	requests.Wait()
}

// claim returns the cut for a request, if there is one.
func (c *cutter) claim(request []byte) *cut {
	if next := c.next.Load(); next != nil && bytes.Contains(request, []byte(next.marker)) && next.requests.Add(1) == 1 {
		return next
	}
	return nil
}

// exchange is a call that checks its own result.
type exchange struct {
	marker string
	call   func(*cut)
}

// sweep repeats a call with ever later cuts in one direction, until the call ends before its cut.
func (c *cutter) sweep(u user, e exchange, inRequest bool, stride int) {
	defer c.next.Store(nil)
	for i := 0; ; i++ {
		next := &cut{marker: e.marker, inRequest: inRequest, offset: i * stride, reset: i%2 == 1}
		c.next.Store(next)
		func() {
			defer func() {
				if u.Failed() {
					u.Fatalf("%s was cut at byte %d (in the request: %v)", e.marker, next.offset, inRequest)
				}
			}()
			e.call(next)
		}()
		if !next.happened.Load() {
			must(u.T, atLeast("cuts of "+e.marker, i, 1))
			return
		}
	}
}

// longValue makes a JSON response so long that the node sends no Content-Length.
var longValue = strings.Repeat("v", 1100)

// twoItems returns a new bucket with ann and bob.
func twoItems(u user) user {
	u = u.inNewBucket("lww")
	u.do("set_many", fields{"keys": []key{ann, bob}, "values": [][]byte{[]byte(longValue), []byte(longValue)}})
	return u
}

func (u user) wantTwoItems(items []item) {
	u.Helper()
	u.equal("keys", keysOf(items), []key{ann, bob})
	for _, it := range items {
		u.equal("values", it.texts(), []string{longValue})
	}
}

func pageExchange(u user) exchange {
	u = twoItems(u)
	return exchange{"/query/", func(*cut) { u.wantTwoItems(result[[]item](u, "query", fields{"partition": ann[0]})) }}
}

func feedExchange(u user, url string, options fields) exchange {
	bucket := twoItems(u).bucket
	return exchange{"/watch?", func(*cut) {
		watcher := u.driver.open(u.T, options, url).in(bucket)
		defer watcher.do("close", nil)
		feed := watcher.start("watch", fields{"options": fields{"since": "beginning"}})
		feed.await(u.T, "change", "bob")
		var items []item
		for _, e := range feed.eventsSoFar() {
			if e.Type == "change" && !slices.ContainsFunc(items, func(it item) bool { return bytes.Equal(it.Key[1], e.Item.Key[1]) }) {
				items = append(items, e.Item)
			}
		}
		u.wantTwoItems(items)
	}}
}

func readExchanges(u user) []exchange {
	u.do("set", write(ann, "value", nil))
	siblings := []string{longValue + "a", longValue + "b"}
	for _, value := range siblings {
		u.do("put", write(bob, value, nil))
	}
	batch := twoItems(u)
	return []exchange{
		{"GET /v1/buckets/", func(*cut) { u.wantValues(ann, "value") }},
		{"GET /v1/buckets/", func(*cut) { u.wantValues(bob, siblings...) }},
		{"GET /v1/buckets/", func(*cut) { u.wantValues(newKey("absent", "")) }},
		{"/batch/get", func(*cut) { u.wantTwoItems(result[[]item](batch, "get_many", fields{"keys": []key{ann, bob}})) }},
	}
}

func historyExchange(u user) exchange {
	k := newKey(uniqueName(), "")
	u.do("set", write(k, "past", nil))
	values := func(changes []item) (texts []string) {
		for _, change := range changes {
			texts = append(texts, change.texts()...)
		}
		return texts
	}
	eventually(u.T, func() error {
		if reply := u.start("history", fields{"key": k}).wait(); !bytes.Contains(reply.Result, []byte("cGFzdA==")) {
			return fmt.Errorf("the history lacks the write: %+v", reply.Error)
		}
		return nil
	})
	return exchange{"/history/", func(*cut) {
		u.equal("history", values(result[[]item](u, "history", fields{"key": k})), []string{"past"})
	}}
}

func writeExchanges(u user) []exchange {
	numbers, sum := u.inNewBucket("linearizable"), 0
	return []exchange{
		{"method=PUT", func(*cut) {
			k := newKey(uniqueName(), "")
			u.do("put", write(k, "the whole value", nil))
			u.wantValues(k, "the whole value")
		}},
		{"POST /v1/buckets/", func(*cut) {
			numbers.do("number_add", fields{"key": ann, "delta": "1"})
			sum++
			u.equal("sum", result[string](numbers, "number_get", fields{"key": ann}), fmt.Sprint(sum))
		}},
		{"DELETE /v1/buckets/", func(c *cut) {
			err := u.in("absent").fail("drop_bucket", nil)
			u.equal("requests of a drop", c.requests.Load(), int64(1))
			u.equal(fmt.Sprintf("%+v is unknown", err), err.Outcome == "unknown", c.happened.Load())
		}},
	}
}

// TestNodeDiesDuringExchange cuts requests and responses all along their length, directly and behind proxies.
func TestNodeDiesDuringExchange(t *testing.T) {
	long.Test(t)
	c := startCluster(t)
	eachLibrary(t, func(t *testing.T, d *driver) {
		eachSite(t, append([]site{{name: "direct"}}, newcomerSites...), func(t *testing.T, s site) {
			relay := startCutter(t, c.apis[0])
			url, options := "http://"+relay.address, fields{"discover": false}
			if s.program != "" {
				url, options = s.start(t, relay.address)
			}
			u := d.open(t, options, url).inNewBucket("siblings")
			streams := []exchange{pageExchange(u), feedExchange(u, url, options), historyExchange(u)}
			for _, e := range slices.Concat(readExchanges(u), writeExchanges(u), streams) {
				relay.sweep(u, e, true, *cutStride)
				relay.sweep(u, e, false, *cutStride)
			}
		})
	})
}
