package dynamodb

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb/attr"
	"github.com/starling-db/starling/node/dynamodb/stream"
	"github.com/starling-db/starling/test/long"
)

// fakeTimeCluster is three nodes on an in-memory network. Requests go to the first one, and the
// interceptor applies to all.
type fakeTimeCluster struct {
	apiCaller
	network *memnet.Network
	nodes   []*node.Node
	skew    time.Duration
}

func hostOf(i int) string { return fmt.Sprint("10.0.0.", i+1) }

func withFakeTime(t *testing.T, configure func(int, *config.Config), test func(*fakeTimeCluster)) {
	withClockSkew(t, 0, configure, test)
}

// withClockSkew is like withFakeTime. Each node's clock is ahead of the previous node's by skew.
func withClockSkew(t *testing.T, skew time.Duration, configure func(int, *config.Config), test func(*fakeTimeCluster)) {
	bubble.Test(t, func(t *testing.T) {
		c := &fakeTimeCluster{
			network: memnet.New(memnet.Options{MinLatency: time.Millisecond / 2, MaxLatency: time.Millisecond}), skew: skew,
		}
		c.apiCaller = apiCaller{T: t, addr: hostOf(0) + ":7404", interceptor: new(atomic.Pointer[interceptor])}
		c.transport = &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.network.DialTCP(ctx, "10.0.1.1", addr)
		}}
		t.Cleanup(func() { time.Sleep(time.Minute) }) // gossip probes outlive their node
		for i := range 3 {
			c.startNode(i, configure)
		}
		t.Cleanup(c.transport.CloseIdleConnections)
		for _, n := range c.nodes {
			<-n.Ready()
		}
		test(c)
	})
}

func (c *fakeTimeCluster) startNode(i int, configure func(int, *config.Config)) {
	host := hostOf(i)
	cfg := config.Default()
	cfg.Name, cfg.Dir = fmt.Sprint("n", i+1), "/data"
	cfg.ClientAddr, cfg.PeerAddr, cfg.GossipAddr = host+":7400", host+":7401", host+":7402"
	cfg.HTTPAddr, cfg.APIAddr = host+":7403", host+":7404"
	cfg.InsecurePrivate = true
	cfg.Join, cfg.BootstrapExpect, cfg.Partitions = []string{hostOf(0) + ":7402"}, 3, 16
	cfg.CacheBytes, cfg.MemTableBytes, cfg.ItemCacheBytes = 4<<20, 4<<20, 4<<20
	if configure != nil {
		configure(i, &cfg)
	}
	n := must(node.Start(context.Background(), node.Options{
		Config: cfg, FS: vfs.NewMem(), GossipTransport: must(c.network.ListenGossip(cfg.GossipAddr)),
		Now:    func() time.Time { return time.Now().Add(time.Duration(i) * c.skew) },
		Dial:   func(ctx context.Context, addr string) (net.Conn, error) { return c.network.DialTCP(ctx, host, addr) },
		Listen: func(_, addr string) (net.Listener, error) { return c.network.ListenTCP(addr) },
		API: func(b *node.APIBackend) http.Handler {
			b.Conn = interceptedConn{b.Conn, c.interceptor}
			handler := New(b, http.NotFoundHandler())
			if i == 0 {
				c.api = handler.(*api)
			}
			return handler
		},
	}))
	c.nodes = append(c.nodes, n)
	c.Cleanup(func() { _ = n.Close(c.Context()) }) // reports that it did not drain
}

// through returns a caller of node i.
func (c *fakeTimeCluster) through(i int) apiCaller {
	caller := c.apiCaller
	caller.addr = hostOf(i) + ":7404"
	return caller
}

// isolate cuts a node's links to the other nodes.
func (c *fakeTimeCluster) isolate(i int) {
	for other := range c.nodes {
		if other != i {
			c.network.CutLink(hostOf(i), hostOf(other))
			c.network.CutLink(hostOf(other), hostOf(i))
		}
	}
}

// eventually waits for a condition, for up to five minutes of fake time.
func (c *fakeTimeCluster) eventually(what string, holds func() bool) {
	c.Helper()
	for deadline := time.Now().Add(5 * time.Minute); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.Fatalf("timed out waiting until %s", what)
		}
	}
}

// awaitIterator returns the first iterator that a shard issues.
func (c *fakeTimeCluster) awaitIterator(arn string, shard int) (iterator string) {
	c.Helper()
	c.eventually("the shard issues an iterator", func() bool {
		if c.doStreams("DescribeStream", "%s", arn).status == http.StatusOK {
			iterator = c.getIterator(arn, shard, "TRIM_HORIZON", "").field("ShardIterator")
		}
		return iterator != ""
	})
	return iterator
}

