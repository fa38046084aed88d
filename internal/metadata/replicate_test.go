package metadata

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// A member that lags briefly must have a bucket change when the request returns. A member that hangs
// must not fail the request, or delay it by more than a second.
func TestBucketChangeWaitsBrieflyForAllMembers(t *testing.T) {
	create := func(ctx context.Context, c *Catalog, name string) error {
		_, _, err := c.Create(ctx, &pb.Bucket{Name: name})
		return err
	}
	alter := func(ctx context.Context, c *Catalog, name string) error {
		_, err := c.Alter(ctx, &pb.AlterBucketRequest{Name: name, W: replicaCount(3)})
		return err
	}
	drop := func(ctx context.Context, c *Catalog, name string) error { return errorOf(c.Drop(ctx, name)) }
	for _, tc := range []struct {
		name, bucket string
		run          func(context.Context, *Catalog, string) error
		isChange     bool
	}{
		{"create", "new", create, true},
		{"alter", "b", alter, true},
		{"drop", "b", drop, true},
		{"create an existing bucket", "b", create, false},
	} {
		for _, delay := range []time.Duration{150 * time.Millisecond, 10 * time.Second} {
			t.Run(tc.name+"/"+delay.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := clusterWithBucket(t, 3)
					synctest.Wait()
					c.setMessageFilter(func(_, to ring.NodeID) bool {
						if to == nodeID(2) {
							time.Sleep(delay)
						}
						return true
					})
					var wantWait time.Duration
					if tc.isChange {
						wantWait = min(delay, time.Second)
					}
					catalog, start := c.node(0).Catalog(), time.Now()
					if err := tc.run(t.Context(), catalog, tc.bucket); err != nil || time.Since(start) != wantWait {
						t.Errorf("got %v after %v, want success after %v", err, time.Since(start), wantWait)
					}
					got, want := c.node(2).Catalog().entry(tc.bucket), catalog.entry(tc.bucket)
					if delay < time.Second && compareEntries(got, want) != 0 {
						t.Errorf("the member has %v, want %v", got, want)
					}
					time.Sleep(delay)
				})
			})
		}
	}
}
