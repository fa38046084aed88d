package dynamodb

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb/table"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// withRegions is like withFakeTime, with each node in a region of its own.
func withRegions(t *testing.T, shards int, test func(*fakeTimeCluster)) {
	withFakeTime(t, func(i int, cfg *config.Config) {
		cfg.Zone, cfg.StreamShards = fmt.Sprint("region", i, "/a"), shards
	}, func(c *fakeTimeCluster) {
		for i := range c.nodes {
			c.network.SetDistance(hostOf(i), hostOf((i+1)%3), 250*time.Millisecond)
		}
		c.transport.MaxIdleConnsPerHost = 100
		time.Sleep(10 * time.Second) // the nodes measure the distance
		test(c)
	})
}

// countCalls returns the number of calls of the given type that the adapters make in a period. other
// handles all calls.
func countCalls[T any](c *fakeTimeCluster, d time.Duration, other interceptor) int64 {
	var calls atomic.Int64
	c.intercept(func(request any, send func() error) error {
		if _, ok := request.(T); ok {
			calls.Add(1)
		}
		return other(request, send)
	})
	time.Sleep(d)
	return calls.Load()
}

func sendAll(_ any, send func() error) error { return send() }

// failWritesTo returns an interceptor under which publishers cannot clear the items of a table.
func failWritesTo(name string) interceptor {
	return func(request any, send func() error) error {
		if change, _ := request.(*pb.ChangeRequest); change.GetBucket() == name {
			return errInjected
		}
		return send()
	}
}

// An item's entry from an earlier stream is in another shard's part of the index. The publisher of that shard
// finds the entry, and then reads a record of the current stream.
func TestEntryOfEarlierStream(t *testing.T) {
	shards := []int{1, 4, 4}
	withFakeTime(t, func(i int, cfg *config.Config) { cfg.StreamShards = shards[i] }, func(c *fakeTimeCluster) {
		key := "k"
		for (&table.Stream{Shards: 4}).ShardOf(client.Key{Partition: []byte(key)}) == 0 {
			key += "k"
		}
		name, _ := c.createStreamedTable("again", bothImages)
		c.stallPublishers()
		c.putValue(name, key, "1").wantOK()
		c.intercept(failWritesTo("again"))
		c.do("UpdateTable", "%s,%s", name, disableStream).wantOK("TableDescription.TableStatus=ACTIVE")
		arn := c.through(1).do("UpdateTable", "%s,%s", name, enableStream(bothImages)).wantOK().streamParam()
		c.awaitIterator(arn, 0)

		var hasBegun, isWriting atomic.Bool
		c.intercept(func(request any, send func() error) error {
			if _, isRead := request.(*pb.BatchGetRequest); isRead && !hasBegun.Swap(true) {
				isWriting.Store(true)
				c.putValue(name, key, "2").wantOK()
				isWriting.Store(false)
			}
			if isWriting.Load() {
				return send()
			}
			return failWritesTo("again")(request, send)
		})
		c.wantRecords(arn, 10*time.Second, 1)
	})
}

// The records of a partition key alternate between items that do not fit in one page.
func TestInterleavedBacklogsFillBatches(t *testing.T) {
	for name, sortKey := range map[string]func(int) string{
		"counters": func(i int) string { return fmt.Sprint(i % 3) },
		"events":   func(i int) string { return fmt.Sprint(i % 2 * i) },
	} {
		t.Run(name, func(t *testing.T) {
			withFakeTime(t, func(_ int, cfg *config.Config) { cfg.MaxValueBytes = 256 << 10 }, func(c *fakeTimeCluster) {
				l := c.newEventLog(bothImages)
				l.padding = strings.Repeat("p", 2000)
				resume := c.stallPublishers()
				for i := range 120 {
					l.write(c.through(i%3), sortKey(i))
				}
				resume()
				l.check(c)
				// The records take eight batches.
				if head := must(c.api.readHead(c.Context(), c.api.localTable("events").log(), shardOfA)); head.Next > 16 {
					c.Errorf("%d records took %d batches", len(l.written), head.Next)
				}
			})
		})
	}
}