// wantRecords checks the number of records that a stream has after a delay.
func (c *fakeTimeCluster) wantRecords(arn string, delay time.Duration, want int) {
	c.Helper()
	time.Sleep(delay)
	if s := c.newConsumer(arn); !s.poll(c.apiCaller) || len(s.events) != want {
		c.Errorf("the stream has %d records after %v, want %d", len(s.events), delay, want)
	}
}

func TestPublishersLeaveRoomForClients(t *testing.T) {
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.MaxInFlight = 8 }, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("busy", bothImages)
		const writers, writes = 2, 250
		workers.ParallelFor(writers, func(writer int) {
			for i := range writes {
				if r := c.putValue(table, fmt.Sprint(writer, "-", i), "v"); r.status != http.StatusOK {
					c.Errorf("a write failed: %s", r.body)
					return
				}
			}
		})
		c.wantRecords(arn, 2*time.Second, writers*writes)
	})
}

func TestIdleStreamsAreNotPolled(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		quiet, arn := c.createStreamedTable("quiet", bothImages)
		putKeys(c.apiCaller, quiet, "k")
		disabled, _ := c.createStreamedTable("disabled", bothImages)
		c.do("UpdateTable", "%s,%s", disabled, disableStream).wantOK()
		gone, _ := c.createStreamedTable("gone", bothImages)
		c.do("DeleteTable", "%s", gone).wantOK()
		time.Sleep(5 * time.Second)
		s := c.newConsumer(arn)
		s.poll(c.apiCaller)

		var calls atomic.Int64
		c.intercept(func(_ any, send func() error) error {
			calls.Add(1)
			return send()
		})
		time.Sleep(4 * standbyInterval)
		if n := calls.Load(); n > 0 {
			c.Errorf("the idle streams caused %d calls", n)
		}
		s.events = nil
		for i := range 12 {
			c.through(i%3).putValue(quiet, fmt.Sprint(i), "v").wantOK()
			time.Sleep(50 * time.Millisecond)
			if !s.poll(c.apiCaller) || len(s.events) != i+1 {
				c.Fatalf("write %d did not wake its publisher", i)
			}
		}
	})
}

// A writer can crash between its write and the wake-up.
func TestRecordWithoutWakeUpIsPublished(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		_, arn := c.createStreamedTable("silent", bothImages)
		time.Sleep(5 * time.Second)
		ctx, item := c.api.node.InternalContext(c.Context()), must(attr.ParseItem([]byte(`{"k":{"S":"a"}}`)))
		at := target{c.api.localTable("silent"), client.Key{Partition: []byte("a")}}
		value, _, err := c.api.valueAfter(ctx, at, nil, itemChange{after: item})
		must(0, errors.Join(err, c.api.putOrDelete(ctx, at, value, client.IfAbsent())))
		c.wantRecords(arn, (localCheckTicks+1)*streamTickInterval, 1)
	})
}

// The first node stays alive and is responsible for some shards, but its calls fail or hang.
func TestTakeoverFromLivePublisher(t *testing.T) {
	test := func(delay time.Duration) func(apiCaller) {
		return func(c apiCaller) {
			var table, arn string
			for i := 0; arn == "" || !c.api.node.IsFirstLiveOwner(
				c.api.localTable(fmt.Sprint("table", i-1)).log().bucket(), stream.HeadKey(shardOfA).Partition); i++ {
				table, arn = c.createStreamedTable(fmt.Sprint("table", i), bothImages)
			}
			other := c.onNode(1)
			s := other.newConsumer(arn)
			time.Sleep(2 * time.Second)
			c.intercept(func(any, func() error) error {
				workers.Sleep(c.Context(), delay)
				return errInjected
			})
			other.putValue(table, "a", "1").wantOK()
			time.Sleep(2 * stallTimeout)
			other.putValue(table, "a", "2").wantOK()
			time.Sleep(time.Second)
			if !s.poll(other) || len(s.events) != 2 {
				c.Errorf("the stream has %d of 2 records", len(s.events))
			}
		}
	}
	runInFakeTime(t, 3, map[string]func(apiCaller){"errors": test(0), "hang": test(time.Hour)})
}

// writeSteadily offers writes of new items for a while, and counts the outcomes.
func (c *fakeTimeCluster) writeSteadily(table string, d time.Duration, perSecond, valueBytes int) (accepted, rejected int64) {
	var wg sync.WaitGroup
	var numOK, numThrottled atomic.Int64
	for start, i := time.Now(), 0; time.Since(start) < d; i++ {
		wg.Go(func() {
			r := c.through(i%3).putValue(table, fmt.Sprint(start.Unix(), i), strings.Repeat("v", valueBytes))
			if r.status == http.StatusOK {
				numOK.Add(1)
			} else {
				r.wantError(throttled)
				numThrottled.Add(1)
			}
		})
		time.Sleep(time.Second / time.Duration(perSecond))
	}
	wg.Wait()
	return numOK.Load(), numThrottled.Load()
}

