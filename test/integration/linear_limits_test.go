package integration

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func (c *cluster) createLinearizableBucket(name string) {
	c.t.Helper()
	c.createBucket(&pb.Bucket{Name: name, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
}

func linearizablePut(bucket, k, value string) *pb.ChangeRequest {
	return &pb.ChangeRequest{Bucket: bucket, Key: key(k, ""), Action: &pb.ChangeRequest_Put{Put: []byte(value)}, RequestId: requestID()}
}

// checkLinearizableRead checks an item of a linearizable bucket, read through node at. If want is
// empty, the item must be absent.
func (c *cluster) checkLinearizableRead(at int, bucket, k string, want ...string) {
	c.t.Helper()
	got := valuesOf(c.get(at, &pb.GetRequest{Bucket: bucket, Key: key(k, "")}).GetVersions())
	if !slices.Equal(got, want) {
		c.t.Errorf("%s shows %q in %s as %q, want %q", c.Name(at), k, bucket, got, want)
	}
}

// A linearizable write reports why it is rejected if the item would be too large or if most owners
// have full disks. A single full disk is tolerated.
func TestLinearizableBucketLimits(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const reserve, freeBytes, maxBytes = 64 << 20, 1 << 30, 1 << 20
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.DiskReserve, cfg.MaxStateBytes, cfg.MaxValueBytes = reserve, maxBytes, maxBytes
		}})
		for i := range 3 {
			c.SetDiskFree(i, freeBytes)
		}
		c.stopAll()
		c.startAndWaitReady(indexesBelow(3)...)
		c.createLinearizableBucket("line")
		c.mustChange(0, linearizablePut("line", "k", "small"))
		_, err := c.tryChange(1, linearizablePut("line", "k", string(bytes.Repeat([]byte("x"), maxBytes+1))))
		wantReason(t, "an item that gets too large", err, pb.Reason_REASON_VALUE_TOO_LARGE)
		_, err = c.tryPut(1, &pb.PutRequest{
			Bucket: "line", Key: key("k", ""), Value: bytes.Repeat([]byte("x"), maxBytes+1), RequestId: requestID(),
		})
		wantReason(t, "a put that makes it too large", err, pb.Reason_REASON_VALUE_TOO_LARGE)
		c.checkLinearizableRead(2, "line", "k", "small")
		// A locked item holds both its value and the transaction's.
		largest := bytes.Repeat([]byte("x"), maxBytes)
		c.mustChange(0, linearizablePut("line", "large", string(largest)))
		item := client.ItemRef{Bucket: "line", Key: client.NewKey("large", "")}
		_, err = c.Client().Transactions().Write(t.Context(), []client.Action{item.Put(largest)})
		if !errors.Is(err, client.ErrValueTooLarge) {
			t.Errorf("a transaction that makes the item too large: got %v, want ErrValueTooLarge", err)
		}

		full := func(i int) func() bool {
			return func() bool { return c.metricValue(i, "disk_full") > 0 }
		}
		c.SetDiskFree(0, reserve-1)
		c.Eventually("the disk of n1 is full", full(0))
		for i := range 3 {
			c.mustChange(i, linearizablePut("line", "k", fmt.Sprint(i)))
		}
		c.SetDiskFree(1, reserve-1)
		c.Eventually("the disk of n2 is full, too", full(1))
		for i := range 3 {
			_, err := c.tryChange(i, linearizablePut("line", "another", "x"))
			wantReason(t, "a change with most disks full, by "+c.Name(i), err, pb.Reason_REASON_DISK_FULL)
			c.checkLinearizableRead(i, "line", "k", "2")
		}
		// n3 coordinated the last write and holds a prepared ballot, so it would accept the value at once.
		_, err = c.tryChange(2, linearizablePut("line", "k", "not accepted by n3"))
		wantReason(t, "a change that skips the prepare phase", err, pb.Reason_REASON_DISK_FULL)
		c.checkLinearizableRead(2, "line", "k", "2")
	})
}
