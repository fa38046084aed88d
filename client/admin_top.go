package client

import (
	"context"
	"math"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TopScope selects what [Client.Top] reports.
type TopScope struct {
	// Bucket, if not empty, restricts the report to one bucket.
	Bucket string
	// Limit is the number of entries in each ranking, at most 100. Zero selects 10.
	Limit uint
	// Largest requests [Top.Largest].
	Largest bool
	// MinWindow is the period that the rates should cover. If the nodes have measured for less, Top waits
	// for the remainder and asks once more. Values above five seconds count as five seconds.
	MinWindow time.Duration
}

// maxTopMinWindow is the length below which a node's window never shrinks once it has reached it.
const maxTopMinWindow = 5 * time.Second

// Top is the recent load of the cluster.
type Top struct {
	// Window is the period that the rates cover.
	Window time.Duration
	// Total is the load of all requests in scope.
	Total TopEntry
	// Buckets, Users and Keys each hold the leaders by requests and the leaders by bytes, sorted by
	// requests. The rates of keys are estimates from a sample.
	Buckets, Users, Keys []TopEntry
	// Largest lists the largest partition keys, largest first. The sizes may be 30 seconds old.
	Largest []LargePartitionKey
	// Missing lists the nodes that did not respond.
	Missing []string
}

// TopEntry is the load of a bucket, a user or a key.
type TopEntry struct {
	// Bucket is the name of the bucket. It is empty for a user.
	Bucket string
	// User is empty for anonymous callers. For a bucket or key, it is the user with the most requests.
	User string
	// Other is true if the entry sums the buckets or users that the nodes did not count separately.
	Other bool
	// TopKey is set only for a key.
	TopKey
	// RequestRate is in requests per second. Each item of a batch or transaction counts as one.
	RequestRate float64
	// WriteRate is the part of RequestRate that writes.
	WriteRate float64
	// ByteRate is in bytes of keys and values per second, read and written.
	ByteRate float64
}

// TopKey identifies a key in a [Top].
type TopKey struct {
	// Key holds up to 256 bytes each of the partition key and the sort key. It is empty if Hidden is true.
	Key Key
	// Truncated is true if Key is incomplete.
	Truncated bool
	// Hidden is true if the caller may not read the key.
	Hidden bool
	// Token is the position of the partition key on the ring.
	Token uint64
}

// LargePartitionKey is the approximate size of one replica of the items that share a partition key.
type LargePartitionKey struct {
	// Bucket is the name of the bucket.
	Bucket string
	// TopKey has no sort key.
	TopKey
	// Items includes deleted items until they are purged.
	Items uint64
	// Bytes is the size of the keys and values.
	Bytes uint64
}

// Top returns the busiest buckets, users and keys of the cluster. It requires the view permission.
//
// Nodes measure from the first call until 30 seconds after the last one. The first call therefore
// reports no load, unless [TopScope.MinWindow] is set.
//
// Supported options: [Timeout], which applies to each of the requests.
func (c *Client) Top(ctx context.Context, scope TopScope, opts ...CallOption) (*Top, error) {
	req := &pb.TopRequest{Bucket: scope.Bucket, Limit: uint32(min(scope.Limit, math.MaxUint32)), Largest: scope.Largest}
	ask := func() (*Top, error) {
		reply, err := invokeCluster(ctx, c, newAdminCall("top", kindRead, opts), pb.ClusterClient.Top, req)
		if err != nil {
			return nil, err
		}
		return topFromProto(reply), nil
	}
	top, err := ask()
	minWindow := min(scope.MinWindow, maxTopMinWindow)
	if err != nil || top.Window >= minWindow {
		return top, err
	}
	workers.Sleep(ctx, minWindow-top.Window) // if ctx ends, ask returns the error
	return ask()
}

func topFromProto(r *pb.TopResponse) *Top {
	return &Top{
		Window: time.Duration(r.GetWindowMs()) * time.Millisecond, Total: topEntryFromProto(r.GetTotal()),
		Buckets: mapSlice(r.GetBuckets(), topEntryFromProto), Users: mapSlice(r.GetUsers(), topEntryFromProto),
		Keys: mapSlice(r.GetKeys(), topEntryFromProto), Missing: r.GetMissing(),
		Largest: mapSlice(r.GetLargest(), func(k *pb.LargePartitionKey) LargePartitionKey {
			return LargePartitionKey{Bucket: k.GetBucket(), Items: k.GetItems(), Bytes: k.GetBytes(), TopKey: TopKey{
				Key: Key{Partition: k.GetPartitionKey()}, Truncated: k.GetTruncated(), Hidden: k.GetHidden(),
				Token: k.GetToken(),
			}}
		}),
	}
}

func topEntryFromProto(e *pb.TopEntry) TopEntry {
	return TopEntry{
		Bucket: e.GetBucket(), User: e.GetUser(), Other: e.GetOther(),
		RequestRate: e.GetRequestRate(), WriteRate: e.GetWriteRate(), ByteRate: e.GetByteRate(),
		TopKey: TopKey{
			Key: Key{Partition: e.GetPartitionKey(), Sort: e.GetSortKey()}, Truncated: e.GetTruncated(),
			Hidden: e.GetHidden(), Token: e.GetToken(),
		},
	}
}
