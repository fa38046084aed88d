package integration

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/check/converged"
	"github.com/starling-db/starling/test/history"
)

// TestExcusedRequestIDWithoutHint shows correct behavior. An owner misses a retry that only adds its ID to the
// winning version. The next attempt still has no effect, even if that owner coordinates it.
func TestExcusedRequestIDWithoutHint(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.HintBytesPerTarget, cfg.RepairInterval = 1, 5*time.Second
		}})
		c.createBucket(&pb.Bucket{Name: "last", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		k := key("item", "")
		wantExcused := func(want int) {
			t.Helper()
			final := history.FinalState{Key: history.Key{Bucket: "last"}}
			for i := range 3 {
				state := c.replicaState(i, "last", k)
				final.Copies = append(final.Copies, history.ReplicaState{Owner: true, State: causal.AppendState(nil, state.WithoutWatermarks())})
			}
			run := &history.Run{
				Buckets: map[string]history.Bucket{"last": {Policy: history.LWW}},
				Finals:  []history.FinalState{final}, Coverage: new(history.Coverage),
			}
			if v := converged.Check(run); len(v) > 0 || run.Coverage.Excused[converged.Name][converged.UnhintedRequestID] != want {
				t.Fatalf("want %d excused owners, got %v and %v", want, v, run.Coverage)
			}
			if run.Finals[0].CopiesPrecedeRead = true; len(converged.Check(run)) != want {
				t.Error("the difference is also excused if no hint can have been lost")
			}
		}
		db := c.Client()
		id, err := db.NewRequestID()
		must(t, err)
		retry := &pb.PutRequest{Bucket: "last", Key: k, Value: []byte("old"), RequestId: id[:]}
		retry.Options = &pb.WriteOptions{W: levelOne}
		c.Isolate(0)
		c.put(0, retry)
		time.Sleep(time.Millisecond)
		c.put(1, &pb.PutRequest{Bucket: "last", Key: k, Value: []byte("new")})
		c.Heal()
		time.Sleep(15 * time.Second)
		c.checkValues(0, "last", k, "new")
		c.Stop(2)
		retry.Options, retry.Attempt = nil, pb.Attempt_ATTEMPT_RETRY
		c.put(0, retry)
		c.Start(2)
		time.Sleep(15 * time.Second)
		wantExcused(1)
		c.put(2, retry)
		c.checkValues(2, "last", k, "new")
		wantExcused(0)
	})
}
