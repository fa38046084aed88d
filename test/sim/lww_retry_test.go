package sim

import (
	"cmp"
	"crypto/rand"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/history"
)

// lwwRetryCase describes how a node misses a write and its successors, and then receives a retry of
// that write.
type lwwRetryCase struct {
	partition   bool          // the node is cut off instead of crashing
	stillCutOff bool          // the retry arrives during the partition, at W = 1
	delay       time.Duration // of that retry
	batch       bool
	laterWrites int
	want        string
	wantReason  string // of the retry's error, if it is refused
}

// TestLateLWWRetry also pins the exceptions in docs/reference/edge-cases.md.
func TestLateLWWRetry(t *testing.T) {
	for name, tc := range map[string]lwwRetryCase{
		"after a restart":    {laterWrites: 1, want: "new"},
		"after a partition":  {partition: true, laterWrites: 1, want: "new"},
		"in a batch":         {batch: true, laterWrites: 1, want: "new"},
		"after 64 writes":    {laterWrites: 64, want: "new"},
		"after 65 writes":    {laterWrites: 65, want: "new", wantReason: "REQUEST_TOO_OLD"},
		"during a partition": {partition: true, stillCutOff: true, laterWrites: 1, want: "old"},
		"during a partition, expired": {
			partition: true, stillCutOff: true, delay: causal.PromiseLifetime, laterWrites: 1, want: "new",
			wantReason: "REQUEST_TOO_OLD",
		},
	} {
		t.Run(name, func(t *testing.T) { bubble.Test(t, tc.run) })
	}
}

func (tc lwwRetryCase) run(t *testing.T) {
	r := newScriptedClusterOfSize(t, 3, 0, nil, func(c *cluster) {
		for _, m := range c.members {
			m.cfg.RepairInterval = 0
		}
	})
	made, err := r.c.admin(0).CreateBucket(t.Context(), &pb.CreateBucketRequest{
		Bucket: &pb.Bucket{Name: "last", N: 3, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW},
	})
	r.must(err)
	r.bucketID = made.GetBucket().GetId()
	time.Sleep(5 * time.Second)
	tc.setOutage(r, true)

	id := tc.storeWrites(r, r.key("k"))
	key := &pb.ItemKey{PartitionKey: []byte("k")}
	old := &pb.PutRequest{Bucket: "last", Key: key, Value: []byte("old"), RequestId: id[:]}
	if tc.stillCutOff {
		old.Options = &pb.WriteOptions{W: &pb.Consistency{Kind: &pb.Consistency_Replicas{Replicas: 1}}}
		time.Sleep(tc.delay)
		err = tc.retry(r, old)
		tc.setOutage(r, false)
	} else {
		tc.setOutage(r, false)
		err = tc.retry(r, old)
	}
	if reasonOf(err) != tc.wantReason || (err == nil) != (tc.wantReason == "") {
		t.Errorf("the retry returned %v, want the reason %q", err, tc.wantReason)
	}
	got, err := r.c.kv(0).Get(t.Context(), &pb.GetRequest{Bucket: "last", Key: key})
	r.must(err)
	if value := string(got.GetVersions()[0].GetValue()); value != tc.want {
		t.Errorf("got %q, want %q", value, tc.want)
	}
}

// storeWrites stores a write and its successors on nodes 1 and 2, and returns the first write's ID.
// It stores no hints, so the retry always arrives before hinted handoff could repair node 0.
func (tc lwwRetryCase) storeWrites(r *scriptedCluster, k storage.Key) (first causal.RequestID) {
	var state causal.State
	for i := range 1 + tc.laterWrites {
		id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
		r.must(err)
		w := causal.Write{RequestID: id, Value: []byte("new")}
		if i == 0 {
			first = id
			w.Value = []byte("old")
		}
		state, _ = causal.Mint(causal.LastWriteWins, state, 1, causal.NewHLC(id.Millis(), 0), w)
		time.Sleep(time.Millisecond)
	}
	for _, node := range []int{1, 2} {
		merge := storage.MergeRequest{Key: k, Policy: causal.LastWriteWins, State: state, Sync: true}
		r.must(r.store(node).Merge(r.Context(), []storage.MergeRequest{merge})[0])
	}
	return first
}

// setOutage begins or ends the outage of node 0, and waits until the nodes have noticed.
func (tc lwwRetryCase) setOutage(r *scriptedCluster, down bool) {
	switch {
	case tc.partition:
		r.setPartitioned(0, 1, down)
		r.setPartitioned(0, 2, down)
	case down:
		r.c.crash(0, 0)
	default:
		r.must(r.c.start(0))
	}
	time.Sleep(40 * time.Second)
}

func (tc lwwRetryCase) retry(r *scriptedCluster, put *pb.PutRequest) error {
	if !tc.batch {
		_, err := r.c.kv(0).Put(r.Context(), put)
		return err
	}
	resp, err := r.c.kv(0).BatchPut(r.Context(), &pb.BatchPutRequest{
		Bucket: put.Bucket, Items: []*pb.BatchPutItem{{Key: put.Key, Value: put.Value, RequestId: put.RequestId}},
	})
	for _, result := range resp.GetResults() {
		err = cmp.Or(err, status.ErrorProto(result.GetError()))
	}
	return err
}

// TestDelayedBatchLookup delays the answers to the lookup of an undeclared batch.
func TestDelayedBatchLookup(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRetryRun(t, 1, lwwPolicy, history.Tally{})
		r.usesBatches = true
		r.delayLookup(100 * time.Millisecond)
	})
}
