package integration

import (
	"crypto/rand"
	"time"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A put is retried after another client has read and overwritten its value. The context in the
// retry's reply must not let the first writer overwrite a value that it has never seen.
func testRetriedPutContext(c *cluster) {
	c.t.Helper()
	k := key("repeated", "")
	id, err := causal.NewRequestID(time.Now().UnixMilli(), rand.Reader)
	if err != nil {
		c.t.Fatal(err)
	}
	// Write to all owners, so that any later coordinator sees the write.
	everywhere := &pb.WriteOptions{W: levelAll, Mode: pb.QuorumMode_QUORUM_MODE_STRICT}
	mine := &pb.PutRequest{Key: k, Value: []byte("mine"), RequestId: id[:], Options: everywhere}
	c.put(0, mine)
	if again := c.put(1, mine); !again.GetRepeated() || len(again.GetContext()) == 0 {
		c.t.Errorf("a retried put that is still the only version must return its context: %v", again)
	}
	got := c.checkValues(1, "", k, "mine")
	c.put(2, &pb.PutRequest{Key: k, Value: []byte("theirs"), Context: got.GetContext(), Options: everywhere})
	again := c.put(0, mine)
	if !again.GetRepeated() {
		c.t.Fatalf("the retry counts as a new write: %v", again)
	}
	next := c.put(0, &pb.PutRequest{Key: k, Value: []byte("my next"), Context: again.GetContext()})
	if next.GetVersions() != 2 {
		c.t.Errorf("the item has %d versions", next.GetVersions())
	}
	c.checkValues(3, "", k, "theirs", "my next")
}
