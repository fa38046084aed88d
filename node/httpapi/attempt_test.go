package httpapi

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Both attempts delete the value, although the client's clock is slow. If an item has no newer version, only a
// retry marks its request ID, which shows that the header reaches the node.
func TestAttemptHeader(t *testing.T) {
	cluster := testcluster.New(t, testcluster.Options{Nodes: 1, API: New})
	c := newCaller(t, cluster, nil)
	const item = " default/items/k"
	for attempt, wantsMark := range map[string]bool{"retry": true, "first": false} {
		deleteWithOldID := func(item string) {
			id := newUUIDv7(time.Now().Add(-time.Second))
			c.do("DELETE"+item, "", "Idempotency-Key", id, "Starling-Attempt", attempt).want(200)
		}
		c.do("PUT"+item, "v").want(200)
		deleteWithOldID(item)
		c.do("GET"+item, "").want(404)

		deleteWithOldID(" default/items/" + attempt)
		key := storage.Key{Bucket: metadata.BucketID("default", 1), Partition: []byte(attempt)}
		key.Token = uint64(ring.TokenOf(key.Bucket, key.Partition))
		state, err := cluster.Node(0).Store().Get(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		if got := state.IsMarked(state.Versions[0].RequestID); got != wantsMark {
			t.Errorf("%s: marked is %t, want %t", attempt, got, wantsMark)
		}
	}
	c.do("PUT"+item, "v", "Starling-Attempt", "retry").want(400, "reason=INVALID_ARGUMENT")
	c.do("PUT"+item, "v", append(newIdempotencyKey(), "Starling-Attempt", "2")...).want(400, "reason=INVALID_ARGUMENT")
	c.do("GET"+item, "", "Starling-Attempt", "first").want(400, "reason=INVALID_ARGUMENT")
}
