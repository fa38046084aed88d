package client

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Bucket is a namespace and its settings.
type Bucket struct {
	// Name must have 1 to 255 bytes.
	Name string
	// ID is assigned by the cluster.
	ID uint64
	// N is the number of replicas, 1 to 7. If it is 0 for a new bucket: 3, or the number of members if that is less. Use
	// StageChanges to change it.
	N int
	// NextN is the number of replicas after the current move; 0 if the move does not change it. Only in replies.
	NextN int
	// Datacenters says how many replicas each datacenter has, and NextDatacenters how many it will have if NextN is set. Only in
	// replies: use StageChanges to change them.
	Datacenters, NextDatacenters Datacenters
	// R and W are for calls that set no level. Default for a new bucket: quorum.
	R, W Level
	// Conflict says what happens to concurrent writes. It never changes. Default for a new bucket: siblings.
	Conflict Conflict
	// Durability is for writes that set none. Default for a new bucket: sync.
	Durability Durability
	// TTL is the time to live of values whose put sets none. It is rounded up to whole milliseconds, and has the limits of the
	// option TTL. Zero: values never expire.
	TTL time.Duration
	// RPO is the largest loss of data, and RTO the longest restore, that are wanted after a disaster. They change nothing by themselves:
	// DescribeArchive shows them beside what is measured. Zero: nothing is wanted.
	RPO, RTO time.Duration
	// Created and Altered are the times, by the cluster's clock, at which the bucket was created and last changed.
	Created, Altered time.Time
	// Items is about how many items the bucket has, and Bytes the size of their keys and values. Each item counts once, not once
	// per replica. Deleted and expired items count until they are purged. Only with the option WithUsage.
	Items, Bytes int64
	// Counted says that Items and Bytes are known: earlier releases don't tell them.
	Counted bool
	// Restoring says that the bucket is being restored from the archive, and takes no reads or writes until that is complete. Only in
	// replies.
	Restoring bool
}

// BucketChange lists the settings of a bucket that can change. A field that is zero changes nothing.
type BucketChange struct {
	// R, W and Durability are as in a Bucket.
	R, W       Level
	Durability Durability
	// TTL is as in a Bucket, for values that are written after the change. With NoTTL, which overrides it, they never expire.
	TTL   time.Duration
	NoTTL bool
	// RPO and RTO are as in a Bucket. NoRPO and NoRTO, which override them, remove them.
	RPO, RTO     time.Duration
	NoRPO, NoRTO bool
}

// CreateBucket creates a bucket, stores it on a majority of the members, and returns it with its settings. created is false if
// the bucket already existed with the same settings. If it exists with other settings, the error is ErrBucketExists.
// Options: Timeout.
func (c *Client) CreateBucket(ctx context.Context, b Bucket, opts ...CallOption) (made Bucket, created bool, err error) {
	reply, err := ask(ctx, c, bucketCall("create bucket", kindWrite, opts), pb.ClusterClient.CreateBucket,
		&pb.CreateBucketRequest{Bucket: &pb.Bucket{
			Name: b.Name, N: wireCount(b.N), R: b.R.proto(), W: b.W.proto(),
			Conflict: b.Conflict.proto(), Durability: b.Durability.proto(), TtlMs: timeToLive(b.TTL).GetMs(),
			RpoMs: timeToLive(b.RPO).GetMs(), RtoMs: timeToLive(b.RTO).GetMs(),
		}})
	if err != nil {
		return Bucket{}, false, err
	}
	if reply.GetCreated() {
		c.fresh.add(b.Name)
	}
	c.wantRefresh()
	return bucketFromProto(reply.GetBucket()), reply.GetCreated(), nil
}

// AlterBucket changes a bucket, and returns it with its new settings. Options: Timeout.
func (c *Client) AlterBucket(ctx context.Context, name string, change BucketChange, opts ...CallOption) (Bucket, error) {
	request := &pb.AlterBucketRequest{
		Name: name, R: change.R.proto(), W: change.W.proto(), Durability: change.Durability.proto(),
		RpoMs: changedWish(change.RPO, change.NoRPO), RtoMs: changedWish(change.RTO, change.NoRTO),
	}
	switch {
	case change.NoTTL:
		request.Ttl = noTimeToLive()
	case change.TTL != 0:
		request.Ttl = timeToLive(change.TTL)
	}
	reply, err := ask(ctx, c, bucketCall("alter bucket", kindWrite, opts), pb.ClusterClient.AlterBucket, request)
	if err != nil {
		return Bucket{}, err
	}
	return bucketFromProto(reply.GetBucket()), nil
}

// changedWish is nil for a wish that stays as it is.
func changedWish(wish time.Duration, none bool) *int64 {
	switch {
	case none:
		return new(int64)
	case wish == 0:
		return nil
	}
	ms := timeToLive(wish).GetMs()
	return &ms
}

// ListBuckets lists all buckets. Options: Timeout, WithUsage.
func (c *Client) ListBuckets(ctx context.Context, opts ...CallOption) ([]Bucket, error) {
	req := &pb.ListBucketsRequest{Usage: newCallOptions(opts).usage}
	reply, err := ask(ctx, c, bucketCall("list buckets", kindRead, opts, optUsage), pb.ClusterClient.ListBuckets, req)
	if err != nil {
		return nil, err
	}
	return each(reply.Buckets, bucketFromProto), nil
}

// DropBucket removes a bucket, and later its data. The client retries it only if it certainly had no effect, because somebody
// may have created a new bucket with that name in the meantime. Options: Timeout.
func (c *Client) DropBucket(ctx context.Context, name string, opts ...CallOption) error {
	op := bucketCall("drop bucket", kindOnce, opts)
	_, err := ask(ctx, c, op, pb.ClusterClient.DropBucket, &pb.DropBucketRequest{Name: name})
	c.wantRefresh()
	return err
}

// bucketCall is about buckets, of which any node knows. It supports Timeout and the options in also.
func bucketCall(op string, kind kind, opts []CallOption, also ...optionSet) call {
	o := adminOptions(also).parse(opts)
	return call{op: op, kind: kind, timeout: o.timeout, refused: o.refused}
}

func bucketFromProto(b *pb.Bucket) Bucket {
	return Bucket{
		Name: b.GetName(), ID: b.GetId(), N: int(b.GetN()), NextN: int(b.GetNextN()),
		Datacenters: datacentersFromProto(b.GetDatacenters()), NextDatacenters: datacentersFromProto(b.GetNextDatacenters()),
		R: levelFromProto(b.GetR()), W: levelFromProto(b.GetW()),
		Conflict: Conflict(b.GetConflict()), Durability: Durability(b.GetDurability()),
		TTL: milliseconds(b.GetTtlMs()), RPO: milliseconds(b.GetRpoMs()), RTO: milliseconds(b.GetRtoMs()),
		Created: causal.HLC(b.GetCreatedHlc()).Time(), Altered: causal.HLC(b.GetAlteredHlc()).Time(),
		Items: int64(b.GetItems()), Bytes: int64(b.GetBytes()), Counted: b.Items != nil, Restoring: b.GetRestoring(),
	}
}