func TestImagesOfInterleavedRecords(t *testing.T) {
	for _, view := range []string{"KEYS_ONLY", "OLD_IMAGE", "NEW_IMAGE"} {
		t.Run(view, func(t *testing.T) {
			withFakeTime(t, func(_ int, cfg *config.Config) { cfg.MaxValueBytes = 64 << 10 }, func(c *fakeTimeCluster) {
				l := c.newEventLog(view)
				l.padding = strings.Repeat("p", 1000)
				resume := c.stallPublishers()
				for i := range 60 {
					l.write(c.through(i%3), fmt.Sprint(i*i%7))
				}
				resume()
				l.check(c)
			})
		})
	}
}

// Publishers work through backlogs of many pages while the writes continue.
func TestOrderOfBacklogUnderLoad(t *testing.T) {
	long.Test(t)
	withClockSkew(t, 150*time.Millisecond, func(_ int, cfg *config.Config) { cfg.MaxValueBytes = 64 << 10 }, func(c *fakeTimeCluster) {
		name, arn := c.createEventTable("loaded", bothImages)
		w := &streamWorkload{table: name}
		w.isEnabled.Store(true)
		ctx, stop := context.WithCancel(c.Context())
		var wg sync.WaitGroup
		wg.Go(func() { w.run(ctx, func() apiCaller { return c.through(rand.N(len(c.nodes))) }) })
		for range 2 {
			c.delayBatches(500 * time.Millisecond)
			time.Sleep(time.Second)
			c.delayBatches(0)
			time.Sleep(time.Second)
		}
		stop()
		wg.Wait()
		time.Sleep(20 * time.Second)
		s := c.newConsumer(arn)
		s.poll(c.apiCaller)
		w.check(c.apiCaller, s.events, true)
	})
}

// The stream ends although the writes continue, and has all that were acknowledged before the request.
func TestDisableUnderLoad(t *testing.T) {
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.MaxValueBytes = 64 << 10 }, func(c *fakeTimeCluster) {
		l := c.newEventLog(bothImages)
		l.padding = strings.Repeat("p", 1000)
		c.delayBatches(300 * time.Millisecond)
		write := func() { l.write(c.through(len(l.written)%3), fmt.Sprint(len(l.written)%2*len(l.written))) }
		for range 60 {
			write()
		}
		ctx, stop := context.WithCancel(c.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			for workers.Sleep(ctx, 20*time.Millisecond) {
				write()
			}
		})
		c.do("UpdateTable", "%s,%s", l.table, disableStream).wantOK()
		s := c.newConsumer(l.arn)
		c.eventually("the stream ends", func() bool { return s.poll(c.apiCaller) && s.hasEnded() })
		stop()
		wg.Wait()
		l.written = l.written[:max(60, len(s.events))]
		l.check(c)
	})
}

func TestUnclearedHotItemIsNotPolled(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		name, arn := c.createStreamedTable("stuck", bothImages)
		c.stallPublishers()
		for _, digit := range []string{"1", "2"} {
			c.putValue(name, "a", strings.Repeat(digit, hotBacklogBytes)).wantOK()
		}
		c.intercept(failWritesTo("stuck"))
		c.wantRecords(arn, 5*time.Second, 2)
		const checks = 10
		n := countCalls[*pb.BatchGetRequest](c, checks*localCheckTicks*streamTickInterval, failWritesTo("stuck"))
		if n > int64(checks*len(c.nodes)) {
			c.Errorf("%d checks of each node's index caused %d passes", checks, n)
		}
	})
}

// A replica misses the removal of records, and keeps their index entries.
func TestStreamGoesIdleAfterOutage(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		name, arn := c.createStreamedTable("stale", bothImages)
		resume := c.stallPublishers()
		keys := putKeys(c.through(2), name, "k")
		time.Sleep(time.Second)
		c.isolate(2)
		resume()
		c.wantRecords(arn, time.Minute, len(keys))
		c.network.Heal()
		time.Sleep(time.Minute)
		if n := countCalls[any](c, time.Minute, sendAll); n > 0 {
			c.Errorf("the idle stream caused %d calls", n)
		}
		c.wantRecords(arn, 0, len(keys))
	})
}

