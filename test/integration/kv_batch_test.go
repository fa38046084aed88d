package integration

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/testcluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// ownerFault makes an owner unreachable before the failure detector can notice, so that the next
// batch is sent to it.
type ownerFault string

const (
	ownerCrashed     ownerFault = "crashed"
	ownerPartitioned ownerFault = "partitioned"
)

func (f ownerFault) inject(c *cluster, node int) {
	if f == ownerCrashed {
		c.Crash(node)
	} else {
		c.Isolate(node)
	}
}

// healAndCheckHandoff ends the fault, and checks that hinted handoff brings the node all keys.
func (f ownerFault) healAndCheckHandoff(t *testing.T, c *cluster, node int, keys []*pb.ItemKey) {
	t.Helper()
	c.Eventually("the reachable nodes hold a hint for every key", func() bool {
		hints := 0
		for i := range c.Size() {
			if i != node {
				for _, h := range c.Node(i).Store().HintStore().Stats() {
					hints += int(h.Items)
				}
			}
		}
		return hints >= len(keys)
	})
	if c.Heal(); f == ownerCrashed {
		c.startAndWaitReady(node)
	}
	c.waitHintsDrained()
	wantReplicaValues(t, c.Node(node), keys, "v")
}

// forEachOwnerFault runs test in a new cluster for each fault, which affects node 1. The keys are
// owned by nodes 0 and 1.
func forEachOwnerFault(t *testing.T, nodes int, test func(*testing.T, *cluster, ownerFault, []*pb.ItemKey)) {
	t.Parallel()
	for _, fault := range []ownerFault{ownerCrashed, ownerPartitioned} {
		t.Run(string(fault), func(t *testing.T) {
			if fault == ownerPartitioned {
				long.Test(t) // waits for requests to time out
			}
			testcluster.Test(t, func(t *testing.T) {
				c := newCluster(t, testcluster.Options{Nodes: nodes})
				keys := slices.DeleteFunc(numberedKeys("k", 50), func(k *pb.ItemKey) bool {
					owners, _ := c.Owners("", k.GetPartitionKey())
					return !slices.Contains(owners, 0) || !slices.Contains(owners, 1)
				})
				c.Eventually("node 0 coordinates batches", func() bool { // only the batch path sets only_version
					probe := key(string(keys[0].GetPartitionKey()), time.Now().String())
					req := newBatchPutRequest([]*pb.ItemKey{probe}, "v", &pb.WriteOptions{W: levelAll})
					resp, _ := c.KV(0).BatchPut(t.Context(), req)
					return len(resp.GetResults()) == 1 && resp.GetResults()[0].GetOk().GetOnlyVersion()
				})
				fault.inject(c, 1)
				test(t, c, fault, keys)
			})
		})
	}
}

func TestBatchPutReachesQuorumWithoutAnOwner(t *testing.T) {
	forEachOwnerFault(t, 3, func(t *testing.T, c *cluster, fault ownerFault, keys []*pb.ItemKey) {
		mustBatchPut(t, c.KV(0), newBatchPutRequest(keys, "v", &pb.WriteOptions{W: levelQuorum}))
		wantBatchGet(t, c.KV(0), keys, levelQuorum, "v")
		fault.healAndCheckHandoff(t, c, 1, keys)
	})
}

func TestSloppyBatchPutUsesFallback(t *testing.T) {
	forEachOwnerFault(t, 4, func(t *testing.T, c *cluster, fault ownerFault, keys []*pb.ItemKey) {
		sloppy := &pb.WriteOptions{W: consistencyReplicas(3), Mode: pb.QuorumMode_QUORUM_MODE_SLOPPY}
		for _, r := range mustBatchPut(t, c.KV(0), newBatchPutRequest(keys, "v", sloppy)) {
			if r.GetAcknowledged() != 3 || r.GetFallbacks() != 1 || r.GetVersions() != 1 || r.GetOnlyVersion() {
				t.Fatalf("got %v, want one version, acknowledged by two owners and a fallback", r)
			}
			if r.GetRepeated() {
				t.Fatalf("got %v, but the client sent the write only once", r)
			}
		}
		fault.healAndCheckHandoff(t, c, 1, keys)
	})
}

// A write that missed its quorum but is stored on some replicas must report OUTCOME_UNKNOWN,
// because a rejection guarantees that the write had no effect.
func TestStrictBatchPutReportsUnknownOutcome(t *testing.T) {
	forEachOwnerFault(t, 3, func(t *testing.T, c *cluster, _ ownerFault, keys []*pb.ItemKey) {
		strict := &pb.WriteOptions{W: levelAll, Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
		resp, err := c.KV(0).BatchPut(t.Context(), newBatchPutRequest(keys, "v", strict))
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range resp.GetResults() {
			err := status.ErrorProto(r.GetError())
			if reasonOf(err) == "QUORUM_UNAVAILABLE" { // the failure detector was faster than the batch
				wantReplicaValues(t, c.Node(0), keys[i:i+1])
				continue
			}
			wantReason(t, "item", err, pb.Reason_REASON_OUTCOME_UNKNOWN)
			wantReplicaValues(t, c.Node(0), keys[i:i+1], "v")
		}
	})
}
