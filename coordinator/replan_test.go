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

func newStaleEpochRebalance(t *testing.T, staleNodes func(m *fakeRebalance) []*fakeNode) *staleEpochRebalance {
	t.Helper()
	m := &staleEpochRebalance{fakeRebalance: newFakeRebalance(t, 8, 5, 2, 1)}
	m.stable = ring.Genesis(m.baseLayout)
	var err error
	if m.joint, err = m.stable.Begin(m.nextLayout); err != nil {
		t.Fatal(err)
	}
	m.epoch = m.joint
	for _, n := range staleNodes(m.fakeRebalance) {
		n.setEpoch(m.stable)
	}
	return m
}

// remainingOwner selects an owner in both layouts, which tests use as the coordinator with a stale
// epoch.
func remainingOwner(m *fakeRebalance) []*fakeNode { return m.commonOwners[:1] }

// A coordinator with a stale epoch is rejected, fetches the current epoch and replans. Its reply
// reflects the quorums of the current epoch.
func TestRequestsAreReplanned(t *testing.T) {
	t.Run("put", func(t *testing.T) {
		withFakeTime(t, func(t *testing.T) {
			m := newStaleEpochRebalance(t, remainingOwner)
			res := mustPut(t, m.commonOwners[0], m.putRequest(1))
			synctest.Wait()
			if base, next := countHolders(m.baseOwners, m.item, "b"),
				countHolders(m.nextOwners, m.item, "b"); base != 3 || next != 3 {
				t.Errorf("%d old owners and %d next ones hold it", base, next)
			}
			if len(res.State.Versions) != 1 || m.commonOwners[0].epochFetches != 1 ||
				m.commonOwners[0].currentEpoch() != m.joint {
				t.Errorf("%d versions, %d epoch fetches: %v",
					len(res.State.Versions), m.commonOwners[0].epochFetches, m.commonOwners[0].currentEpoch().Number)
			}
		})
	})
	t.Run("get and page", func(t *testing.T) {
		for _, read := range []string{"get", "page"} {
			withFakeTime(t, func(t *testing.T) {
				m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode {
					return slices.Concat(m.commonOwners, nodesExcept(m.baseOwners, m.nextOwners))
				})
				// All old owners but one miss the rebalance. Only that one and the new owners have
				// the later writes.
				upToDate := nodesExcept(m.baseOwners, m.nextOwners)[0]
				upToDate.setEpoch(m.joint)
				state := createVersionOn(causal.State{}, 9, 2000, testWrite(1, "v", causal.Past{}))
				for _, n := range append(nodesExcept(m.nextOwners, m.baseOwners), upToDate) {
					n.merge(m.item, state, ring.NodeID{})
				}
				coordNode := m.commonOwners[0]
				coordNode.mu.Lock()
				// Force a read from the up-to-date owner.
				coordNode.health[nodesExcept(m.baseOwners, m.nextOwners)[1].id] = Down
				coordNode.mu.Unlock()
				var items int
				var err error
				if read == "get" {
					var got GetResult
					got, err = coordNode.coord.Get(t.Context(), m.getRequest())
					items = len(got.State.Versions)
				} else {
					var page Page
					page, err = coordNode.coord.Range(t.Context(), m.pageRequest(true))
					items = len(page.Items)
				}
				if err != nil || items != 1 || coordNode.epochFetches == 0 {
					t.Errorf("%s: %d, %v; %d epoch fetches", read, items, err, coordNode.epochFetches)
				}
			})
		}
	})
}

// The ring changes while a write's messages are in flight.
func TestRebalanceStartsDuringWrite(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode { return slices.Collect(maps.Values(m.nodes)) })
		for _, n := range m.nodes {
			n.delay = 20 * time.Millisecond
		}
		time.AfterFunc(10*time.Millisecond, func() {
			for _, n := range m.nodes {
				if n != m.commonOwners[0] {
					n.setEpoch(m.joint)
				}
			}
		})
		mustPut(t, m.commonOwners[0], m.putRequest(1))
		if next := countHolders(m.nextOwners, m.item, "b"); next < 2 || m.commonOwners[0].epochFetches == 0 {
			t.Errorf("acknowledged with %d of the next owners; %d epoch fetches", next, m.commonOwners[0].epochFetches)
		}
	})
}

