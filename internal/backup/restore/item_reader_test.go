package restore

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/starling-db/starling/internal/rpcerr"
)

func TestItemReadsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := NewItemReader(nil)
		ctx, cancel := context.WithCancel(t.Context())
		var running, rejected atomic.Int64
		block := func(int) error {
			running.Add(1)
			<-ctx.Done()
			return nil
		}
		for i, user := range []string{"a", "b", "c"} {
			for range maxItemReadsOfUser + 1 {
				go func() {
					if errors.As(r.inSlot(ctx, user, block), new(*rpcerr.Fault)) {
						rejected.Add(1)
					}
				}()
			}
			synctest.Wait()
			if users := int64(i + 1); running.Load() != min(2*users, maxItemReads) || rejected.Load() != users {
				t.Errorf("with %d users, %d queries run and %d were rejected", users, running.Load(), rejected.Load())
			}
		}
		cancel()
		synctest.Wait()
		if len(r.users) != 0 || len(r.slots) != maxItemReads {
			t.Errorf("%d users and %d free slots remain", len(r.users), len(r.slots))
		}
	})
}
