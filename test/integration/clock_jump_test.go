package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// A node's clock jumps an hour ahead during writes and is then corrected. No write gets a future
// timestamp, other nodes take over, and the node then serves again.
func TestClockJump(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{})
		owners, _ := c.Owners("", key("jump", "").GetPartitionKey())
		skewedNode := owners[0]
		c.put(skewedNode, &pb.PutRequest{Key: key("jump", "before"), Value: []byte("x")})
		c.SetClockOffset(skewedNode, time.Hour)
		for i := range 20 {
			resp, err := c.tryPut(skewedNode, &pb.PutRequest{Key: key("jump", fmt.Sprint(i)), Value: []byte("x")})
			if err != nil {
				wantReason(t, "a put at the node whose clock jumped", err, pb.Reason_REASON_NOT_READY)
			} else if ahead := time.Until(writeTime(resp)); ahead > 2*time.Second {
				t.Fatalf("a write is dated %v ahead", ahead)
			}
			other := owners[1]
			resp = c.put(other, &pb.PutRequest{Key: key("jump", fmt.Sprint("other", i)), Value: []byte("x")})
			if ahead := time.Until(writeTime(resp)); ahead > 2*time.Second {
				t.Fatalf("a write through another node is dated %v ahead", ahead)
			}
		}
		c.SetClockOffset(skewedNode, 0)
		c.WaitReady()
		resp := c.put(skewedNode, &pb.PutRequest{
			Key: key("jump", "after"), Value: []byte("x"), Options: &pb.WriteOptions{W: levelAll},
		})
		if ahead := time.Until(writeTime(resp)); ahead > 2*time.Second || ahead < -time.Minute {
			t.Errorf("a write after the clock was set right is dated %v ahead", ahead)
		}
		c.checkValues(owners[1], "", key("jump", "after"), "x")
	})
}