// A coordinator stops replanning when it is no longer an owner or cannot get a newer epoch. A put
// that has already created a version then reports an unknown outcome.
func TestReplanningTerminates(t *testing.T) {
	withFakeTime(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, func(m *fakeRebalance) []*fakeNode {
			return nodesExcept(m.baseOwners, m.nextOwners)[:1]
		})
		committed, err := m.joint.Commit()
		if err != nil {
			t.Fatal(err)
		}
		m.epoch = committed
		coordNode := nodesExcept(m.baseOwners, m.nextOwners)[0]
		_, err = coordNode.coord.Put(t.Context(), m.putRequest(1))
		if !errors.Is(err, ErrOutcomeUnknown) || !errors.Is(err, ErrNotCoordinator) {
			t.Errorf("put by a former owner: %v", err)
		}
	})
	withFakeTime(t, func(t *testing.T) {
		m := newStaleEpochRebalance(t, remainingOwner)
		coordNode := m.commonOwners[0]
		fetches := 0
		coordNode.coord.cluster.(*fakeClusterView).fetchEpoch = func(context.Context, ring.NodeID, uint64) error {
			fetches++
			return errDown
		}
		if _, err := coordNode.coord.Put(t.Context(), m.putRequest(1)); !errors.Is(err, ErrOutcomeUnknown) ||
			fetches != 1 {
			t.Errorf("put whose epoch fetch fails: %v, after %d tries", err, fetches)
		}
		// A fetch that succeeds without advancing the epoch is not repeated.
		coordNode.coord.cluster.(*fakeClusterView).fetchEpoch = func(context.Context, ring.NodeID, uint64) error {
			fetches++
			return nil
		}
		if _, err := coordNode.coord.Get(t.Context(), m.getRequest()); !errors.Is(err, ErrTooFewResponses) ||
			fetches != 2 {
			t.Errorf("get whose epoch fetch returns no newer epoch: %v, after %d tries", err, fetches)
		}
	})
}

// WriteToOwners needs W owners in each layout and does not use fallbacks.
func TestWriteToOwnersDuringRebalance(t *testing.T) {
	state := createVersionOn(causal.State{}, 9, 2000, testWrite(1, "v", causal.Past{}))
	request := func(m *fakeRebalance) WriteToOwnersRequest {
		return WriteToOwnersRequest{W: 2, WriteRequest: WriteRequest{Item: m.item, Group: 3, State: state}}
	}
	for name, c := range map[string]struct {
		lost func(m *fakeRebalance) []*fakeNode
		want bool
	}{
		"all": {func(*fakeRebalance) []*fakeNode { return nil }, true},
		"one of each": {func(m *fakeRebalance) []*fakeNode {
			return []*fakeNode{nodesExcept(m.baseOwners, m.nextOwners)[0], nodesExcept(m.nextOwners, m.baseOwners)[0]}
		}, true},
		"two of the old": {
			func(m *fakeRebalance) []*fakeNode { return nodesExcept(m.baseOwners, m.nextOwners) }, false,
		},
		"two of the next": {
			func(m *fakeRebalance) []*fakeNode { return nodesExcept(m.nextOwners, m.baseOwners) }, false,
		},
		"the one that stays": {remainingOwner, true},
		"that and one of each": {func(m *fakeRebalance) []*fakeNode {
			return []*fakeNode{m.commonOwners[0], nodesExcept(m.nextOwners, m.baseOwners)[0]}
		}, false},
	} {
		for _, knownDown := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				withFakeTime(t, func(t *testing.T) {
					m := newFakeRebalance(t, 12, 6, 3, 1)
					for _, n := range c.lost(m) {
						n.down = true
						if knownDown {
							m.setHealth(n.id, Down)
						}
					}
					holder := m.nodes[m.ids[0]]
					err := holder.coord.WriteToOwners(t.Context(), request(m))
					if c.want != (err == nil) || err != nil && !errors.Is(err, ErrOutcomeUnknown) {
						t.Errorf("%v, want success %v", err, c.want)
					}
					hasQuorums := countHolders(m.baseOwners, m.item, "v") >= 2 &&
						countHolders(m.nextOwners, m.item, "v") >= 2
					if hasQuorums != c.want {
						t.Errorf("%d and %d hold it",
							countHolders(m.baseOwners, m.item, "v"), countHolders(m.nextOwners, m.item, "v"))
					}
				})
			})
		}
	}
	t.Run("replanned", func(t *testing.T) {
		withFakeTime(t, func(t *testing.T) {
			m := newStaleEpochRebalance(t, remainingOwner)
			if err := m.commonOwners[0].coord.WriteToOwners(t.Context(), request(m.fakeRebalance)); err != nil ||
				countHolders(m.nextOwners, m.item, "v") != 3 {
				t.Errorf("%v; %d next owners hold it", err, countHolders(m.nextOwners, m.item, "v"))
			}
		})
	})
	t.Run("deadline", func(t *testing.T) {
		withFakeTime(t, func(t *testing.T) {
			m := newFakeRebalance(t, 8, 5, 2, 1)
			for _, n := range m.nextOwners {
				n.unresponsive = true
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			begun := time.Now()
			err := m.baseOwners[0].coord.WriteToOwners(ctx, request(m))
			if took := time.Since(begun); !errors.Is(err, ErrOutcomeUnknown) || took != time.Second {
				t.Errorf("%v, after %v", err, took)
			}
		})
	})
}
