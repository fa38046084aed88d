package integration

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestSessionExceptionForRetriedDelete reproduces a documented exception to monotonic reads. The two attempts of a delete
// run on both sides of a network partition, and only the first replaces the value. A session token cannot tell their
// versions apart, because it lists no causal histories. Delete the exception from the manual if this test fails.
func TestSessionExceptionForRetriedDelete(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }})
		k, token := key("k", ""), ""
		readsValue := func(at int) bool {
			reply, err := pb.NewGuaranteesClient(c.Conn(at)).Call(t.Context(), &pb.GuaranteedRequest{
				SessionToken: token,
				Request:      &pb.GuaranteedRequest_Get{Get: &pb.GetRequest{Bucket: "default", Key: k, Options: &pb.ReadOptions{R: levelOne}}},
			})
			must(t, err)
			token = reply.GetSessionToken()
			return slices.Contains(valuesOf(reply.GetGet().GetVersions()), "v")
		}
		c.split([]int{1}, []int{0, 2})
		c.put(0, &pb.PutRequest{Key: k, Value: []byte("v")})
		c.split([]int{0}, []int{2})
		id := requestID()
		for at, attempt := range []pb.Attempt{pb.Attempt_ATTEMPT_FIRST, pb.Attempt_ATTEMPT_RETRY} {
			must(t, callError(c.KV(at).Delete(t.Context(), &pb.DeleteRequest{
				Bucket: "default", Key: k, RequestId: id, Attempt: attempt,
				Options: &pb.WriteOptions{W: levelOne, R: levelOne, ExpiresMs: time.Now().UnixMilli() + 500},
			})))
			time.Sleep(time.Second)
		}
		c.RestoreLink(1, 2)
		c.RestoreLink(2, 1)
		time.Sleep(40 * time.Second)
		if first, second := readsValue(0), readsValue(2); first || !second {
			t.Errorf("the reads have found the value: %t and %t, want false and true", first, second)
		}
	})
}
