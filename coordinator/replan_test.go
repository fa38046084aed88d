package coordinator

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// staleEpochRebalance is a rebalance in which some nodes still have the previous epoch.
type staleEpochRebalance struct {
	*fakeRebalance
	stable, joint *ring.Epoch
}

func newStaleEpochRebalance(t *testing.T, late func(m *fakeRebalance) []*fakeNode) *staleEpochRebalance {
	t.Helper()
	m := &staleEpochRebalance{fakeRebalance: newFakeRebalance(t, 8, 5, 2, 1)}
	m.stable = ring.Genesis(m.from)
	var err error
	if m.joint, err = m.stable.Begin(m.to); err != nil {
		t.Fatal(err)
	}
	m.epoch = m.joint
	for _, n := range late(m.fakeRebalance) {
		n.setEpoch(m.stable)
	}
	return m
}

// remainingOwner selects an owner in both layouts, which tests use as the coordinator with a stale
// epoch.
func remainingOwner(m *fakeRebalance) []*fakeNode { return m.both[:1] }

// A coordinator with a stale epoch is rejected, fetches the current epoch and replans. Its reply
// reflects the quorums of the current epoch.
func TestRequestsAreReplanned(t *testing.T) {
	t.Run("put", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			m := newStaleEpochRebalance(t, remainingOwner)
			res := put(t, m.both[0], m.write(1))
			synctest.Wait()
			if base, next := holders(m.base, m.item, "b"), holders(m.next, m.item, "b"); base != 3 || next != 3 {
				t.Errorf("%d old owners and %d next ones hold it", base, next)
			}
			if len(res.State.Versions) != 1 || m.both[0].epochFetches != 1 || m.both[0].currentEpoch() != m.joint {
				t.Errorf("%d versions, %d epoch fetches: %v", len(res.State.Versions), m.both[0].epochFetches, m.both[0].currentEpoch().Number)
			}
		})
	})
	t.Run("get and page", func(t *testing.T) {
		for _, read := range []string{"get", "page"} {
			bubble(t, func(t *testing.T) {
				m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode { return slices.Concat(m.both, nodesExcept(m.base, m.next)) })
				// All old owners but one miss the rebalance. Only that one and the new owners have
				// the later writes.
				told := nodesExcept(m.base, m.next)[0]
				told.setEpoch(m.joint)
				state := createVersionOn(causal.State{}, 9, 2000, write(1, "v", causal.Past{}))
				for _, n := range append(nodesExcept(m.next, m.base), told) {
					n.merge(m.item, state, ring.NodeID{})
				}
				by := m.both[0]
				by.mu.Lock()
				by.health[nodesExcept(m.base, m.next)[1].id] = Down // force a read from the up-to-date owner
				by.mu.Unlock()
				var items int
				var err error
				if read == "get" {
					var got GetResult
					got, err = by.coord.Get(t.Context(), m.read())
					items = len(got.State.Versions)
				} else {
					var page Page
					page, err = by.coord.Range(t.Context(), m.page(true))
					items = len(page.Items)
				}
				if err != nil || items != 1 || by.epochFetches == 0 {
					t.Errorf("%s: %d, %v; %d epoch fetches", read, items, err, by.epochFetches)
				}
			})
		}
	})
}

// The ring changes while a write's messages are in flight.
func TestRebalanceStartsDuringWrite(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode { return slices.Collect(maps.Values(m.nodes)) })
		for _, n := range m.nodes {
			n.delay = 20 * time.Millisecond
		}
		time.AfterFunc(10*time.Millisecond, func() {
			for _, n := range m.nodes {
				if n != m.both[0] {
					n.setEpoch(m.joint)
				}
			}
		})
		put(t, m.both[0], m.write(1))
		if next := holders(m.next, m.item, "b"); next < 2 || m.both[0].epochFetches == 0 {
			t.Errorf("acknowledged with %d of the next owners; %d epoch fetches", next, m.both[0].epochFetches)
		}
	})
}

