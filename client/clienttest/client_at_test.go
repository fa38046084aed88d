package clienttest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/clienttest"
)

func TestClientAtReachesOnlyItsSide(t *testing.T) {
	longParallelTest(t)
	cluster := clienttest.Start(t, clienttest.Options{})
	owners := cluster.Owners(bucket, key.Partition)
	minority := cluster.ClientAt(owners[2])
	seen := client.WithContext(put(t, minority, "before", client.W(client.All)).Context)

	cluster.Partition(owners[:2])
	cluster.Settle()
	majority := cluster.ClientAt(owners[0])
	put(t, majority, "majority", seen)
	put(t, minority, "minority", seen, client.W(client.One))
	for range 6 { // reads rotate among the owners
		mustGet(t, minority, "minority", client.R(client.One))
		mustGet(t, majority, "majority")
	}
	if _, err := minority.Get(timeoutContext(t), bucket, key, client.Strict()); !errors.Is(err, client.ErrQuorum) {
		t.Errorf("got %v for a quorum read on the minority side, want ErrQuorum", err)
	}

	cluster.Heal()
	cluster.Settle()
	cluster.Stop(owners[2])
	for ctx := timeoutContext(t); ; time.Sleep(10 * time.Millisecond) {
		_, err := minority.Get(ctx, bucket, key)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			t.Fatalf("the client does not reach the other nodes after Heal: %v", err)
		}
	}
	cluster.Partition(owners[:2]) // the clients must close despite blocked links
}
