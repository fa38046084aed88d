package dynamodb

import (
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb/stream"
	"github.com/starling-db/starling/test/long"
)

// streamWorkload writes unique values to a few items of a table with sortedSchema, and checks a stream
// against the outcomes.
type streamWorkload struct {
	table string
	// isUnordered is set for a stream in the layout of release 0.4.
	isUnordered bool
	// ticks orders the starts and acknowledgments of all writes.
	ticks atomic.Int64
	// isEnabled is set once the stream must have every change.
	isEnabled       atomic.Bool
	numAcknowledged atomic.Int64

	mu sync.Mutex
	// mustAppear is true for acknowledged values and false for rejected ones. Others may appear.
	mustAppear map[string]bool
	spans      map[string]writeSpan // by value
}

// writeSpan holds the ticks at which a write began and was acknowledged, if it was.
type writeSpan struct{ began, acknowledged int64 }

// workloadKey returns the key attributes of an item. Three partition keys share the items.
func workloadKey(item int) string { return fmt.Sprintf(`"k":{"S":"%d"},"s":{"S":"%d"}`, item%3, item) }

// run writes until ctx is canceled. Each request uses the node that nextNode returns.
func (w *streamWorkload) run(ctx context.Context, nextNode func() apiCaller) {
	w.mustAppear = map[string]bool{}
	w.spans = map[string]writeSpan{}
	workers.ParallelFor(6, func(writer int) {
		for i := 0; workers.Sleep(ctx, 10*time.Millisecond); i++ {
			w.write(nextNode(), fmt.Sprint(writer, "-", i))
		}
	})
}

