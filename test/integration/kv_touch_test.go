package integration

import (
	"context"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

func ttlOf(d time.Duration) *pb.TimeToLive {
	return &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: d.Milliseconds()}}
}

func (c *cluster) tryTouch(at int, req *pb.TouchRequest) (*pb.PutResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return c.KV(at).Touch(ctx, req)
}

func (c *cluster) touch(at int, req *pb.TouchRequest) *pb.PutResponse {
	c.t.Helper()
	resp, err := withRetries(c.tryTouch, at, req)
	if err != nil {
		c.t.Fatalf("touch at node %d: %v", at, err)
	}
	return resp
}

// A touch must not undo a concurrent delete or set, and the later of two touches wins. The isolated
// node touches each item last, so its writes have the highest timestamps.
func TestTouchAcrossAPartition(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		buckets := map[string]pb.ConflictPolicy{
			"siblings": pb.ConflictPolicy_CONFLICT_POLICY_SIBLINGS, "lww": pb.ConflictPolicy_CONFLICT_POLICY_LWW,
		}
		keys := []*pb.ItemKey{key("deleted", ""), key("set", ""), key("touched", "")}
		for b, policy := range buckets {
			c.createBucket(&pb.Bucket{Name: b, Conflict: policy, R: levelOne, W: levelOne})
			for _, k := range keys {
				c.put(0, &pb.PutRequest{
					Bucket: b, Key: k, Value: []byte("old"), Ttl: ttlOf(time.Hour), Options: &pb.WriteOptions{W: levelAll},
				})
			}
		}
		c.Isolate(2)
		c.Eventually("both sides see the partition", func() bool {
			alive := pb.Liveness_LIVENESS_ALIVE
			return c.Liveness(0, 2) != alive && c.Liveness(1, 2) != alive &&
				c.Liveness(2, 0) != alive && c.Liveness(2, 1) != alive
		})
		expires := map[string]int64{}
		for b := range buckets {
			c.delete(0, &pb.DeleteRequest{Bucket: b, Key: keys[0]})
			c.put(1, &pb.PutRequest{Bucket: b, Key: keys[1], Value: []byte("new"), Context: []byte("*")})
			first := c.touch(0, &pb.TouchRequest{Bucket: b, Key: keys[2], Ttl: ttlOf(3 * time.Hour)})
			c.Eventually("the clock has passed the first touch", func() bool {
				return time.Now().Add(3*time.Hour).UnixMilli() > first.GetExpiresAtMs()
			})
			for _, k := range keys {
				expires[b] = c.touch(2, &pb.TouchRequest{Bucket: b, Key: k, Ttl: ttlOf(2 * time.Hour)}).GetExpiresAtMs()
			}
		}
		c.Heal()
		c.WaitReady()
		for b := range buckets {
			read := func(k *pb.ItemKey) []*pb.Version {
				return c.get(2, &pb.GetRequest{Bucket: b, Key: k, Options: &pb.ReadOptions{R: levelAll}}).GetVersions()
			}
			if got := read(keys[0]); len(got) != 0 {
				t.Errorf("%s: a touch undid a delete: %v", b, got)
			}
			if got := read(keys[1]); len(got) != 1 || string(got[0].GetValue()) != "new" || got[0].GetExpiresAtMs() != 0 {
				t.Errorf("%s: a touch changed the outcome of a set: %v", b, got)
			}
			if got := read(keys[2]); len(got) != 1 || got[0].GetExpiresAtMs() != expires[b] {
				t.Errorf("%s: after two touches: %v, want one version until %d", b, got, expires[b])
			}
		}
	})
}

// A node that does not own the item forwards a touch, and a put that keeps the TTL.
func TestTouchIsForwarded(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 4})
		c.createBucket(&pb.Bucket{Name: "linear", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		k := key("k", "")
		keep := &pb.TimeToLive{Kind: &pb.TimeToLive_None{}, Keep: &pb.KeepTimeToLive{}}
		for _, b := range []string{"default", "linear"} {
			_, others := c.Owners(b, k.GetPartitionKey())
			at := others[0]
			_, err := withRetries(c.tryTouch, at, &pb.TouchRequest{Bucket: b, Key: k, Ttl: ttlOf(time.Hour)})
			wantReason(t, "touch of an absent item", err, pb.Reason_REASON_PRECONDITION_FAILED)

			old := c.put(at, &pb.PutRequest{Bucket: b, Key: k, Value: []byte("old")})
			touched := c.touch(at, &pb.TouchRequest{Bucket: b, Key: k, Ttl: ttlOf(time.Hour)})
			c.put(at, &pb.PutRequest{Bucket: b, Key: k, Value: []byte("new"), Context: []byte("*"), Ttl: keep})
			_, err = withRetries(c.tryTouch, at, &pb.TouchRequest{
				Bucket: b, Key: k, Ttl: ttlOf(time.Second), Versions: []*pb.Dot{old.GetDot()},
			})
			wantReason(t, "touch of a replaced version", err, pb.Reason_REASON_PRECONDITION_FAILED)
			got, want := c.get(at, &pb.GetRequest{Bucket: b, Key: k}).GetVersions(), touched.GetExpiresAtMs()
			if len(got) != 1 || string(got[0].GetValue()) != "new" || want == 0 || got[0].GetExpiresAtMs() != want {
				t.Errorf("%s: got %v, want the new value until %d", b, got, want)
			}

			_, err = c.tryTouch(at, &pb.TouchRequest{Bucket: b, Key: k, Ttl: keep})
			wantReason(t, "touch with keep", err, pb.Reason_REASON_INVALID_ARGUMENT)
			_, err = c.tryPut(at, &pb.PutRequest{Bucket: b, Key: k, Ttl: &pb.TimeToLive{Keep: keep.Keep}})
			wantReason(t, "keep that an older node would ignore", err, pb.Reason_REASON_INVALID_ARGUMENT)
		}
		_, err := c.tryTouch(0, &pb.TouchRequest{Key: k, Ttl: ttlOf(time.Hour), Fence: 1})
		wantReason(t, "a fence outside a linear bucket", err, pb.Reason_REASON_INVALID_ARGUMENT)
	})
}

// A coordinator that has missed a touch takes the value for expired. Its put must still leave it as a sibling.
func TestPutBesideMissedTouch(t *testing.T) {
	for name, staysIsolated := range map[string]bool{"with a quorum": false, "without a quorum": true} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: 3, Configure: withRepairInterval(0)})
				touched, expired := key("touched", ""), key("expired", "")
				c.putWithTTL(0, 10*time.Second, &pb.PutRequest{Bucket: "default", Key: touched, Value: []byte("old")})
				last := c.putWithTTL(0, 10*time.Second, &pb.PutRequest{Bucket: "default", Key: expired, Value: []byte("old")})
				c.Isolate(2)
				c.touch(0, &pb.TouchRequest{Bucket: "default", Key: touched, Ttl: ttlOf(time.Hour)})
				c.waitExpired(last)
				c.Stop(0) // it has the hint
				options := &pb.WriteOptions{W: &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 1}}}
				if !staysIsolated {
					c.Heal()
					c.Eventually("the nodes reconnect", func() bool { return c.Liveness(1, 2) == pb.Liveness_LIVENESS_ALIVE })
					options = nil
				}
				for _, k := range []*pb.ItemKey{touched, expired} {
					c.put(2, &pb.PutRequest{Bucket: "default", Key: k, Value: []byte("new"), Options: options})
				}
				c.Heal()
				c.Start(0)
				c.WaitReady()
				c.checkValues(1, "default", touched, "old", "new")
				c.checkValues(1, "default", expired, "new")
			})
		})
	}
}