func (c *fakeTimeCluster) delayBatches(d time.Duration) {
	c.intercept(func(request any, send func() error) error {
		if storesBatch(request) {
			time.Sleep(d)
		}
		return send()
	})
}

func TestLaggingStreamThrottlesWriters(t *testing.T) {
	long.Test(t)
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.StreamShards = 1 }, func(c *fakeTimeCluster) {
		c.transport.MaxIdleConnsPerHost = 100
		table, _ := c.createStreamedTable("slow", "NEW_IMAGE")
		const batchTime, recordsPerBatch = 2 * time.Second, 256
		c.delayBatches(batchTime)
		c.writeSteadily(table, 3*batchTime, 200, 4<<10)
		if accepted, rejected := c.writeSteadily(table, 2*batchTime, 200, 4<<10); accepted == 0 || accepted >= 2*recordsPerBatch || rejected == 0 {
			c.Errorf("in the time of two batches, %d writes were accepted and %d throttled", accepted, rejected)
		}

		// A table must stay writable when its stream cannot be published at all.
		c.stallPublishers()
		time.Sleep(2 * batchTime)
		if _, rejected := c.writeSteadily(table, batchTime, 200, 4<<10); rejected > 0 {
			c.Errorf("%d writes were throttled during an outage of the stream", rejected)
		}
	})
}

func TestSmallPagesReadEachBatchOnce(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("paged", "NEW_IMAGE")
		resume := c.stallPublishers()
		const numRecords = 40
		for i := range numRecords {
			c.putValue(table, "a", fmt.Sprint(i)).wantOK()
		}
		resume()
		time.Sleep(5 * time.Second)
		iterator := c.awaitIterator(arn, shardOfA)
		var calls atomic.Int64
		c.intercept(func(_ any, send func() error) error {
			calls.Add(1)
			return send()
		})
		for i := range numRecords {
			iterator = c.doStreams("GetRecords", `"ShardIterator":%q,"Limit":1`, iterator).
				wantOK("Records.#=1", fmt.Sprint("Records.0.dynamodb.NewImage.v.S=", i)).field("NextShardIterator")
		}
		if n := calls.Load(); n > 3 {
			c.Errorf("%d records took %d reads, want the batch and the head twice", numRecords, n)
		}
		c.doStreams("GetRecords", `"ShardIterator":%q`, iterator).wantOK("Records.#=0")
	})
}

func TestBatchCacheIsBounded(t *testing.T) {
	var c batchCache
	now := time.Now()
	add := func(number int64, bytes int) {
		c.add(cachedBatch{batchID{number: number}, stream.Batch{Time: now.Unix()}, bytes}, 100)
	}
	has := func(number int64, at time.Time) bool {
		_, ok := c.get(batchID{number: number}, at)
		return ok
	}
	add(1, 40)
	add(2, 40)
	add(2, 40)
	has(1, now)
	add(3, 40)
	if !has(1, now) || has(2, now) || has(3, now.Add(batchLifetime+time.Second)) || c.bytes != 40 {
		t.Errorf("the cache has %d bytes in %v", c.bytes, c.entries)
	}
	for i := range int64(2 * maxCachedBatches) {
		add(i, 0)
	}
	if len(c.entries) != maxCachedBatches {
		t.Errorf("the cache has %d batches", len(c.entries))
	}
}

// A batch of 300 records takes three seconds, so the writers are throttled before a page is full.
func TestWritersAreThrottledBeforePagesFill(t *testing.T) {
	long.Test(t)
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.StreamShards = 1 }, func(c *fakeTimeCluster) {
		table, _ := c.createStreamedTable("slow", "NEW_IMAGE")
		c.delayBatches(3 * time.Second)
		if accepted, rejected := c.writeSteadily(table, 10*time.Second, 100, 10); rejected == 0 {
			c.Errorf("all %d writes were accepted", accepted)
		}
	})
}

func TestLagFallsDuringPass(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := startCluster(t, 1, "")
		table, _ := c.createEventTable("behind", "NEW_IMAGE")
		c.stallPublishers()
		const numItems, outage = 10, 20 * time.Second
		for i := range numItems { // two fit in a batch
			c.do("PutItem", `%s,"Item":{"k":{"S":"a"},"s":{"S":"%d"},"v":{"S":%q}}`, table, i, strings.Repeat("v", 390_000)).wantOK()
			time.Sleep(outage / numItems)
		}
		worker := c.api.workerFor(target{c.api.localTable("behind"), client.Key{Partition: []byte("a")}})
		var lastLag atomic.Int64
		c.intercept(func(request any, send func() error) error {
			if storesBatch(request) {
				_, lag := worker.check(time.Now())
				lastLag.Store(int64(lag))
			}
			return send()
		})
		c.awaitPlainItems("behind")
		if lag := time.Duration(lastLag.Load()); lag == 0 || lag > outage/2 {
			t.Errorf("the lag was %v before the last batch", lag)
		}
	})
}