func (w *streamWorkload) write(c apiCaller, value string) {
	item := rand.N(1 + rand.N(20)) // the first items are hot
	key := workloadKey(item)
	wasEnabled := w.isEnabled.Load()
	span := writeSpan{began: w.ticks.Add(1), acknowledged: math.MaxInt64}
	var r response
	switch rand.N(8) {
	case 0, 1:
		c.do("DeleteItem", `%s,"Key":{%s}`, w.table, key)
		return
	case 2:
		r = c.do("TransactWriteItems", `"TransactItems":[{"Put":{%s,"Item":{%s,"v":{"S":%q}}}},{"Delete":{%[1]s,"Key":{%[4]s}}}]`,
			w.table, key, value, workloadKey(item+1))
	case 3, 4:
		r = c.do("UpdateItem", `%s,"Key":{%s},"AttributeUpdates":{"v":{"Value":{"S":%q}},"p":{"Value":{"S":%q}}}`,
			w.table, key, value, strings.Repeat("p", hotBacklogBytes/2))
	default:
		r = c.do("PutItem", `%s,"Item":{%s,"v":{"S":%q}}`, w.table, key, value)
	}
	if r.status == http.StatusOK {
		span.acknowledged = w.ticks.Add(1)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.spans[value] = span
	switch r.status {
	case 0, http.StatusInternalServerError:
	case http.StatusOK:
		w.numAcknowledged.Add(1)
		if wasEnabled {
			w.mustAppear[value] = true
		}
	default:
		w.mustAppear[value] = false
	}
}

func (w *streamWorkload) awaitWrites(c apiCaller, n int64) {
	c.Helper()
	n += w.numAcknowledged.Load()
	c.cluster.EventuallyWithin(2*time.Minute, "writes succeed", func() bool { return w.numAcknowledged.Load() >= n })
}

// check replays events. If the table is older than its stream, an item's first old image is not checked.
func (w *streamWorkload) check(c apiCaller, events []streamEvent, startsEmpty bool) {
	c.Helper()
	replayed, seen, lastByShard := map[string]string{}, map[string]bool{}, map[int]string{}
	for _, e := range events {
		key, value := string(e.Change.Keys), stringIn(e.Change.NewImage, "v")
		if previous, known := replayed[key]; (known || startsEmpty) && previous != string(e.Change.OldImage) {
			c.Fatalf("item %s was %q, but its next record has the old image %q",
				key, stringIn([]byte(previous), "v"), stringIn(e.Change.OldImage, "v"))
		}
		at, _ := stream.ParseSequenceNumber(e.Change.SequenceNumber)
		if seen[e.ID] || value != "" && seen[value] || e.Change.SequenceNumber <= lastByShard[at.Shard] {
			c.Fatalf("record %s with the value %q is repeated or out of order", e.Change.SequenceNumber, value)
		}
		replayed[key], lastByShard[at.Shard] = string(e.Change.NewImage), e.Change.SequenceNumber
		seen[e.ID], seen[value] = true, true
	}
	for value, want := range w.mustAppear {
		if seen[value] != want {
			c.Fatalf("value %s: acknowledged is %v, but published is %v", value, want, seen[value])
		}
	}
	for key, image := range replayed {
		c.do("GetItem", `%s,"Key":%s`, w.table, key).wantOK("Item=" + image)
	}
	if maps.DeleteFunc(replayed, func(_, image string) bool { return image == "" }); startsEmpty {
		c.do("Scan", "%s", w.table).wantOK(fmt.Sprint("Count=", len(replayed)))
	}
	if !w.isUnordered {
		w.checkPartitionKeys(c, events)
	}
	c.Logf("%d records", len(events))
}

// checkPartitionKeys checks that each partition key has one shard, in which no record follows that of a write
// which began after its own was acknowledged.
func (w *streamWorkload) checkPartitionKeys(c apiCaller, events []streamEvent) {
	c.Helper()
	shards, latestBegun := map[string]int{}, map[string]string{}
	for _, e := range events {
		key, value := stringIn(e.Change.Keys, "k"), stringIn(e.Change.NewImage, "v")
		at, _ := stream.ParseSequenceNumber(e.Change.SequenceNumber)
		if shard, known := shards[key]; known && shard != at.Shard {
			c.Fatalf("partition key %s is in shards %d and %d", key, shard, at.Shard)
		}
		shards[key] = at.Shard
		if value == "" {
			continue
		}
		latest := w.spans[latestBegun[key]]
		if w.spans[value].acknowledged < latest.began {
			c.Fatalf("partition key %s: value %s was acknowledged before the write of %s began, but follows it",
				key, value, latestBegun[key])
		}
		if w.spans[value].began > latest.began {
			latestBegun[key] = value
		}
	}
}

// TestCompetingPublishers runs several publishers on each shard, and delays and fails their calls.
func TestCompetingPublishers(t *testing.T) {
	long.Test(t)
	runInFakeTime(t, 1, map[string]func(apiCaller){
		"ordered": func(c apiCaller) {
			table, arn := c.createEventTable("raced", bothImages)
			testCompetingPublishers(c, &streamWorkload{table: table}, arn)
		},
		"unordered": func(c apiCaller) {
			table, _ := c.createEventTable("raced", "")
			testCompetingPublishers(c, &streamWorkload{table: table, isUnordered: true}, c.enableUnorderedStream("raced"))
		},
	})
}

func testCompetingPublishers(c apiCaller, w *streamWorkload, arn string) {
	w.isEnabled.Store(true)
	c.intercept(func(_ any, send func() error) error {
		time.Sleep(rand.N(4 * time.Millisecond)) // otherwise, writes take no fake time and never form a group
		return send()
	})
	unreliable := interceptor(func(_ any, send func() error) error {
		time.Sleep(rand.N(1 + rand.N(60*time.Millisecond)))
		switch rand.N(12) {
		case 0:
			_ = send()
			return errInjected
		case 1:
			return errInjected
		}
		return send()
	})
	backend, conn := *c.api.node, interceptedConn{c.api.node.Conn, new(atomic.Pointer[interceptor])}
	conn.intercept.Store(&unreliable)
	backend.Conn = conn
	rival := New(&backend, nil).(*api)

	ctx, stop := context.WithCancel(c.Context())
	var wg sync.WaitGroup
	c.Cleanup(wg.Wait)
	wg.Go(func() { w.run(ctx, func() apiCaller { return c }) })
	for i := range 3 * config.DefaultStreamShards {
		p := newPublisher(rival, c.api.localTable("raced").log(), i%config.DefaultStreamShards)
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = p.round(ctx) // the checker judges the result
			}
		})
	}
	w.awaitWrites(c, 800)
	stop()
	wg.Wait()
	c.awaitPlainItems("raced")
	s := c.newConsumer(arn)
	c.cluster.Eventually("the stream is read", func() bool { return s.poll(c) })
	w.check(c, s.events, true)
}

