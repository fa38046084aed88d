package integration

import (
	"context"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

// mustChange performs a linearizable write and fails the test if it is rejected.
func (c *cluster) mustChange(at int, req *pb.ChangeRequest) *pb.ChangeResponse {
	c.t.Helper()
	if req.RequestId == nil {
		req.RequestId = requestID()
	}
	resp, err := withRetries(c.tryChange, at, req)
	if err != nil || resp.GetRefused() != 0 {
		c.t.Fatalf("change of %s in %s by %s: %v, %v", req.GetKey(), req.GetBucket(), c.Name(at), resp, err)
	}
	return resp
}

// mustVote delivers a Paxos message to a node's replica and fails the test unless the vote is granted.
func (c *cluster) mustVote(at int, item causal.ItemKey, from uint64, m register.Message[causal.State]) {
	c.t.Helper()
	k := storage.Key{Bucket: item.Bucket, Token: uint64(ring.TokenOf(item.Bucket, item.Partition)), Partition: item.Partition}
	a, commit, err := hooks(c.Node(at)).StartVote(c.t.Context(),
		storage.VoteRequest{Key: k, Group: 3, Message: m, SenderProcessID: from})
	must(c.t, err)
	must(c.t, commit.Wait(c.t.Context()))
	if !a.Granted {
		c.t.Fatalf("%s did not grant the vote: %v", c.Name(at), a)
	}
}

// A linearizable bucket is restored to a point in time. The archive must include writes that the
// coordinator's own replica did not accept, and writes completed by a non-owner.
func TestRestoreLinearizableBucket(t *testing.T) {
	long.Test(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Configure: newArchiveConfigurer(t)})
		c.setArchiving(true)
		c.waitArchived(0)
		c.createBucket(&pb.Bucket{Name: "stock", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
		id := c.lookUpBucket(0, "stock").GetId()
		want := map[string][]string{}
		for i := range 20 {
			k := numberedName("k", i)
			c.mustChange(i%5, &pb.ChangeRequest{
				Bucket: "stock", Key: key(k, ""), Action: &pb.ChangeRequest_Put{Put: []byte(k)}, Fence: 1000,
			})
			want[k] = []string{k}
		}
		resent := &pb.ChangeRequest{Bucket: "stock", Key: key("k0000", ""), Action: &pb.ChangeRequest_Put{Put: []byte("resent")}}
		c.mustChange(0, resent)
		want["k0000"] = []string{"resent"}

		rejectedLocally := causal.ItemKey{Bucket: id, Partition: []byte("refused")}
		owners, _ := c.Owners("stock", rejectedLocally.Partition)
		ahead := causal.Ballot{Number: uint64(causal.NewHLC(time.Now().Add(time.Hour).UnixMilli(), 0)), Actor: math.MaxUint64}
		c.mustVote(owners[0], rejectedLocally, 9, register.Message[causal.State]{Kind: register.Prepare, Ballot: ahead})
		_, err := hooks(c.Node(owners[0])).Change(t.Context(), coordinator.ChangeRequest{
			Item: rejectedLocally, Group: 3, Change: coordinator.Change{
				Write: causal.Write{RequestID: causal.RequestID(requestID()), Value: []byte("by two")},
			},
		})
		must(t, err)
		want["refused"] = []string{"by two"}

		unfinished := causal.ItemKey{Bucket: id, Partition: []byte("left")}
		owners, others := c.Owners("stock", unfinished.Partition)
		now := causal.NewHLC(time.Now().UnixMilli(), 0)
		b := causal.Ballot{Number: uint64(now), Actor: 9}
		c.mustVote(owners[1], unfinished, 9, register.Message[causal.State]{Kind: register.Accept,
			Ballot: b, Value: causal.State{Versions: []causal.Version{{
				Dot: causal.Dot{Actor: 9, HLC: now}, RequestID: causal.RequestID(requestID()), Value: []byte("finished"),
				Paxos: &causal.PaxosMeta{Ballot: b},
			}}}})
		c.Eventually("a non-owner completes the proposal", func() bool {
			got, err := hooks(c.Node(others[0])).ReadLinearizable(t.Context(), coordinator.GetRequest{Item: unfinished, Group: 3})
			must(t, err)
			return len(got.State.Versions) == 1
		})
		want["left"] = []string{"finished"}

		at := time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(time.Until(at) + 100*time.Millisecond)
		for i := range 10 {
			c.mustChange(i%5, &pb.ChangeRequest{
				Bucket: "stock", Key: key(numberedName("k", i), ""),
				Action: &pb.ChangeRequest_Delete{Delete: true}, Fence: 2000,
			})
		}
		c.waitArchived(2)
		for _, to := range []string{"noon", "again"} {
			if to == "again" { // restore into an existing empty bucket
				c.createBucket(&pb.Bucket{Name: to, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LINEAR})
			}
			c.restoreAndWait(3, &pb.RestoreBucketRequest{Bucket: "stock", AtMs: at.UnixMilli(), To: to})
			c.wantContents(4, to, want)
			c.checkWritesAfterRestore(to, resent)
		}
	})
}

// checkWritesAfterRestore checks linearizable writes to a restored bucket. resent is a request that was first
// sent before the restore.
func (c *cluster) checkWritesAfterRestore(bucket string, resent *pb.ChangeRequest) {
	c.t.Helper()
	if got := c.lookUpBucket(0, bucket).GetConflict(); got != pb.ConflictPolicy_CONFLICT_POLICY_LINEAR {
		c.t.Errorf("%s is restored as %v", bucket, got)
	}
	put := func(value string) *pb.ChangeRequest {
		return &pb.ChangeRequest{Bucket: bucket, Key: key("k0001", ""), Action: &pb.ChangeRequest_Put{Put: []byte(value)}}
	}
	stale := put("stale")
	stale.Fence, stale.RequestId = 999, requestID()
	if resp, err := c.tryChange(1, stale); err != nil || resp.GetRefused() != pb.Reason_REASON_STALE_TOKEN {
		c.t.Errorf("fencing token that was stale before the restore: %v, %v", resp, err)
	}
	next := put("next")
	next.Condition = &pb.Condition{Is: &pb.Condition_Value{Value: []byte("k0001")}}
	c.mustChange(2, next)
	c.put(3, &pb.PutRequest{Bucket: bucket, Key: key("k0001", ""), Value: []byte("put")})
	if got := valuesOf(c.get(4, &pb.GetRequest{Bucket: bucket, Key: key("k0001", "")}).GetVersions()); !slices.Equal(got, []string{"put"}) {
		c.t.Errorf("after changes %s has %q", bucket, got)
	}
	// The restored bucket does not know the outcome of a request from before the restore. A retry
	// must not apply it twice.
	resent.Bucket, resent.Again = bucket, true
	_, err := c.tryChange(0, resent)
	wantReason(c.t, "a request from before the restore", err, pb.Reason_REASON_REQUEST_TOO_OLD)
}

func (c *cluster) tryChange(at int, req *pb.ChangeRequest) (*pb.ChangeResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return c.KV(at).Change(ctx, req)
}
