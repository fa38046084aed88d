package client_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// With five nodes, some locks are forwarded. A repeated commit reports the original results.
func TestCommitReportsResultsOfAdds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openClient(t, startCluster(t, 5))
		f := newPartitionFixture(t, c, client.ConflictLinearizable)
		item := func(i int) client.ItemRef {
			return client.ItemRef{Bucket: f.bucket, Key: client.NewKey(fmt.Sprint(i), "")}
		}
		actions := []client.Action{item(0).Put([]byte("7"))}
		for i := 1; i < 10; i++ {
			actions = append(actions, item(i).Add(int64(-i)))
		}
		for _, round := range []int{1, 2, 1} {
			commit, err := c.Transactions().WithToken(fmt.Sprint(round)).Write(t.Context(), actions)
			noError(t, err)
			for i := range actions {
				if n, ok := commit.Number(i); ok != (i > 0) || n != int64(-i*round) {
					t.Errorf("round %d, action %d: got %d, %v", round, i, n, ok)
				}
			}
			time.Sleep(10 * time.Second) // lets the record reach its last phase
		}
	})
}