// The third node has no adapter, but is the first owner of some heads.
func TestWakeUpsWithoutAdapter(t *testing.T) {
	withFakeTime(t, func(i int, cfg *config.Config) {
		cfg.StreamShards = 16
		if i == 2 {
			cfg.APIAddr = ""
		}
	}, func(c *fakeTimeCluster) {
		name, arn := c.createStreamedTable("embedded", bothImages)
		time.Sleep(5 * time.Second)
		s := c.newConsumer(arn)
		for i := range 16 {
			c.through(i%2).do("TransactWriteItems", `"TransactItems":[{"Put":{%s,"Item":{"k":{"S":"a%d"}}}},`+
				`{"Put":{%[1]s,"Item":{"k":{"S":"b%[2]d"}}}}]`, name, i).wantOK()
			time.Sleep(100 * time.Millisecond)
			if !s.poll(c.apiCaller) || len(s.events) != 2*(i+1) {
				c.Fatalf("the stream has %d records after %d transactions", len(s.events), i+1)
			}
		}
		c.do("DeleteTable", "%s", name).wantOK()
	})
}

// Enabling a stream waits for all members. Only its first shard needs to check on them.
func TestWaitingStreamPollsOneShard(t *testing.T) {
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.StreamShards = config.MaxStreamShards }, func(c *fakeTimeCluster) {
		name := c.createTable("late")
		c.isolate(2)
		time.Sleep(20 * time.Second)
		arn := c.do("UpdateTable", "%s,%s", name, enableStream(bothImages)).
			wantOK("TableDescription.TableStatus=UPDATING").streamParam()
		if n := countCalls[*pb.GetRequest](c, standbyInterval, sendAll); n > 5*config.MaxStreamShards {
			c.Errorf("the waiting stream caused %d reads in %v", n, standbyInterval)
		}
		c.network.Heal()
		c.awaitIterator(arn, config.MaxStreamShards-1)
	})
}

func TestManyShardsAcrossRegions(t *testing.T) {
	long.Test(t)
	withRegions(t, config.MaxStreamShards, func(c *fakeTimeCluster) {
		name, arn := c.createStreamedTable("wide", bothImages)
		c.doStreams("DescribeStream", "%s", arn).wantOK(fmt.Sprint("StreamDescription.Shards.#=", config.MaxStreamShards))
		keys := putKeys(c.apiCaller, name, "k")
		c.eventually("the table is deleted", func() bool { return c.do("DeleteTable", "%s", name).field("__type") == "" })
		if !c.newConsumer(arn).wantKeys(c.apiCaller, keys).hasEnded() {
			c.Error("a shard is open")
		}
	})
}

// Each pass takes many seconds, but it publishes all records.
func TestDistantStreamDoesNotThrottle(t *testing.T) {
	long.Test(t)
	withRegions(t, 1, func(c *fakeTimeCluster) {
		name, _ := c.createStreamedTable("far", "NEW_IMAGE")
		if accepted, rejected := c.writeSteadily(name, 40*time.Second, 30, 10); rejected > 0 {
			c.Errorf("%d writes were accepted and %d throttled", accepted, rejected)
		}
	})
}

// A full batch has few records.
func TestLargeItemsAreThrottled(t *testing.T) {
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.StreamShards, cfg.MaxValueBytes = 1, 256<<10 }, func(c *fakeTimeCluster) {
		name, _ := c.createStreamedTable("slow", "NEW_IMAGE")
		c.delayBatches(time.Second)
		if accepted, rejected := c.writeSteadily(name, 10*time.Second, 20, 12<<10); rejected == 0 {
			c.Errorf("all %d writes were accepted, at four times the rate of publication", accepted)
		}
	})
}
