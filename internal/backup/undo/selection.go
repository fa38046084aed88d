package undo

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/storage/extsort"
)

// This file finds the transactions of which an undo selects only some writes.
//
// A transaction's record cannot tell, because it drops its list of items when the last one is unlocked, and
// the log keeps only the last state of each second. The items can: each has the attempt ID in its lock, as
// the request ID of its version, or among the request IDs that the version replaced. The check therefore
// reads the window's log of every linearizable bucket, and joins the writes by attempt ID. If an item evicts the
// ID within the same second, the log also has its last state before the eviction.

// attemptFact is what the archive shows about a transaction attempt.
type attemptFact byte

const (
	factCommitted     attemptFact = iota
	factBeforeWindow              // the attempt took effect before the window, although it ended in it
	factSelectedWrite             // it wrote a selected item in the window
	factLateWrite                 // it wrote a selected item after the window
	factOtherKey                  // it wrote an item of the bucket that is not selected
	factOtherBucket               // it wrote an item of another bucket
	numFacts
)

const (
	// attemptSortBytes is the size of the sort buffer of an attemptJoin.
	attemptSortBytes = 8 << 20
	// numRecentFacts is the size of attemptJoin.recent.
	numRecentFacts = 1 << 18
	// maxNamedExclusions limits splitTransactions.exclusions.
	maxNamedExclusions = 10
)

// attemptJoin groups facts by attempt ID with an external sort. It is safe for concurrent use. A nil
// attemptJoin ignores all facts.
type attemptJoin struct {
	sorter *extsort.Sorter
	// selected holds the attempts that have a factSelectedWrite.
	selected *keyFilter
	// recent is a direct-mapped cache of the hashes of added facts. Successive states of an item repeat
	// hundreds of request IDs, which would otherwise multiply the size of the temporary files.
	recent []atomic.Uint64
}

func (j *job) newAttemptJoin(dir string) (*attemptJoin, error) {
	sorter, err := extsort.NewSorterSize(j.FS, dir, attemptSortBytes)
	if err != nil {
		return nil, err
	}
	return &attemptJoin{sorter: sorter, selected: newKeyFilter(), recent: make([]atomic.Uint64, numRecentFacts)}, nil
}

// add records a fact. bucket is the ID of the other bucket for factOtherBucket, and otherwise 0.
func (a *attemptJoin) add(attempt causal.RequestID, fact attemptFact, bucket uint64) error {
	if a == nil {
		return nil
	}
	value := binary.BigEndian.AppendUint64([]byte{byte(fact)}, bucket)
	hash := maphash.Bytes(a.selected.seed, slices.Concat(attempt[:], value))
	if a.recent[hash%numRecentFacts].Swap(hash) == hash {
		return nil
	}
	if fact == factSelectedWrite {
		a.selected.add(attempt[:])
	}
	return a.sorter.Add(attempt[:], value)
}

// forEachAttempt calls visit for each request in an item's state that may be in the given set of
// transaction attempts. at is the time that decides whether the write is in the undo's window.
func forEachAttempt(s causal.State, among *keyFilter, visit func(id causal.RequestID, at causal.HLC) error) error {
	if len(s.Versions) == 0 {
		return nil
	}
	if restore.HasPendingWrite(s) && among.mayContain(s.Lock().Attempt[:]) {
		if err := visit(s.Lock().Attempt, s.Transaction().Changed); err != nil {
			return err
		}
	}
	v := &s.Versions[0]
	for _, id := range append(slices.Clip(v.Past.Replaced()), v.RequestID) {
		if !among.mayContain(id[:]) {
			continue
		}
		if err := visit(id, v.Dot.HLC); err != nil {
			return err
		}
	}
	return nil
}

// addSelectedWrites records the transactions that wrote a selected item, whose state s is from the given
// archived view.
func (c *historyCollector) addSelectedWrites(from recordSource, s causal.State) error {
	if c.attempts == nil {
		return nil
	}
	if from == sourceAtStart {
		s = s.WithoutLock() // applyCommittedLocks reports the lock's write if it had committed
	}
	return forEachAttempt(s, c.committedAttempts, func(id causal.RequestID, at causal.HLC) error {
		switch {
		case from == sourceAtStart:
			return c.attempts.add(id, factBeforeWindow, 0)
		case from == sourceInWindow && at <= c.rules.windowStart:
			return nil // a lock or a rejected request has put an earlier write in the log
		case at > c.rules.windowEnd:
			return c.attempts.add(id, factLateWrite, 0)
		}
		return c.attempts.add(id, factSelectedWrite, 0)
	})
}

