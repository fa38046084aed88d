package membership

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// TestDroppedUpdateIsRetried checks that peers learn new metadata even if memberlist silently drops
// the update, as it does when the update races with the refutation of a suspicion.
func TestDroppedUpdateIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := startPeers(t, memnet.New(memnet.Options{}), 2, false)
		defer stopPeers(peers)
		eventually(t, time.Minute, "two nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		sender, receiver := peers[0], peers[1]
		for _, drops := range []int32{1, 3} {
			time.Sleep(5 * time.Second) // earlier broadcasts finish
			var attempts atomic.Int32
			drop := func() error {
				if attempts.Add(1) <= drops {
					return errors.New("dropped")
				}
				return nil
			}
			sender.testingOnSelfAlive.Store(&drop)
			ready := !sender.ready.Load()
			sender.ready.Store(ready)
			sender.ScheduleMetaUpdate()
			eventually(t, time.Minute, "the peer sees the new metadata", func() bool {
				n, _ := receiver.Node(sender.id)
				return n.Meta.GetReady() == ready
			})
			if got := attempts.Load(); got <= drops {
				t.Errorf("the update arrived after %d attempts, but %d were to be dropped", got, drops)
			}
		}
	})
}
