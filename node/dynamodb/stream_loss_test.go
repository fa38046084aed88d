package dynamodb

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb/stream"
)

func (c *fakeTimeCluster) adminContext() context.Context {
	return c.api.node.InternalContext(c.Context())
}

// destroy stops nodes for good.
func (c *fakeTimeCluster) destroy(nodes ...int) {
	expired, cancel := context.WithCancel(c.Context())
	cancel()
	for _, i := range nodes {
		c.isolate(i)
		_ = c.nodes[i].Close(expired) // reports that it did not drain
	}
}

// beginRebalance applies the given and the staged changes, as soon as the cluster accepts them.
func (c *fakeTimeCluster) beginRebalance(changes ...client.RingChange) {
	c.eventually("the rebalance begins", func() bool {
		if len(changes) > 0 {
			if _, err := c.api.client.StageChanges(c.adminContext(), client.Staging{Changes: changes}); err != nil {
				return false
			}
		}
		_, _, err := c.api.client.ApplyChanges(c.adminContext(), "")
		return err == nil
	})
}

func (c *fakeTimeCluster) awaitRebalance() {
	c.eventually("the rebalance ends", func() bool { return !c.nodes[0].Epoch().Joint() })
}

// recoverFirstNode gives up the other nodes, but leaves them in the ring.
func (c *fakeTimeCluster) recoverFirstNode() {
	c.eventually("the cluster is recovered", func() bool {
		_, err := c.api.client.Recover(c.adminContext(), []string{"n1"}, nil)
		return err == nil
	})
}

// skipLastNode destroys the third node, and accepts the loss of its data.
func (c *fakeTimeCluster) skipLastNode() {
	c.destroy(2)
	c.beginRebalance(client.RingChange{Kind: client.RemoveNode, Node: "n3"})
	must(0, c.api.client.SkipNodes(c.adminContext(), []string{c.nodes[2].ID().String()}, true, false))
	c.awaitRebalance()
}

func (c *fakeTimeCluster) latestStream(table string) (arn string) {
	return fmt.Sprintf(`"StreamArn":%q`, c.do("DescribeTable", "%s", table).wantOK().field("Table.LatestStreamArn"))
}

// putKeys writes twelve items, which cover all shards. It returns their sorted keys.
func putKeys(c apiCaller, table, prefix string) (keys []string) {
	for i := range 12 {
		keys = append(keys, fmt.Sprintf("%s%02d", prefix, i))
		c.putValue(table, keys[i], "v").wantOK()
	}
	return keys
}

// wantKeys checks the items that a consumer has received.
func (s *consumer) wantKeys(c apiCaller, want []string) *consumer {
	c.Helper()
	time.Sleep(3 * time.Second)
	ok := s.poll(c)
	// Right after the loss of a node, publishing is sometimes late by more than stallTimeout.
	for deadline := time.Now().Add(3 * stallTimeout); ok && len(s.events) < len(want) && time.Now().Before(deadline); {
		time.Sleep(time.Second)
		ok = s.poll(c)
	}
	var got []string
	for _, e := range s.events {
		got = append(got, stringIn(e.Change.Keys, "k"))
	}
	if slices.Sort(got); !ok || !slices.Equal(got, want) {
		c.Fatalf("got records of %q, want %q; all requests succeeded: %v", got, want, ok)
	}
	return s
}

