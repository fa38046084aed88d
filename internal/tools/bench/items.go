package bench

import (
	"fmt"
	"sync"
)

// itemsPerPartitionKey is the approximate number of items per partition key in a workload that uses
// sort keys (see Workload.UsesSortKeys).
const itemsPerPartitionKey = 1000

// KeySpace is the key space of a benchmark run. It identifies items by numbers, starting at 0, and
// maps those numbers to keys. It is safe for concurrent use.
type KeySpace struct {
	numPreloaded uint64 // number of items written before the run starts
	useSortKeys  bool
	// runSuffix is appended to the keys of inserted items, to make them unique to this run.
	runSuffix []byte

	mu sync.Mutex
	// nextItem is the item number that the next insert gets. numStored is the lowest item number
	// whose insert has not ended, so the workload may read all items below it.
	nextItem, numStored uint64
	// ackedOutOfOrder holds the item numbers above numStored whose inserts have already ended.
	ackedOutOfOrder map[uint64]bool
}

// NewKeySpace returns a key space with the given number of preloaded items, at least 1. If grouped
// is set, about itemsPerPartitionKey items share each partition key and have sort keys. run is
// appended to the keys of inserted items, so that different runs insert different keys.
func NewKeySpace(loaded uint64, grouped bool, run uint64) (*KeySpace, error) {
	if loaded == 0 {
		return nil, fmt.Errorf("a benchmark needs at least one item")
	}
	return &KeySpace{
		numPreloaded: loaded, useSortKeys: grouped, runSuffix: fmt.Appendf(nil, "-%016x", run),
		nextItem: loaded, numStored: loaded, ackedOutOfOrder: make(map[uint64]bool),
	}, nil
}

// NumPreloaded returns the number of preloaded items.
func (s *KeySpace) NumPreloaded() uint64 { return s.numPreloaded }

// NumStored returns the lowest item number whose insert has not ended. Each item with a lower
// number was preloaded, or its insert has succeeded or failed.
func (s *KeySpace) NumStored() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.numStored
}

// allocateInsert allocates an item number. The caller must call ackInsert when the insert ends.
func (s *KeySpace) allocateInsert() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.nextItem++
	return s.nextItem - 1
}

// ackInsert records that an insert has ended. A failed insert counts as well, although reads of its
// item will miss. Otherwise numStored would never advance past that item, and no later item would
// be read, which would change the workload.
func (s *KeySpace) ackInsert(item uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ackedOutOfOrder[item] = true
	for s.ackedOutOfOrder[s.numStored] {
		delete(s.ackedOutOfOrder, s.numStored)
		s.numStored++
	}
}

// Key is the key of an item.
type Key struct {
	// Partition is the partition key. Sort is the sort key, and is empty unless the workload uses
	// sort keys.
	Partition, Sort []byte
}

// Key returns the key of an item. The caller owns the bytes.
func (s *KeySpace) Key(item uint64) Key {
	name := fmt.Appendf(nil, "item%016x", fnvHash(item))
	if item >= s.numPreloaded {
		name = append(name, s.runSuffix...)
	}
	if !s.useSortKeys {
		return Key{Partition: name}
	}
	groups := (s.numPreloaded + itemsPerPartitionKey - 1) / itemsPerPartitionKey
	// Derive the partition key from the item number, not from the hash in the sort key. Otherwise
	// each partition key would hold a contiguous range of the sort keys.
	return Key{Partition: fmt.Appendf(nil, "group%016x", fnvHash(item%groups)), Sort: name}
}
