package growth

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
)

const (
	// Half of a bucket's items share the partition key wide, in which the deleted ones sort first, as in
	// a queue. The others are spread over a fixed number of partition keys. Merkle leaves thus grow in
	// size and not in number, as they do in a large bucket.
	wide                = "wide"
	narrowPartitionKeys = 50
	// pageItems is the number of items that a query, scan or batch concerns.
	pageItems = 10
	// maxBatchWriteItems is the limit of DynamoDB's BatchWriteItem.
	maxBatchWriteItems = 25
)

var (
	everyReplica = client.W(client.All)
	indexFields  = []client.IndexField{{Pointer: "/k"}}
)

// fixture is a cluster with these buckets:
//
//   - lww, linear, merge and the DynamoDB table "table" hold Size.Items and Size.Deleted items. All but
//     merge have an index in which the deleted items sort first.
//   - expiring is like lww, but its dead items have expired.
//   - small and each of Size.Buckets other buckets hold pageItems items.
//   - siblings and counter start empty.
type fixture struct {
	*Conn
	serial     int       // the last number used for a unique name
	removed    float64   // items that the nodes had removed after the last purge
	task       string    // ID of the last task
	leaseToken string    // of the last lease
	iterators  []string  // at the start of each shard of the table's stream
	changedAt  time.Time // start of the last changes for the change feed and undo
}

// unique returns a new name, which sorts after the loaded keys.
func (f *fixture) unique() string {
	f.serial++
	return fmt.Sprintf("new%07d", f.serial)
}

func (f *fixture) newKey() client.Key { return client.NewKey(wide, f.unique()) }

func liveKeys(n int) []client.Key { return keys("live", n) }

func keys(prefix string, n int) []client.Key {
	all := make([]client.Key, n)
	for i := range all {
		name := fmt.Sprintf("%s%07d", prefix, i)
		all[i] = client.NewKey(fmt.Sprint("narrow", i/2%narrowPartitionKeys), name)
		if i%2 == 0 {
			all[i] = client.NewKey(wide, name)
		}
	}
	return all
}

func valueOf(k client.Key) []byte { return fmt.Appendf(nil, `{"k":%q,"pad":"%064d"}`, k.Sort, 0) }

func (f *fixture) put(ctx context.Context, bucket string, keys []client.Key, opts ...client.CallOption) error {
	items := make([]client.PutItem, len(keys))
	for i, k := range keys {
		items[i] = client.PutItem{Key: k, Value: valueOf(k)}
	}
	return retryBatch(ctx, f.Conn, items, func(items []client.PutItem) []client.PutOutcome {
		return f.client.BatchPut(ctx, bucket, items, opts...)
	})
}

func (c *Conn) delete(ctx context.Context, bucket string, keys []client.Key, opts ...client.CallOption) error {
	return retryBatch(ctx, c, keys, func(keys []client.Key) []client.PutOutcome {
		return c.client.BatchDelete(ctx, bucket, keys, opts...)
	})
}

func (f *fixture) load(ctx context.Context, size Size) error {
	f.timeout = 2*time.Minute + time.Duration(size.Items+size.Deleted)*10*time.Millisecond
	live, dead := liveKeys(size.Items), keys("dead", size.Deleted)
	steps := []step{
		createBucket("lww", client.ConflictLWW), createIndex("lww"),
		createBucket("linear", client.ConflictLinearizable), createIndex("linear"),
		createBucket("expiring", client.ConflictLWW), createIndex("expiring"),
		createBucket("merge", client.ConflictMerge),
		createBucket("siblings", client.ConflictSiblings),
		createBucket("counter", client.ConflictCounter),
		createBucket("small", client.ConflictLWW), put("small", liveKeys(pageItems)),
		dynamoDB("CreateTable", indexedTable, ""),
	}
	// Until Pebble compacts a deleted item, reads also step over its old value. The dead items come
	// first, so that the number of live items does not decide where among them a flush falls.
	for _, bucket := range []string{"lww", "linear", "merge"} {
		steps = append(steps, put(bucket, dead), remove(bucket, dead))
	}
	steps = append(steps,
		writeTable(putRequest, dead), writeTable(deleteRequest, dead), put("expiring", dead, client.TTL(time.Second)),
		writeTable(putRequest, live), put("expiring", live), put("lww", live), put("linear", live), put("merge", live),
	)
	for i := range size.Buckets {
		name := fmt.Sprint("other", i)
		steps = append(steps, createBucket(name, client.ConflictLWW), put(name, liveKeys(pageItems)))
	}
	return sequence(append(steps, wait(3*time.Second))...)(ctx, f)
}

func createBucket(name string, policy client.Conflict) step {
	return func(ctx context.Context, f *fixture) error { return f.createBucket(ctx, name, policy) }
}

func dropBucket(name string) step {
	return func(ctx context.Context, f *fixture) error { return f.client.DropBucket(ctx, name) }
}

func createIndex(bucket string) step {
	return func(ctx context.Context, f *fixture) error {
		if _, err := f.client.Indexes(bucket).Create(ctx, "by-k", indexFields); err != nil {
			return err
		}
		return f.client.Indexes(bucket).Wait(ctx, "by-k", nil)
	}
}

func dropIndex(bucket string) step {
	return func(ctx context.Context, f *fixture) error { return f.client.Indexes(bucket).Drop(ctx, "by-k") }
}

func put(bucket string, keys []client.Key, opts ...client.CallOption) step {
	return func(ctx context.Context, f *fixture) error { return f.put(ctx, bucket, keys, opts...) }
}

func remove(bucket string, keys []client.Key) step {
	return func(ctx context.Context, f *fixture) error { return f.delete(ctx, bucket, keys) }
}

func wait(d time.Duration) step {
	return func(ctx context.Context, _ *fixture) error { return sleep(ctx, d) }
}

func putRequest(k client.Key) string {
	return fmt.Sprintf(`{"PutRequest":{"Item":{"p":{"S":%q},"s":{"S":%q},"k":{"S":%[2]q},"expires":{"N":"9999999999"}}}}`,
		k.Partition, k.Sort)
}

func deleteRequest(k client.Key) string {
	return fmt.Sprintf(`{"DeleteRequest":{"Key":{"p":{"S":%q},"s":{"S":%q}}}}`, k.Partition, k.Sort)
}

func writeTable(request func(client.Key) string, keys []client.Key) step {
	return func(ctx context.Context, f *fixture) error { return f.writeTable(ctx, "table", request, keys) }
}

// writeTable sends a request for each key with BatchWriteItem.
func (c *Conn) writeTable(ctx context.Context, table string, request func(client.Key) string, keys []client.Key) error {
	for batch := range slices.Chunk(keys, maxBatchWriteItems) {
		var requests []string
		for _, k := range batch {
			requests = append(requests, request(k))
		}
		body := fmt.Sprintf(`{"RequestItems":{%q:[%s]}}`, table, strings.Join(requests, ","))
		err := c.await(ctx, func() error {
			reply, err := c.callDynamoDB(ctx, "BatchWriteItem", body)
			return checkReply(reply, err, `"UnprocessedItems":{}`)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// checkReply returns err, or an error if the reply does not contain want.
func checkReply(reply []byte, err error, want string) error {
	if err == nil && !bytes.Contains(reply, []byte(want)) {
		return fmt.Errorf("the reply lacks %s: %.300s", want, reply)
	}
	return err
}
