package integration

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
)

// longestKey returns the nth of the keys whose two parts have the maximum size.
func longestKey(n int) client.Key {
	part := fmt.Sprintf("%065536d", n)
	return client.NewKey(part, part)
}

// checkValueAtLimit writes and reads a value of the maximum size through a node that does not own it. The
// limit of an item is the lowest that the configuration allows.
func checkValueAtLimit(t *testing.T, limit config.Bytes, policy client.Conflict) {
	cluster := testcluster.New(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
		cfg.MaxValueBytes, cfg.MaxStateBytes = limit, limit
	}})
	ctx, key, value := t.Context(), longestKey(0), bytes.Repeat([]byte("v"), int(limit))
	if _, _, err := cluster.Client().CreateBucket(ctx, client.Bucket{Name: "b", N: 2, Conflict: policy}); err != nil {
		t.Fatal(err)
	}
	_, others := cluster.Owners("b", key.Partition)
	c := cluster.ClientAt(others[0])
	if _, err := c.Put(ctx, "b", key, value); err != nil {
		t.Fatalf("%v: %v", policy, err)
	}
	value[0]++
	if err := c.BatchSet(ctx, "b", []client.PutItem{{Key: key, Value: value}})[0].Err; err != nil {
		t.Fatalf("%v: %v", policy, err)
	}
	read := c.BatchGet(ctx, "b", []client.Key{key})[0]
	if read.Err != nil {
		t.Fatalf("%v: %v", policy, read.Err)
	}
	if got, err := read.Result.Value(); !bytes.Equal(got, value) {
		t.Errorf("%v: read %d bytes that differ from the value (error: %v)", policy, len(got), err)
	}
}

func TestValueAtItemLimit(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) { checkValueAtLimit(t, 8<<10, client.ConflictSiblings) })
}

func TestLargestConfigurableValue(t *testing.T) {
	long.Test(t)
	for _, policy := range []client.Conflict{client.ConflictSiblings, client.ConflictLinearizable} {
		t.Run(policy.String(), func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) { checkValueAtLimit(t, config.LargestValueBytes, policy) })
		})
	}
}

func TestLargestTransactions(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		ctx, bucket := t.Context(), strings.Repeat("b", 255)
		c := testcluster.New(t, testcluster.Options{Nodes: 3}).Client()
		if _, _, err := c.CreateBucket(ctx, client.Bucket{Name: bucket, Conflict: client.ConflictLinearizable}); err != nil {
			t.Fatal(err)
		}
		for _, shape := range []struct{ items, keyPartBytes int }{{1, 1}, {100, 2}, {32, 64 << 10}} {
			var items []client.ItemRef
			var actions []client.Action
			for i := range shape.items {
				part := fmt.Sprintf("%0*d", shape.keyPartBytes, i)
				items = append(items, client.ItemRef{Bucket: bucket, Key: client.NewKey(part, part)})
				actions = append(actions, items[i].Put(make([]byte, 4<<20/shape.items-2*len(part))))
			}
			token := fmt.Sprintf("%0256d", shape.items)
			if _, err := c.Transactions().WithToken(token).Write(ctx, actions); err != nil {
				t.Errorf("%+v: %v", shape, err)
			}
			if _, err := c.Transactions().Get(ctx, items); err != nil {
				t.Errorf("%+v: %v", shape, err)
			}
		}
	})
}

func TestBatchOfLongestKeys(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := testcluster.New(t, testcluster.Options{Nodes: 1}).Client()
		keys, items := make([]client.Key, 1000), make([]client.PutItem, 1000)
		for i := range keys {
			keys[i] = longestKey(i)
			items[i].Key = keys[i]
		}
		written := c.BatchPut(t.Context(), "default", items)
		for i, read := range c.BatchGet(t.Context(), "default", keys) {
			if written[i].Err != nil || read.Err != nil {
				t.Fatalf("item %d: put: %v; get: %v", i, written[i].Err, read.Err)
			}
		}
	})
}
