package growth

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// TestCostFollowsWork measures DescribeTable while the nodes have cached the size of every bucket.
// Here another bucket has changed, so a node that reported its size would have to sample its items.
func TestDescribeTableReadsNoOtherBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		conn, err := Connect(t.Context(), startInMemory(t))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		describe := operation("DescribeTable", `{"TableName":"table"}`, `"ItemCount":0`)
		describe.before = sequence(
			dynamoDB("CreateTable", plainTable("table"), ""),
			createBucket("other", client.ConflictLWW), put("other", liveKeys(200)), wait(3*time.Second),
		)
		f := &fixture{Conn: conn}
		cost, err := f.trial(t.Context(), describe, 1)
		if err != nil {
			t.Fatal(err)
		}
		if cost.Examined > describe.noise().Examined {
			t.Errorf("describing an empty table costs %v", cost)
		}
	})
}
