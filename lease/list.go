package lease

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/protocol/leaseitem"
)

// Get returns the current holder of the named lease, or nil if the lease is free. It returns an
// error that matches [client.ErrInvalidArgument] if it finds an ordinary item in a bucket that is
// not linearizable.
//
// Supported options: [Bucket].
func Get(ctx context.Context, c *client.Client, name string, opts ...Option) (*Info, error) {
	s, err := newLeaseStore(c, name, opts)
	if err == nil {
		err = s.rejectHolderOptions("Get")
	}
	if err != nil {
		return nil, err
	}
	return s.get(ctx)
}

func (s *leaseStore) get(ctx context.Context) (*Info, error) {
	v, err := s.read(ctx)
	switch {
	case errors.Is(err, client.ErrUnknownBucket):
		return nil, nil // no lease was ever acquired in this bucket
	case err != nil:
		return nil, err
	case v == nil:
		return nil, nil
	}
	i := decodeInfo(s.name, v)
	if i.Holder == "" { // this package did not write the value
		if err := s.checkBucketLinearizable(ctx); err != nil {
			return nil, err
		}
	}
	return i, nil
}

// read returns the current version of the lease's item, or nil. It prefers Get, which is hedged. Outside the
// default bucket, a node cannot tell that Get from the user's bulk work, so a throttled read is repeated in a
// form that has priority.
func (s *leaseStore) read(ctx context.Context) (*client.Version, error) {
	mayStarve := s.bucket != DefaultBucket
	res, err := s.client.Get(callopts.With(ctx, func(o *callopts.Options) { o.NoQuotaRetry = mayStarve }), s.bucket, s.key())
	if mayStarve && errors.Is(err, client.ErrRateQuota) {
		return s.client.WaitChange(ctx, s.bucket, s.key(), client.Dot{Actor: leaseitem.ReadActor},
			client.Timeout(client.DefaultTimeout))
	}
	if err != nil || !res.Found() {
		return nil, err
	}
	return &res.Versions[0], nil
}

// checkBucketLinearizable returns an error if the bucket is known not to be linearizable. Nodes
// reject lease writes to such a bucket, but reads succeed and would report ordinary items as
// leases. The check calls ListBuckets and ignores its error. Unlike Get, ListBuckets does not send
// a hedged request and can stall on a paused node, so callers run the check only after finding a
// value that is not a lease.
func (s *leaseStore) checkBucketLinearizable(ctx context.Context) error {
	buckets, _ := s.client.ListBuckets(ctx, client.OnlyBucket(s.bucket))
	for _, b := range buckets {
		if b.Name == s.bucket && b.Conflict != client.ConflictLinearizable {
			return &invalidArgumentError{fmt.Sprintf(
				"bucket %q is not linearizable; leases require a bucket created with --conflict linearizable",
				b.Name)}
		}
	}
	return nil
}

// List returns all leases that are currently held, in no particular order. It returns an error that
// matches [client.ErrInvalidArgument] if it finds an ordinary item in a bucket that is not
// linearizable.
//
// Supported options: [Bucket].
func List(ctx context.Context, c *client.Client, opts ...Option) (list []Info, err error) {
	s, err := newLeaseStore(c, "", opts)
	if err == nil {
		err = s.rejectHolderOptions("List")
	}
	if err != nil {
		return nil, err
	}
	sawNonLease := false // the bucket has a value that this package did not write
	for page, err := range c.Scan(ctx, s.bucket, client.ScanOptions{}) {
		if errors.Is(err, client.ErrUnknownBucket) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			if len(item.Key.Sort) == 0 && len(item.Versions) > 0 {
				list = append(list, *decodeInfo(string(item.Key.Partition), &item.Versions[0]))
				sawNonLease = sawNonLease || list[len(list)-1].Holder == ""
			}
		}
	}
	if sawNonLease {
		if err := s.checkBucketLinearizable(ctx); err != nil {
			return nil, err
		}
	}
	return list, nil
}
