package scenario

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/test/long"
)

// TestHotKeyDuringOutage reports how many calls fail while 20 clients with default settings overwrite one item,
// and its coordinator is gone for ten minutes. They write about 1,500 times per second around the start of the
// outage, and ten times per second afterward.
func TestHotKeyDuringOutage(t *testing.T) {
	long.Test(t)
	for _, policy := range []client.Conflict{client.ConflictSiblings, client.ConflictLWW, client.ConflictMerge} {
		for name, fault := range map[string]func(*testcluster.Cluster, int){
			"crash": (*testcluster.Cluster).Crash, "partition": (*testcluster.Cluster).Isolate,
		} {
			t.Run(policy.String()+"/"+name, func(t *testing.T) {
				testcluster.Test(t, func(t *testing.T) { writeHotKeyDuring(t, policy, fault) })
			})
		}
	}
}

func writeHotKeyDuring(t *testing.T, policy client.Conflict, fault func(*testcluster.Cluster, int)) {
	c := testcluster.New(t, testcluster.Options{Nodes: 3})
	if _, _, err := c.Client().CreateBucket(t.Context(), client.Bucket{Name: "hot", Conflict: policy}); err != nil {
		t.Fatal(err)
	}
	c.SetDistance([]int{0}, []int{1, 2}, 2*time.Millisecond)
	c.SetDistance([]int{1}, []int{2}, 2*time.Millisecond)
	time.Sleep(5 * time.Second)
	var calls, failures, retries atomic.Int64
	var clients sync.WaitGroup
	start := time.Now()
	for i := range 20 {
		db := c.Client()
		clients.Go(func() {
			time.Sleep(time.Duration(i) * 650 * time.Microsecond)
			for pause := 8 * time.Millisecond; time.Since(start) < 10*time.Minute; time.Sleep(pause) {
				calls.Add(1)
				if _, err := db.Set(t.Context(), "hot", client.NewKey("k", "e"), nil); err != nil && failures.Add(1) == 1 {
					t.Log(err)
				}
				if time.Since(start) > 2*time.Second {
					pause = 2 * time.Second
				}
			}
			retries.Add(int64(db.Stats().Retries))
		})
	}
	time.Sleep(300 * time.Millisecond)
	owners, _ := c.Owners("hot", []byte("k"))
	fault(c, owners[0])
	clients.Wait()
	t.Logf("%d of %d calls failed, after %d retries", failures.Load(), calls.Load(), retries.Load())
	if retries.Load() == 0 {
		t.Error("no call was retried")
	}
	if failures.Load()*1000 > calls.Load() {
		t.Error("more than 0.1% of the calls failed")
	}
}
