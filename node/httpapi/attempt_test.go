package httpapi

import (
	"testing"
	"time"

	"github.com/starling-db/starling/internal/testcluster"
)

// Only a declared retry spares a write that began after it, which shows that the header reaches the node.
func TestAttemptHeader(t *testing.T) {
	c := newCaller(t, testcluster.New(t, testcluster.Options{Nodes: 1, API: New}), nil)
	const item = " default/items/k"
	for attempt, status := range map[string]int{"retry": 200, "first": 404} {
		id := newUUIDv7(time.Now().Add(-time.Second))
		c.do("PUT"+item, "later").want(200)
		c.do("DELETE"+item, "", "Idempotency-Key", id, "Starling-Attempt", attempt).want(200)
		c.do("GET"+item, "").want(status)
	}
	c.do("PUT"+item, "v", "Starling-Attempt", "retry").want(400, "reason=INVALID_ARGUMENT")
	c.do("PUT"+item, "v", append(newIdempotencyKey(), "Starling-Attempt", "2")...).want(400, "reason=INVALID_ARGUMENT")
	c.do("GET"+item, "", "Starling-Attempt", "first").want(400, "reason=INVALID_ARGUMENT")
}
