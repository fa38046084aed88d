package manynodes

import (
	"context"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
)

// Top reports a load with every kind of entry.
func (c *Cluster) Top(context.Context, client.TopScope, ...client.CallOption) (*client.Top, error) {
	t := &client.Top{
		Window: 7 * time.Second, Total: client.TopEntry{RequestRate: 250_000, WriteRate: 40_000, ByteRate: 3e8},
	}
	for i, k := range []client.TopKey{
		{Key: client.NewKey("customer:4711", "<b>cart</b>")},
		{Key: client.NewKey(strings.Repeat("k", 256), ""), Truncated: true},
		{Hidden: true, Token: 0x9e3779b97f4a7c15},
	} {
		rate := 120_000 / float64(1+10*i)
		e := client.TopEntry{User: "checkout-service", RequestRate: rate, WriteRate: rate / 6, ByteRate: 1200 * rate}
		t.Users = append(t.Users, e)
		e.Bucket = "default"
		t.Buckets = append(t.Buckets, e)
		e.TopKey = k
		t.Keys = append(t.Keys, e)
		k.Key.Sort = nil
		t.Largest = append(t.Largest, client.LargePartitionKey{
			Bucket: e.Bucket, TopKey: k, Items: uint64(rate), Bytes: uint64(e.ByteRate),
		})
	}
	t.Buckets[2].Bucket, t.Buckets[2].User, t.Buckets[2].Other = "", "", true
	t.Users[1].User, t.Users[2].User, t.Users[2].Other = "", "", true
	return t, nil
}
