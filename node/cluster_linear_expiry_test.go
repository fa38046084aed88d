package node_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Once a read or a condition on one node finds a value expired, it is gone on all nodes, even those
// whose clock is behind. The key can be reused immediately.
func TestLinearizableBucketExpiry(t *testing.T) {
	c := newParallelCluster(t, testcluster.Options{Nodes: 3})
	const behind, late, life = 2, 400 * time.Millisecond, 300 * time.Millisecond
	c.createLinearizableBucket("line")
	c.SetClock(behind, -late)
	defer c.SetClock(behind, 0)
	lend := func(k string) {
		t.Helper()
		req := linearizablePut("line", k, "old")
		req.Ttl = ttl(life)
		expires := time.UnixMilli(c.changeItem(0, req).GetExpiresAtMs())
		time.Sleep(time.Until(expires) + time.Millisecond)
	}
	ifAbsent := func(at int, k string) {
		t.Helper()
		req := linearizablePut("line", k, "new")
		req.Condition = &pb.Condition{Is: &pb.Condition_Absent{Absent: true}}
		c.changeItem(at, req)
	}

	lend("read")
	c.wantLatest(0, "line", "read")
	c.wantLatest(behind, "line", "read")
	ifAbsent(behind, "read")
	c.wantLatest(0, "line", "read", "new")

	lend("refused")
	req := linearizablePut("line", "refused", "new")
	req.Condition = &pb.Condition{Is: &pb.Condition_Present{Present: true}}
	if resp, err := c.tryChange(0, req); err != nil || resp.GetRefused() != pb.Reason_REASON_PRECONDITION_FAILED || resp.GetPresent() != nil {
		t.Errorf("an expired item counts as present: %v, %v", resp, err)
	}
	c.wantLatest(behind, "line", "refused")

	lend("scanned")
	if got := c.contents(0, "line"); len(got) != 1 {
		t.Errorf("a scan shows %v", got)
	}
	if got := c.contents(behind, "line"); len(got) != 1 {
		t.Errorf("a scan by the node that is behind shows %v afterwards", got)
	}

	lend("taken")
	ifAbsent(0, "taken")
	c.wantLatest(behind, "line", "taken", "new")
}
