package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// reasonNotReady returns the reason that a node reports for not serving requests, or "" if it is
// ready.
func (c *cluster) reasonNotReady(i int) string {
	st, err := c.Status(i)
	if err != nil {
		return err.Error()
	}
	for _, n := range st.GetNodes() {
		if n.GetName() == c.Name(i) {
			return n.GetReason()
		}
	}
	return "it does not know itself"
}

// A node whose clock is skewed, either at startup or after a jump, reports the skew and rejects
// requests. The other nodes' timestamps are unaffected, and the node serves again once its clock is
// corrected.
func TestClockSkew(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 200 * time.Millisecond }})
		const skewedNode = 2
		for _, test := range []struct {
			name            string
			offset          time.Duration
			restart         bool // starts with the wrong clock
			restartAfterFix bool // restarts after the clock is corrected
		}{
			{"an hour ahead, at once", time.Hour, false, false},
			{"an hour ahead, from the start", time.Hour, true, false},
			{"an hour ahead, from one start to the next", time.Hour, true, true},
			{"an hour behind, at once", -time.Hour, false, false},
		} {
			c.step(test.name, func() {
				if test.restart {
					c.Stop(skewedNode)
				}
				c.SetClockOffset(skewedNode, test.offset)
				if test.restart {
					c.Start(skewedNode)
				}
				c.Eventually("the node says that its clock is off", func() bool {
					return strings.Contains(c.reasonNotReady(skewedNode), "its clock differs by")
				})
				_, err := c.tryPut(skewedNode, &pb.PutRequest{Key: key("wrong", ""), Value: []byte("x")})
				wantReason(t, "a put at a node whose clock is off", err, pb.Reason_REASON_NOT_READY)
				_, err = c.tryGet(skewedNode, &pb.GetRequest{Key: key("wrong", "")})
				wantReason(t, "a get at a node whose clock is off", err, pb.Reason_REASON_NOT_READY)
				for i := range c.Size() {
					if i == skewedNode {
						continue
					}
					for n := range 20 {
						k := key(test.name+numberedName(c.Name(i), n), "")
						resp := c.put(i, &pb.PutRequest{Key: k, Value: []byte("fine"), Options: &pb.WriteOptions{Explain: true}})
						if resp.GetExplain().GetCoordinator() == c.Name(skewedNode) {
							t.Errorf("the node whose clock is off coordinated a write")
						}
						got := c.get(i, &pb.GetRequest{Key: k})
						if have := valuesOf(got.GetVersions()); len(have) != 1 || have[0] != "fine" {
							t.Errorf("%q through %s: %q", k.GetPartitionKey(), c.Name(i), have)
						}
					}
					k := key(test.name+c.Name(i), "dated")
					if ahead := time.Until(writeTime(c.put(i, &pb.PutRequest{Key: k, Value: []byte("now")}))); ahead > time.Second || ahead < -time.Minute {
						t.Errorf("a write through %s is dated %v ahead", c.Name(i), ahead)
					}
				}
				if test.restartAfterFix {
					time.Sleep(time.Second) // a watermark round with its skewed clock must not start either
					c.Crash(skewedNode)
				}
				c.SetClockOffset(skewedNode, 0)
				if test.restartAfterFix {
					c.Start(skewedNode)
				}
				c.WaitReady()
				resp := c.put(skewedNode, &pb.PutRequest{
					Key: key(test.name, "after"), Value: []byte("right"), Options: &pb.WriteOptions{W: levelAll},
				})
				if ahead := time.Until(writeTime(resp)); ahead > time.Second || ahead < -time.Minute {
					t.Errorf("after the clock was corrected, a write's timestamp is %v ahead", ahead)
				}
			})
		}
	})
}

// A node that restarts with its wall clock set back serves no request until the clock has caught up,
// even if it has no peer to compare clocks with.
func TestRestartWaitsForWallClock(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		put := func(value string) *pb.PutRequest { return &pb.PutRequest{Key: key("k", ""), Value: []byte(value)} }
		before := c.put(0, put("before")).GetDot().GetHlc()
		c.Crash(0)
		c.SetClockOffset(0, -time.Hour)
		c.Start(0)
		c.Eventually("the node waits for its clock", func() bool {
			return strings.Contains(c.Node(0).NotReady(), "waiting for its clock to catch up")
		})
		_, err := c.tryPut(0, put("rejected"))
		wantReason(t, "a put while the clock is behind", err, pb.Reason_REASON_NOT_READY)

		c.SetClockOffset(0, 0)
		c.WaitReady()
		if after := c.put(0, put("after")).GetDot().GetHlc(); after <= before {
			t.Errorf("the timestamp after the restart is %d, want more than %d", after, before)
		}
		c.checkValues(0, "", key("k", ""), "after", "before")
	})
}

// Clock skew that exceeds the network latency is detected, even on a high-latency link.
func TestClockSkewWithHighLatency(t *testing.T) {
	long.Test(t)
	c := newParallelCluster(t, testcluster.Options{Nodes: 3})
	const skewedNode = 2
	c.delayAllLinks(skewedNode, 200*time.Millisecond)
	c.SetClockOffset(skewedNode, time.Hour)
	c.waitClockSkewDetected(skewedNode)
	c.SetClockOffset(skewedNode, 0)
	c.WaitReady()
}

func (c *cluster) delayAllLinks(node int, d time.Duration) {
	for i := range c.Size() {
		if i != node {
			c.SetLinkDelay(i, node, d)
			c.SetLinkDelay(node, i, d)
		}
	}
}

// waitClockSkewDetected waits until a node reports clock skew, and fails the test if the node accepts a
// write in the meantime.
func (c *cluster) waitClockSkewDetected(node int) {
	c.t.Helper()
	c.Eventually("the node says that its clock is off", func() bool {
		if _, err := c.tryPut(node, &pb.PutRequest{Key: key("wrong", ""), Value: []byte("x")}); err == nil {
			c.t.Fatal("a node with a skewed clock accepted a write")
		}
		return strings.Contains(c.reasonNotReady(node), "its clock differs by")
	})
}

func writeTime(resp *pb.PutResponse) time.Time {
	return time.UnixMilli(int64(resp.GetDot().GetHlc() >> 16))
}
