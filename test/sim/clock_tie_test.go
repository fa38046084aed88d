package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"

	"github.com/starling-db/starling/internal/testcluster/bubble"
)

// writeThrough makes plain and linearizable writes through a node. It uses enough keys for the node to
// coordinate some, and returns the last error.
func (r *scriptedCluster) writeThrough(node int) (last error) {
	const keys = 8
	errs := make(chan error, 2*keys)
	for i := range keys {
		key := &pb.ItemKey{PartitionKey: fmt.Append(nil, node, "-", i)}
		go func() {
			_, err := r.c.kv(node).Put(r.Context(), &pb.PutRequest{Key: key})
			errs <- err
		}()
		go func() {
			_, err := r.c.kv(node).Change(r.Context(),
				&pb.ChangeRequest{Bucket: linearBucket, Key: key, Action: &pb.ChangeRequest_Put{}})
			errs <- err
		}()
	}
	for range cap(errs) {
		if err := <-errs; err != nil {
			last = err
		}
	}
	return last
}

// Half of the clocks jump. Only that half stops, and no timestamp or ballot outlasts the correction.
func TestClockJumpOfHalfTheNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedCluster(t, 0, nil, func(*cluster) {})
		createLinearizableBucket(r, r.c)
		for _, jump := range []time.Duration{time.Hour, -time.Hour} {
			r.c.members[2].clock.jump(jump)
			r.c.members[3].clock.jump(jump)
			_ = r.writeThrough(2) // arrives before the node has noticed the jump
			time.Sleep(5 * time.Second)
			for i := range 4 {
				if reason := r.c.runningNode(i).NotReady(); (reason == "") != (i < 2) {
					t.Errorf("after a jump by %v, %s reports %q", jump, nodeName(i), reason)
				}
			}
			r.c.members[2].clock.jump(-jump)
			r.c.members[3].clock.jump(-jump)
			time.Sleep(6 * time.Second)
			for i := range 4 {
				r.must(r.writeThrough(i))
			}
		}
	})
}

// A node without live peers confirms its own jump. Afterward, every node reports how long it must wait.
func TestStatusReportsRemainingClockWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newScriptedClusterOfSize(t, 2, 0, nil, func(*cluster) {})
		r.c.stop(0)
		time.Sleep(10 * time.Second)
		r.c.members[1].clock.jump(time.Hour)
		one := &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 1}}
		_, err := r.c.kv(1).Put(t.Context(), &pb.PutRequest{Key: itemKey(r.key("k")), Options: &pb.WriteOptions{W: one}})
		r.must(err)
		r.c.members[1].clock.jump(-time.Hour)
		r.must(r.c.start(0))
		time.Sleep(20 * time.Second)
		for i := range 2 {
			status, err := r.c.admin(i).Status(t.Context(), &pb.StatusRequest{})
			r.must(err)
			if reason := status.GetNodes()[1].GetReason(); !strings.Contains(reason, "remaining wait: about 59m") {
				t.Errorf("%s reports about n2: %q", nodeName(i), reason)
			}
		}
	})
}
