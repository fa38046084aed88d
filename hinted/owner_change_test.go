package hinted

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// If an item's owners have changed, its hint is redirected to the new owners even while the
// original target is down: the write may have counted toward a quorum, and the target may never
// return. Other hints wait for the target.
func TestRedirectedHintsDoNotWaitForTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var change atomic.Bool
		g := newReplayFixture(t, func(o *Options) {
			fixtureOf(o).ownersChangedFn = func(h storage.Hint) bool { return change.Load() && h.Key.Sort[0] == 'm' }
		})
		g.setDown(peer, true)
		for _, sort := range []string{"m1", "stays1", "m2", "stays2"} {
			g.addHint(peer, sort, 10)
		}
		g.startReplayer()
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := g.deliveredTo(peer); len(got) > 0 {
			t.Fatalf("sent to a target that is down: %v", got)
		}
		change.Store(true)
		g.replayer.RingChanged()
		time.Sleep(time.Second)
		synctest.Wait()
		if got := g.deliveredTo(peer); !slices.Equal(got, []string{"m1", "m2"}) {
			t.Fatalf("sent %v, want the items whose owners changed", got)
		}
		if got := g.store.HintStore().Stats(); len(got) != 1 || got[0].Items != 2 {
			t.Errorf("left: %v", got)
		}
		sends := len(g.sendTimes)
		time.Sleep(time.Minute)
		synctest.Wait()
		if len(g.sendTimes) != sends {
			t.Error("sent more although nothing has changed")
		}
		g.setDown(peer, false)
		g.replayer.Wake(peer)
		time.Sleep(time.Second)
		synctest.Wait()
		if got := g.deliveredTo(peer); !slices.Equal(got[2:], []string{"stays1", "stays2"}) {
			t.Errorf("sent %v after the target recovered", got[2:])
		}
	})
}

// A redirected hint that fails to reach a quorum is retried without another ring change.
func TestRedirectedHintsAreRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, func(o *Options) {
			fixtureOf(o).ownersChangedFn = func(storage.Hint) bool { return true }
		})
		g.setDown(peer, true)
		tries := 0
		g.deliveryErr = func(ring.NodeID, Handoff) error {
			if tries++; tries < 4 {
				return errors.New("no quorum")
			}
			return nil
		}
		g.addHint(peer, "a", 10)
		g.startReplayer()
		time.Sleep(time.Minute)
		synctest.Wait()
		if got := g.store.HintStore().Stats(); tries != 4 || len(got) > 0 {
			t.Errorf("after %d tries: %v", tries, got)
		}
	})
}

// An item that changes while its hint is redirected must be sent again, although the target stays
// down and the ring does not change again.
func TestRedirectedHintIsResentAfterItemChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, func(o *Options) {
			fixtureOf(o).ownersChangedFn = func(storage.Hint) bool { return true }
		})
		g.setDown(peer, true)
		g.addHint(peer, "a", 10)
		g.onSend = sync.OnceFunc(func() { g.addHint(peer, "a", 20) })
		g.startReplayer()
		time.Sleep(time.Minute)
		synctest.Wait()
		if sent, left := g.deliveredTo(peer), g.store.HintStore().Stats(); len(sent) != 2 || len(left) > 0 {
			t.Errorf("sent %v and kept %v, want two deliveries and no hints", sent, left)
		}
	})
}

// listCounter counts the pages of hints that are read.
type listCounter struct {
	Store
	pages atomic.Int64
}

func (c *listCounter) List(target storage.NodeID, after *storage.Hint, limit int) ([]storage.Hint, error) {
	c.pages.Add(1)
	return c.Store.List(target, after, limit)
}

func TestStartupDoesNotReadHintsForDownTarget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newReplayFixture(t, nil)
		counter := &listCounter{Store: g.opts.Store}
		g.opts.Store = counter
		g.setDown(peer, true)
		g.addHint(peer, "a", 10)
		g.startReplayer()
		time.Sleep(time.Minute)
		if n := counter.pages.Load(); n > 0 {
			t.Errorf("read %d pages although the ring has not changed", n)
		}
	})
}