// addRecord records a committed attempt. items is the list in its record, if it still has one.
func (c *historyCollector) addRecord(attempt causal.RequestID, items []*peerpb.TransactionRecord_Item) error {
	// An item that is locked throughout the window is not in the window's log, so the list must stand in
	// for the log. Later attempts do not use it, because it includes the items that they only checked.
	if attempt.Millis() <= c.rules.windowStart.Millis()+c.Clock.MaxOffset().Milliseconds() {
		for _, item := range items {
			a := item.GetAddress()
			key := causal.ItemKey{Bucket: a.GetBucketId(), Partition: a.GetPartitionKey(), Sort: a.GetSortKey()}
			if err := c.addIfExcluded(attempt, key); err != nil {
				return err
			}
		}
	}
	return c.attempts.add(attempt, factCommitted, 0)
}

// addIfExcluded records an attempt's write of an item, unless the undo selects that item.
func (c *historyCollector) addIfExcluded(attempt causal.RequestID, key causal.ItemKey) error {
	switch {
	case key.Bucket != c.Bucket.ID:
		return c.attempts.add(attempt, factOtherBucket, key.Bucket)
	case !bytes.HasPrefix(key.Partition, c.Prefix) || !c.Window.Scope.Includes(key):
		return c.attempts.add(attempt, factOtherKey, 0)
	}
	return nil
}

// addExcludedWrites records the writes that the selected items' transactions made to other items. It ignores
// dropped buckets, whose writes no longer have any effect.
func (c *historyCollector) addExcludedWrites(ctx context.Context, snap *metadata.Snapshot) error {
	selectsAllKeys := len(c.Prefix) == 0 && c.Window.Scope.IsWholeBucket()
	for _, b := range snap.Buckets() {
		if b.Policy != causal.Linear || b.Internal || b.ID == c.Bucket.ID && selectsAllKeys {
			continue
		}
		cut, err := c.Window.AllWritesDuring(ctx, b)
		if err == nil {
			_, err = cut.ReadWithFallback(ctx, func(cut *history.ConsistentCut) error {
				return cut.ForEachItem(ctx, func(key []byte, s causal.State) error {
					return c.addExcludedWritesOfItem(b.ID, key, s)
				})
			})
		}
		if err != nil {
			return fmt.Errorf("failed to check for transactions that also wrote bucket %q: %w", b.Name, err)
		}
	}
	return nil
}

func (c *historyCollector) addExcludedWritesOfItem(bucket uint64, key []byte, s causal.State) error {
	item, err := storage.ParseItemKey(bucket, key)
	if err != nil {
		return err
	}
	return forEachAttempt(s, c.attempts.selected, func(id causal.RequestID, _ causal.HLC) error {
		return c.addIfExcluded(id, item)
	})
}

// splitTransactions describes the transactions of which an undo selects only some writes.
type splitTransactions struct {
	count int64
	// exclusions says where the other writes are, in phrases such as "outside the selected keys".
	exclusions []string
}

func (s splitTransactions) String() string {
	return fmt.Sprintf("%d of the transactions also wrote %s", s.count,
		strings.Join(slices.Sorted(slices.Values(s.exclusions)), " or "))
}

// findSplitTransactions must be called after collect. It finds none if the undo allows a partial result.
func (c *historyCollector) findSplitTransactions(ctx context.Context) (split splitTransactions, err error) {
	if c.attempts == nil || !c.attempts.selected.nonEmpty.Load() {
		return split, nil
	}
	snap := c.Metadata.Snapshot()
	if err := c.addExcludedWrites(ctx, snap); err != nil {
		return split, err
	}
	var has [numFacts]bool
	var exclusions []string
	addFact := func(value []byte) error {
		fact := attemptFact(value[0])
		has[fact] = true
		if text := describeExclusion(snap, fact, binary.BigEndian.Uint64(value[1:])); text != "" {
			exclusions = appendExclusions(exclusions, text)
		}
		return nil
	}
	err = c.attempts.sorter.ForEachSorted(ctx, addFact, func([]byte) error {
		if has[factCommitted] && has[factSelectedWrite] && !has[factBeforeWindow] && len(exclusions) > 0 {
			split.count++
			split.exclusions = appendExclusions(split.exclusions, exclusions...)
		}
		has, exclusions = [numFacts]bool{}, nil
		return nil
	})
	return split, err
}

// describeExclusion returns "" unless the fact is a write that the undo would leave in effect.
func describeExclusion(snap *metadata.Snapshot, fact attemptFact, bucket uint64) string {
	switch fact {
	case factLateWrite:
		return "after the end of the window (use a whole second)"
	case factOtherKey:
		return "outside the selected keys"
	case factOtherBucket:
		if b, exists := snap.BucketByID(bucket); exists {
			return fmt.Sprintf("in bucket %q", b.Name)
		}
	}
	return ""
}

// appendExclusions appends the texts that list lacks, as long as it has room.
func appendExclusions(list []string, texts ...string) []string {
	for _, text := range texts {
		if len(list) < maxNamedExclusions && !slices.Contains(list, text) {
			list = append(list, text)
		}
	}
	return list
}
