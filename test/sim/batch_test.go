package sim

import (
	"slices"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestUndeclaredBatchSeeds runs random faults against a last-write-wins bucket whose batches come through a proxy.
// The bucket's other sessions are as in any plan, so most of them declare their attempts.
func TestUndeclaredBatchSeeds(t *testing.T) {
	long.Test(t)
	const bucket = "last"
	all := runSeeds(t, *numSeedsFlag, func(p *Plan) bool { return p.hasBucket(bucket) }, func(p *Plan) {
		p.Buckets = slices.DeleteFunc(p.Buckets, func(b Bucket) bool { return b.Policy != history.LWW && b.Name != "default" })
		p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool { return s.Bucket != bucket || s.UseBatches })
		p.addBatchSessions(p.rng("undeclared batches"))
		p.Sessions = slices.DeleteFunc(p.Sessions, func(s Session) bool { return s.Bucket != bucket })
		for i := range p.Sessions {
			if s := &p.Sessions[i]; s.UseBatches {
				s.OmitsAttempt, s.MaxBatchDelay = true, 1200*time.Millisecond
			}
		}
		p.chooseClientClocks(p.rng("client clocks"))
	})
	minimums{
		seeds: numSampleSeeds, judged: map[string]int{"lww": 5000}, reached: map[string]int{pathBatchWrite: 700},
	}.check(t, all)
}

// rejectWrites returns a tap that counts batches, and makes the given nodes reject replicated
// writes. It also blocks anti-entropy and hinted handoff.
func rejectWrites(counts *batchCounts, nodes ...int) tap {
	return func(m message) tapAction {
		counts.count(m)
		for _, node := range nodes {
			if matchRequests(-1, node, "Write")(m) || matchRequests(-1, -1, antiEntropyKinds...)(m) {
				return failRequest
			}
		}
		return deliver
	}
}

// TestBatchWriteNeedsQuorum verifies that a strict batched write fails if only its coordinator
// stores it.
func TestBatchWriteNeedsQuorum(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, counts := new(switchableTap), new(batchCounts)
		r := newScriptedCluster(t, 0, w.dispatch, func(*cluster) {})
		k := r.put("item")
		owners := r.owners(k)
		w.set(rejectWrites(counts, owners[1], owners[2]))
		resp, err := r.c.kv(owners[0]).BatchPut(t.Context(), &pb.BatchPutRequest{
			Bucket: "default", Options: &pb.WriteOptions{W: replicaCountLevel(2), Mode: quorumMode(true)},
			Items: []*pb.BatchPutItem{{Key: &pb.ItemKey{PartitionKey: k.Partition}, Value: []byte("new")}},
		})
		r.must(err)
		if resp.GetResults()[0].GetError() == nil {
			t.Error("a write with W=2 was acknowledged although two of three owners rejected it")
		}
		if counts.writes.Load() == 0 {
			t.Error("the coordinator sent no WriteBatch")
		}
	})
}

// TestBatchReadComparesDigests verifies that a batched quorum read sees an acknowledged write that
// its coordinator missed.
func TestBatchReadComparesDigests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w, counts := new(switchableTap), new(batchCounts)
		r := newScriptedCluster(t, 0, w.dispatch, func(*cluster) {})
		k := r.put("item")
		owners, key := r.owners(k), &pb.ItemKey{PartitionKey: k.Partition}
		w.set(rejectWrites(counts, owners[0]))
		_, err := r.c.kv(owners[1]).Put(t.Context(), &pb.PutRequest{
			Bucket: "default", Key: key, Value: []byte("sibling"),
			Options: &pb.WriteOptions{W: replicaCountLevel(2), Mode: quorumMode(true)},
		})
		r.must(err)
		resp, err := r.c.kv(owners[0]).BatchGet(t.Context(), &pb.BatchGetRequest{
			Bucket: "default", Keys: []*pb.ItemKey{key},
			Options: &pb.ReadOptions{R: replicaCountLevel(2), Mode: quorumMode(true)},
		})
		got, err := itemResult(resp.GetResults(), 0, err)
		r.must(err)
		if n := len(got.GetOk().GetVersions()); n != 2 {
			t.Errorf("a read with R=2 returned %d versions, want both acknowledged siblings", n)
		}
		if counts.reads.Load() == 0 {
			t.Error("the coordinator sent no ReadDigests")
		}
	})
}
