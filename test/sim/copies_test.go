package sim

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/starling-db/starling/storage"
)

// replicaTracker uses each store's WAL to track which disks hold each item, including the disks of
// stopped nodes. It checks that a watched item never loses a replica, unless it has more than the
// target number.
type replicaTracker struct {
	mu             sync.Mutex
	holders        map[string]map[int]bool // set of nodes, by storage key
	targetReplicas map[string]int
	peakReplicas   map[string]int // highest replica count so far, capped at targetReplicas
	violations     []string
}

func newReplicaTracker() *replicaTracker {
	return &replicaTracker{
		holders: map[string]map[int]bool{}, targetReplicas: map[string]int{}, peakReplicas: map[string]int{},
	}
}

// watch starts enforcing the invariant for an item, with a target of want replicas.
func (c *replicaTracker) watch(k storage.Key, want int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	key := string(storage.AppendKey(nil, k))
	c.targetReplicas[key] = want
	c.check(key)
}

// applyWAL applies a node's WAL entries. A replica counts from the sync of its write until its deletion
// is written, because even an unsynced deletion can survive a process crash.
func (c *replicaTracker) applyWAL(node int, entries []walEntry, synced bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	present := map[string]bool{}
	for _, w := range entries {
		switch {
		case w.key[0] != itemPrefix:
		case w.end != nil:
			for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(present)), maps.Keys(c.holders)) {
				if key >= string(w.key) && key < string(w.end) {
					present[key] = false
				}
			}
		case synced || w.deleted:
			present[string(w.key)] = !w.deleted
		}
	}
	for key, is := range present {
		c.setHolder(key, node, is)
	}
}

func (c *replicaTracker) setHolder(key string, node int, present bool) {
	if c.holders[key] == nil {
		c.holders[key] = map[int]bool{}
	}
	if c.holders[key][node] == present {
		return
	}
	c.holders[key][node] = present
	c.check(key)
}

func (c *replicaTracker) check(key string) {
	disks := c.holderNames(key)
	if n := len(disks); n < c.peakReplicas[key] {
		c.violations = append(c.violations,
			fmt.Sprintf("%q lost a replica: it was on %d disks, and is now on %v", key, c.peakReplicas[key], disks))
	}
	c.peakReplicas[key] = max(c.peakReplicas[key], min(len(disks), c.targetReplicas[key]))
}

func (c *replicaTracker) holderNames(key string) (names []string) {
	for _, node := range slices.Sorted(maps.Keys(c.holders[key])) {
		if c.holders[key][node] {
			names = append(names, nodeName(node))
		}
	}
	return names
}

// loadFromStore updates the tracked replicas of keys from a node's actual store.
func (c *replicaTracker) loadFromStore(node int, s *storage.Store, keys []storage.Key) error {
	for _, k := range keys {
		state, err := s.Get(context.Background(), k)
		if err != nil {
			return err
		}
		c.mu.Lock()
		c.setHolder(string(storage.AppendKey(nil, k)), node, len(state.Versions) > 0)
		c.mu.Unlock()
	}
	return nil
}

// forgetDisk forgets all replicas on a destroyed disk. It must be called before any item is watched.
func (c *replicaTracker) forgetDisk(node int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, on := range c.holders {
		delete(on, node)
	}
}

// verifyAgainstStore returns an error if a node's store disagrees with the state derived from its WAL.
func (c *replicaTracker) verifyAgainstStore(node int, s *storage.Store, keys []storage.Key) error {
	if err := s.SetMeta("looked at", []byte{1}); err != nil { // also syncs all earlier writes
		return err
	}
	for _, k := range keys {
		state, err := s.Get(context.Background(), k)
		if err != nil {
			return err
		}
		c.mu.Lock()
		inWAL := c.holders[string(storage.AppendKey(nil, k))][node]
		c.mu.Unlock()
		if present := len(state.Versions) > 0; present != inWAL {
			return fmt.Errorf("%s is in the store of %s: %v, but according to the WAL: %v",
				k.Partition, nodeName(node), present, inWAL)
		}
	}
	return nil
}
