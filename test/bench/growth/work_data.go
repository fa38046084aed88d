package growth

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
)

// firstKey is the first live key in the wide partition.
var firstKey = liveKeys(1)[0]

// rangeKeys holds the item that counts and range deletes find. Other requests overwrite their items
// hundreds of times, and a range read steps over those versions until the memtable is flushed.
var rangeKeys = keys("range", 1)

func dataRequests() []work {
	all := []work{
		{name: "KV.Put, siblings", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Set(ctx, "siblings", f.newKey(), nil, everyReplica))
		}},
		{name: "KV.Change", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Put(ctx, "linear", f.newKey(), nil, client.IfAbsent()))
		}},
		{name: "KV.Touch", after: put("linear", liveKeys(1)), run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Touch(ctx, "linear", firstKey, 24*time.Hour))
		}},
		{name: "KV.Increment", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Counter("counter", firstKey).Add(ctx, 1))
		}},
		{name: "KV.WaitChange", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.WaitChange(ctx, "linear", firstKey, client.Dot{}))
		}},
		{name: "Guarantees.Call", run: func(ctx context.Context, f *fixture) error {
			session := client.InSession(f.client.NewSession())
			key := f.newKey()
			_, err := f.client.Put(ctx, "lww", key, nil, session)
			return errors.Join(err, checkFound(f.client.Get(ctx, "lww", key, session)))
		}},
		{name: "Guarantees.GetWrittenAt", run: func(ctx context.Context, f *fixture) error {
			return checkFound(f.client.Get(ctx, "linear", firstKey, client.MaxStaleness(time.Second), client.WrittenAt(client.Quorum)))
		}},
		{name: "Guarantees.GetBounded", run: func(ctx context.Context, f *fixture) error {
			return checkFound(f.client.Get(ctx, "linear", firstKey, client.MaxStaleness(time.Second)))
		}},
		{name: "Transactions.Transact", swept: true, run: func(ctx context.Context, f *fixture) error {
			first := client.ItemRef{Bucket: "linear", Key: f.newKey()}
			second := client.ItemRef{Bucket: "linear", Key: f.newKey()}
			return errorOf(f.client.Transactions().Write(ctx, []client.Action{first.Add(1), second.Add(-1)}))
		}},
		{name: "Transactions.TransactGet", run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Transactions().Get(ctx, []client.ItemRef{{Bucket: "linear", Key: firstKey}}))
		}},
		{name: "KV.Scan, small bucket", run: scan("small")},
		// Only one owner loads a query's page, so it takes three queries to warm the caches of all three.
		{name: "KV.Query, first read, expired items", run: queryHead("expiring"), once: true, growsWith: firstRead},
		{name: "KV.Query, expired items", run: queryHead("expiring")},
		{name: "Indexes.QueryIndex, expired items", run: queryIndex("expiring", "")},
	}
	return slices.Concat(all, itemRequests("lww"), itemRequests("linear"))
}

// itemRequests returns the requests that take a different path in linearizable buckets.
func itemRequests(bucket string) []work {
	batch := keys("new", pageItems)
	return []work{
		{name: "KV.Put, " + bucket, run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Put(ctx, bucket, f.newKey(), valueOf(batch[0])))
		}},
		{name: "KV.Get, " + bucket, run: func(ctx context.Context, f *fixture) error {
			return checkFound(f.client.Get(ctx, bucket, firstKey))
		}},
		{name: "KV.Delete, " + bucket, before: put(bucket, batch), run: func(ctx context.Context, f *fixture) error {
			return errorOf(f.client.Delete(ctx, bucket, batch[0]))
		}},
		{name: "KV.BatchGet, " + bucket, run: func(ctx context.Context, f *fixture) error {
			var err error
			for _, outcome := range f.client.BatchGet(ctx, bucket, liveKeys(pageItems)) {
				err = errors.Join(err, checkFound(outcome.Result, outcome.Err))
			}
			return err
		}},
		{name: "KV.BatchPut, " + bucket, run: put(bucket, batch)},
		{name: "KV.BatchDelete, " + bucket, before: put(bucket, batch), run: remove(bucket, batch)},
		{name: "KV.DeleteRange, " + bucket, before: put(bucket, rangeKeys), run: func(ctx context.Context, f *fixture) error {
			key := rangeKeys[0]
			return errorOf(f.client.DeleteRange(ctx, bucket, key.Partition, client.RangeDelete{From: key.Sort, To: key.Sort}))
		}},
		{name: "KV.Query, first read, " + bucket, run: queryHead(bucket), once: true, growsWith: firstRead},
		{name: "KV.Query, " + bucket, run: queryHead(bucket)},
		{name: "KV.Scan, " + bucket, run: scan(bucket), growsWith: scansTombstones},
		{name: "Indexes.QueryIndex, " + bucket, run: queryIndex(bucket, "live")},
		{name: "Indexes.QueryIndex, deleted items, " + bucket, run: queryIndex(bucket, "")},
	}
}

func queryHead(bucket string) step {
	return func(ctx context.Context, f *fixture) error {
		return checkPage(f.client.Query(ctx, bucket, []byte(wide), client.Range{Limit: pageItems}))
	}
}

func queryIndex(bucket, prefix string) step {
	return func(ctx context.Context, f *fixture) error {
		return checkPage(f.client.Indexes(bucket).Query(ctx, "by-k", client.IndexRange{Prefix: prefix, Limit: pageItems}))
	}
}

func scan(bucket string) step {
	return func(ctx context.Context, f *fixture) error {
		return checkPage(f.client.Scan(ctx, bucket, client.ScanOptions{Limit: pageItems}))
	}
}

func checkFound(result *client.Result, err error) error {
	if err == nil && !result.Found() {
		return errors.New("the item was not found")
	}
	return err
}

func checkPage(pages iter.Seq2[client.Page, error]) error {
	found := 0
	for page, err := range pages {
		if err != nil {
			return err
		}
		found += len(page.Items)
	}
	if found != pageItems {
		return fmt.Errorf("got %d items, want %d", found, pageItems)
	}
	return nil
}