// wantLost checks that a stream refuses every position with an error that names its successor, if any.
func (c *fakeTimeCluster) wantLost(arn string, s *consumer, successor string) {
	c.Helper()
	described := c.doStreams("DescribeStream", "%s", arn).wantOK("StreamDescription.StreamStatus=DISABLED")
	if described.field("StreamDescription.Shards.0.SequenceNumberRange.EndingSequenceNumber") == "" {
		c.Errorf("the shards are open: %s", described.body)
	}
	var refusals []response
	for shard, iterator := range s.iterators {
		refusals = append(refusals, c.getIterator(arn, shard, "TRIM_HORIZON", ""), c.getIterator(arn, shard, "LATEST", ""),
			c.doStreams("GetRecords", `"ShardIterator":%q`, iterator))
	}
	for _, e := range s.events {
		at, _ := stream.ParseSequenceNumber(e.Change.SequenceNumber)
		refusals = append(refusals, c.getIterator(arn, at.Shard, "AFTER_SEQUENCE_NUMBER", e.Change.SequenceNumber))
	}
	successor = response{body: "{" + successor + "}"}.field("StreamArn")
	for _, r := range refusals {
		message := r.wantError(validationError).field("message")
		_, advice, _ := strings.Cut(message, "accepted a loss")
		if advice == "" || !strings.Contains(advice, successor) || successor == "" && strings.Contains(advice, "arn:") {
			c.Fatalf("got %q, want the loss and the successor %q", message, successor)
		}
	}
}

// The survivor has missed the last writes, so the heads of the shards go back.
func TestLossEndsStream(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("orders", "KEYS_ONLY")
		keys := putKeys(c.apiCaller, table, "kept")
		s := c.newConsumer(arn).wantKeys(c.apiCaller, keys)
		c.isolate(0)
		time.Sleep(standbyInterval)
		majority := c.apiCaller
		majority.addr = hostOf(1) + ":7404"
		s.wantKeys(majority, append(keys, putKeys(majority, table, "lost")...))
		c.destroy(1, 2)

		c.recoverFirstNode()
		c.doStreams("GetRecords", `"ShardIterator":%q`, s.iterators[0]).wantError(validationError)

		// Until the shards of the new stream are open, the records wait in the items.
		oldLog := c.api.localTable("orders").log()
		c.intercept(func(request any, send func() error) error {
			if r, ok := request.(interface{ GetBucket() string }); ok && r.GetBucket() == oldLog.bucket() {
				return errInjected
			}
			return send()
		})
		c.beginRebalance()
		c.awaitRebalance()
		keys = putKeys(c.apiCaller, table, "early")
		// Publishers of the old stream must leave these records alone.
		backend := *c.api.node
		backend.Conn = backend.Conn.(interceptedConn).ClientConnInterface
		for shard := range config.DefaultStreamShards {
			late := newPublisher(New(&backend, nil).(*api), oldLog, shard)
			if err := late.round(c.adminContext()); !hasErrorType(err, validationError) {
				c.Errorf("a round of the old stream returned %v", err)
			}
		}
		c.interceptor.Store(nil)
		next := c.latestStream(table)
		c.awaitIterator(next, config.DefaultStreamShards-1)
		keys = append(keys, putKeys(c.apiCaller, table, "later")...)
		successor := c.newConsumer(next).wantKeys(c.apiCaller, keys)

		c.wantLost(arn, s, next)
		for _, e := range successor.events {
			if slices.ContainsFunc(s.events, func(old streamEvent) bool { return old.Change.SequenceNumber >= e.Change.SequenceNumber }) {
				c.Fatalf("the sequence number %s is not above those of the old stream", e.Change.SequenceNumber)
			}
		}
		old, _ := stream.ParseSequenceNumber(s.events[0].Change.SequenceNumber)
		c.getIterator(next, old.Shard, "AFTER_SEQUENCE_NUMBER", old.SequenceNumber()).wantError(validationError)
		c.doStreams("ListStreams", "%s", table).wantOK("Streams.#=2")
		c.doStreams("DescribeStream", "%s", next).wantOK("StreamDescription.StreamStatus=ENABLED")
	})
}

func TestStreamThatLostNothingContinues(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("orders", "KEYS_ONLY")
		keys := putKeys(c.apiCaller, table, "before")
		s := c.newConsumer(arn).wantKeys(c.apiCaller, keys)
		c.skipLastNode()
		if len(c.api.node.Metadata().Losses()) != 1 || c.latestStream(table) != arn {
			c.Fatalf("the losses are %v, and the table has %s", c.api.node.Metadata().Losses(), c.latestStream(table))
		}
		s.wantKeys(c.apiCaller, append(keys, putKeys(c.apiCaller, table, "later")...))
	})
}

