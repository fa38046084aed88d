package storage

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Sleeping in fake time stands for the processor time of a callback.
func TestBacklogOfCallbacksRunsInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commits = 2000
		s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.MemTableBytes = 16 << 20 })
		// A commit whose callback blocks holds back all later ones until their callbacks are registered.
		registered := make(chan struct{})
		s.engine.syncQueue <- &inFlightCommit{
			batch: s.engine.newBatch(), done: make(chan struct{}), callbacks: []func(error){func(error) { <-registered }},
		}
		synctest.Wait()
		var calls atomic.Int64
		for i := range commits {
			_, c, err := s.Put(t.Context(), PutRequest{Key: testKey(fmt.Sprint(i), ""), Write: s.newWrite("v"), Sync: true})
			must(t, err)
			c.OnDone(func(err error) {
				if !c.IsDurable() {
					t.Errorf("commit %d is not durable in its callback: %v", i, err)
				}
				time.Sleep(time.Microsecond)
				calls.Add(1)
			})
		}
		close(registered)
		time.Sleep(commits * time.Microsecond / 4)
		if n := calls.Load(); n != commits {
			t.Errorf("%d of %d callbacks ran in a quarter of their total time", n, commits)
		}
	})
}
