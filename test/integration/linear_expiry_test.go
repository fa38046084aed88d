package integration

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Once a read or a condition on one node finds a value expired, it is gone on all nodes, even those
// whose clock is behind. The key can be reused immediately.
func TestLinearizableBucketExpiry(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		const skewedNode, skew, lifetime = 2, 400 * time.Millisecond, 300 * time.Millisecond
		c.createLinearizableBucket("line")
		c.SetClockOffset(skewedNode, -skew)
		defer c.SetClockOffset(skewedNode, 0)
		putAndExpire := func(k string) {
			t.Helper()
			req := linearizablePut("line", k, "old")
			req.Ttl = ttl(lifetime)
			expires := time.UnixMilli(c.mustChange(0, req).GetExpiresAtMs())
			time.Sleep(time.Until(expires) + time.Millisecond)
		}
		ifAbsent := func(at int, k string) {
			t.Helper()
			req := linearizablePut("line", k, "new")
			req.Condition = &pb.Condition{Is: &pb.Condition_Absent{Absent: true}}
			c.mustChange(at, req)
		}

		putAndExpire("read")
		c.checkLinearizableRead(0, "line", "read")
		c.checkLinearizableRead(skewedNode, "line", "read")
		ifAbsent(skewedNode, "read")
		c.checkLinearizableRead(0, "line", "read", "new")

		putAndExpire("refused")
		req := linearizablePut("line", "refused", "new")
		req.Condition = &pb.Condition{Is: &pb.Condition_Present{Present: true}}
		if resp, err := c.tryChange(0, req); err != nil || resp.GetRefused() != pb.Reason_REASON_PRECONDITION_FAILED || resp.GetPresent() != nil {
			t.Errorf("an expired item counts as present: %v, %v", resp, err)
		}
		c.checkLinearizableRead(skewedNode, "line", "refused")

		putAndExpire("scanned")
		if got := c.bucketContents(0, "line"); len(got) != 1 {
			t.Errorf("a scan shows %v", got)
		}
		if got := c.bucketContents(skewedNode, "line"); len(got) != 1 {
			t.Errorf("a scan by the node that is behind shows %v afterwards", got)
		}

		putAndExpire("taken")
		ifAbsent(0, "taken")
		c.checkLinearizableRead(skewedNode, "line", "taken", "new")
	})
}