// TestStreamsUnderFaults crashes and isolates nodes, and adds one. One table has had its stream from the
// start, and the other gets it under load while a node is cut off.
func TestStreamsUnderFaults(t *testing.T) {
	long.Test(t)
	c := apiCaller{T: t, transport: new(http.Transport)}
	c.cluster = testcluster.New(t, testcluster.Options{
		Nodes: 4, SpareNodes: 1, Configure: func(_ int, cfg *config.Config) { cfg.Partitions, cfg.AutoJoin = 16, true },
		API: func(b *node.APIBackend) http.Handler { return New(b, http.NotFoundHandler()) },
	})
	t.Cleanup(c.transport.CloseIdleConnections)
	var addrs [4]atomic.Value
	for i := range addrs {
		addrs[i].Store(c.cluster.Node(i).Addrs().API)
	}
	anyNode := func() apiCaller {
		return apiCaller{T: t, transport: c.transport, addr: addrs[rand.N(len(addrs))].Load().(string)}
	}
	table, arn := c.createEventTable("early", bothImages)
	lateTable, _ := c.createEventTable("late", "")
	early, late := &streamWorkload{table: table}, &streamWorkload{table: lateTable}
	early.isEnabled.Store(true)
	live := c.newConsumer(arn)

	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() { early.run(ctx, anyNode) })
	wg.Go(func() { late.run(ctx, anyNode) })
	wg.Go(func() {
		for workers.Sleep(ctx, 100*time.Millisecond) {
			live.poll(anyNode())
		}
	})
	early.awaitWrites(c, 50)
	c.cluster.Isolate(3)
	lateARN := c.do("UpdateTable", "%s,%s", late.table, enableStream(bothImages)).
		wantOK("TableDescription.TableStatus=UPDATING").streamParam()
	c.cluster.Heal()
	c.awaitStreamStatus(lateARN, "ENABLED")
	late.isEnabled.Store(true)
	for i := range addrs {
		early.awaitWrites(c, 50)
		c.cluster.Crash(i)
		early.awaitWrites(c, 50)
		c.cluster.Start(i)
		addrs[i].Store(c.cluster.Node(i).Addrs().API)
		c.cluster.CutLinkBothWays(i, (i+1)%len(addrs))
		early.awaitWrites(c, 30)
		c.cluster.Heal()
	}
	c.cluster.Start(4)
	c.cluster.EventuallyWithin(2*time.Minute, "the node has joined", func() bool {
		e := c.cluster.Node(0).Epoch()
		_, isMember := e.DatacenterOf(c.cluster.ID(4))
		return isMember && !e.Joint()
	})
	early.awaitWrites(c, 50)
	stop()
	wg.Wait()

	c.cluster.WaitReady()
	c.awaitPlainItems("early")
	c.awaitPlainItems("late")
	for s, w := range map[*consumer]*streamWorkload{live: early, c.newConsumer(arn): early, c.newConsumer(lateARN): late} {
		c.cluster.Eventually("the stream is read", func() bool { return s.poll(c.onNode(4)) })
		w.check(c, s.events, w == early)
	}
}