// The log has all its records, but the table may not have their writes.
func TestLossOfTableAloneEndsStream(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("orders", "KEYS_ONLY")
		closedTable, closedARN := c.createStreamedTable("closed", "KEYS_ONLY")
		keys := putKeys(c.apiCaller, closedTable, "closed")
		c.do("UpdateTable", "%s,%s", closedTable, disableStream).wantOK()
		c.beginRebalance(client.RingChange{Kind: client.ResizeBucket, Bucket: "orders", N: 1},
			client.RingChange{Kind: client.ResizeBucket, Bucket: "closed", N: 1})
		c.awaitRebalance()
		s := c.newConsumer(arn).wantKeys(c.apiCaller, putKeys(c.apiCaller, table, "before"))
		c.skipLastNode()
		next := c.latestStream(table)
		c.wantLost(arn, s, next)

		// Neither an earlier nor a later stream of a table has lost anything.
		c.newConsumer(closedARN).wantKeys(c.apiCaller, keys)
		reopened := c.do("UpdateTable", "%s,%s", closedTable, enableStream("KEYS_ONLY")).wantOK().streamParam()
		c.awaitIterator(reopened, config.DefaultStreamShards-1)
		c.newConsumer(reopened).wantKeys(c.apiCaller, putKeys(c.apiCaller, closedTable, "reopened"))
		c.doStreams("ListStreams", "%s", closedTable).wantOK("Streams.#=2")

		// The cluster forgets the losses of a deleted table.
		keys = putKeys(c.apiCaller, table, "later")
		c.do("DeleteTable", "%s", table).wantOK()
		c.wantLost(arn, s, next)
		if !c.newConsumer(next).wantKeys(c.apiCaller, keys).hasEnded() {
			c.Error("the stream of the deleted table is open")
		}
	})
}

func TestSecondLossEndsSecondStream(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, firstARN := c.createStreamedTable("orders", "KEYS_ONLY")
		c.beginRebalance(client.RingChange{Kind: client.ResizeBucket, Bucket: "orders", N: 1})
		c.awaitRebalance()
		first := c.newConsumer(firstARN)
		c.skipLastNode()
		secondARN := c.latestStream(table)
		c.awaitIterator(secondARN, config.DefaultStreamShards-1)
		second := c.newConsumer(secondARN).wantKeys(c.apiCaller, putKeys(c.apiCaller, table, "second"))
		c.destroy(1)
		c.recoverFirstNode()
		c.beginRebalance()
		c.awaitRebalance()

		thirdARN := c.latestStream(table)
		c.wantLost(firstARN, first, thirdARN)
		c.wantLost(secondARN, second, thirdARN)
		c.awaitIterator(thirdARN, config.DefaultStreamShards-1)
		c.newConsumer(thirdARN).wantKeys(c.apiCaller, putKeys(c.apiCaller, table, "third"))
	})
}

// The consumer of a deleted table must not take the surviving records for all of them.
func TestLossOfClosedStream(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("gone", "KEYS_ONLY")
		s, l := c.newConsumer(arn), c.api.localTable("gone").log()
		putKeys(c.apiCaller, table, "k")
		c.do("DeleteTable", "%s", table).wantOK()
		c.destroy(1, 2)
		c.recoverFirstNode()
		c.beginRebalance()
		c.awaitRebalance()
		time.Sleep(2 * standbyInterval)
		c.wantLost(arn, s, "")
		c.doStreams("ListStreams", "%s", table).wantOK("Streams.#=1")

		if closedAt := must(newPublisher(c.api, c.api.currentLog(l), 0).streamClosedAt(c.adminContext())); closedAt.IsZero() {
			c.Error("the log will never expire")
		}
	})
}