// A coordinator stops replanning when it is no longer an owner or cannot get a newer epoch. A put
// that has already created a version then reports an unknown outcome.
func TestReplanningEnds(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode { return nodesExcept(m.base, m.next)[:1] })
		committed, err := m.joint.Commit()
		if err != nil {
			t.Fatal(err)
		}
		m.epoch = committed
		by := nodesExcept(m.base, m.next)[0]
		_, err = by.coord.Put(t.Context(), m.write(1))
		if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, ErrNotCoordinator) {
			t.Errorf("put by a former owner: %v", err)
		}
	})
	bubble(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, remainingOwner)
		by := m.both[0]
		unlearnt := 0
		by.coord.cluster.(*fakeView).fetchEpoch = func(context.Context, ring.NodeID, uint64) error { unlearnt++; return errDown }
		if _, err := by.coord.Put(t.Context(), m.write(1)); !errors.Is(err, ErrOutcomeUnknown) || unlearnt != 1 {
			t.Errorf("put whose epoch fetch fails: %v, after %d tries", err, unlearnt)
		}
		// A fetch that succeeds without advancing the epoch is not repeated.
		by.coord.cluster.(*fakeView).fetchEpoch = func(context.Context, ring.NodeID, uint64) error { unlearnt++; return nil }
		if _, err := by.coord.Get(t.Context(), m.read()); !errors.Is(err, ErrTooFewResponses) || unlearnt != 2 {
			t.Errorf("get whose epoch fetch returns no newer epoch: %v, after %d tries", err, unlearnt)
		}
	})
}

// WriteToOwners needs W owners in each layout and does not use fallbacks.
func TestRestore(t *testing.T) {
	state := createVersionOn(causal.State{}, 9, 2000, write(1, "v", causal.Past{}))
	request := func(m *fakeRebalance) WriteToOwnersRequest {
		return WriteToOwnersRequest{W: 2, WriteRequest: WriteRequest{Item: m.item, Group: 3, State: state}}
	}
	for name, c := range map[string]struct {
		lost func(m *fakeRebalance) []*fakeNode
		want bool
	}{
		"all": {func(*fakeRebalance) []*fakeNode { return nil }, true},
		"one of each": {func(m *fakeRebalance) []*fakeNode {
			return []*fakeNode{nodesExcept(m.base, m.next)[0], nodesExcept(m.next, m.base)[0]}
		}, true},
		"two of the old":       {func(m *fakeRebalance) []*fakeNode { return nodesExcept(m.base, m.next) }, false},
		"two of the next":      {func(m *fakeRebalance) []*fakeNode { return nodesExcept(m.next, m.base) }, false},
		"the one that stays":   {remainingOwner, true},
		"that and one of each": {func(m *fakeRebalance) []*fakeNode { return []*fakeNode{m.both[0], nodesExcept(m.next, m.base)[0]} }, false},
	} {
		for _, known := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				bubble(t, func(t *testing.T) {
					m := newFakeRebalance(t, 12, 6, 3, 1)
					for _, n := range c.lost(m) {
						n.down = true
						if known {
							m.setHealth(n.id, Down)
						}
					}
					holder := m.nodes[m.ids[0]]
					err := holder.coord.WriteToOwners(t.Context(), request(m))
					if c.want != (err == nil) || err != nil && !errors.Is(err, ErrOutcomeUnknown) {
						t.Errorf("%v, want success %v", err, c.want)
					}
					stays := holders(m.base, m.item, "v") >= 2 && holders(m.next, m.item, "v") >= 2
					if stays != c.want {
						t.Errorf("%d and %d hold it", holders(m.base, m.item, "v"), holders(m.next, m.item, "v"))
					}
				})
			})
		}
	}
	t.Run("replanned", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			m := newStaleEpochRebalance(t, remainingOwner)
			if err := m.both[0].coord.WriteToOwners(t.Context(), request(m.fakeRebalance)); err != nil ||
				holders(m.next, m.item, "v") != 3 {
				t.Errorf("%v; %d next owners hold it", err, holders(m.next, m.item, "v"))
			}
		})
	})
	t.Run("deadline", func(t *testing.T) {
		bubble(t, func(t *testing.T) {
			m := newFakeRebalance(t, 8, 5, 2, 1)
			for _, n := range m.next {
				n.silent = true
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			begun := time.Now()
			err := m.base[0].coord.WriteToOwners(ctx, request(m))
			if took := time.Since(begun); !errors.Is(err, ErrOutcomeUnknown) || took != time.Second {
				t.Errorf("%v, after %v", err, took)
			}
		})
	})
}
