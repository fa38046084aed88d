package integration

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

// A connection carries at most 1,000 streams. More waits than that must hold up neither other calls nor each other.
func TestWaitsLeaveStreamsForOtherCalls(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 1})
		ctx, cl, k := t.Context(), c.Client(client.MaxTries(1)), client.NewKey("job", "")
		_, _, err := cl.CreateBucket(ctx, client.Bucket{Name: "jobs", Conflict: client.ConflictLinearizable, N: 1})
		must(t, err)
		var waits sync.WaitGroup
		defer waits.Wait()
		wait := func(k client.Key, timeout time.Duration) error {
			version, err := cl.WaitChange(ctx, "jobs", k, client.Dot{}, client.Timeout(timeout))
			if err == nil && (version == nil || string(version.Value) != "done") {
				return fmt.Errorf("got %v, want the new value", version)
			}
			return err
		}
		errs := make([]error, 1100)
		for i := range errs {
			waits.Go(func() { errs[i] = wait(k, time.Minute) })
		}
		time.Sleep(100 * time.Millisecond) // all waits have begun

		other := client.NewKey("other", "")
		actions := []client.Action{client.ItemRef{Bucket: "jobs", Key: other}.Put([]byte("done"))}
		if _, err := cl.Transactions().Write(ctx, actions, client.Timeout(200*time.Millisecond)); err != nil {
			t.Errorf("a transaction beside the waits: %v", err)
		}
		if err := wait(other, 200*time.Millisecond); err != nil {
			t.Errorf("one more wait: %v", err)
		}
		_, err = cl.Set(ctx, "jobs", k, []byte("done"))
		must(t, err)
		waits.Wait()
		for _, err := range errs {
			must(t, err)
		}
	})
}
