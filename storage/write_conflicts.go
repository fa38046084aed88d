package storage

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
)

const (
	// maxConflictSamples is the number of conflicts that a ConflictLog retains per bucket.
	maxConflictSamples = 20
	// maxSampledKeyBytes limits the partition key and the sort key of a Conflict.
	maxSampledKeyBytes = 256
	// minDivergenceDuration is how long replicas must have differed for a conflict to count. A
	// shorter difference can arise with only one client: if the client switches coordinators, its
	// second write can overtake the replication of its first. A replica cannot distinguish that
	// from a conflict.
	minDivergenceDuration = time.Second
)

// Conflict describes a lost update: last-write-wins discarded a version in favor of a write that
// had not seen that version. In [Store.SiblingReads], it describes a read that returned siblings.
type Conflict struct {
	// Key is the item's key. If KeyTruncated is set, it holds only the first bytes of a long
	// partition key or sort key.
	Key          Key
	KeyTruncated bool
	DetectedAt   time.Time

	Discarded, Winner causal.Dot // IDs of the lost version and of the version that replaced it
	Values            int        // the number of values that a read returned; 0 for a lost update
}

// ConflictLog counts and samples the conflicts since the store was opened. It is safe for concurrent
// use.
type ConflictLog struct {
	mu       sync.Mutex
	byBucket map[uint64]bucketConflicts
}

type bucketConflicts struct {
	count   uint64     // all conflicts since Open, including those no longer in samples
	samples []Conflict // oldest first, at most one per item
}

// Conflicts returns the store's log of last-write-wins conflicts.
func (s *Store) Conflicts() *ConflictLog { return &s.conflicts }

// SiblingReads returns the log of the client reads that returned siblings. The node fills it, because
// one replica cannot tell what a read returned. The store only clears the entries of dropped buckets.
func (s *Store) SiblingReads() *ConflictLog { return &s.siblingReads }

// Count returns the number of conflicts in a bucket.
func (l *ConflictLog) Count(bucket uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byBucket[bucket].count
}

// Samples returns a bucket's latest conflicts, oldest first and at most one per item. The caller
// must not modify their keys.
func (l *ConflictLog) Samples(bucket uint64) []Conflict {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.byBucket[bucket].samples)
}

// Add records c with a copy of its key. It ignores a lost update that is already in the sample.
func (l *ConflictLog) Add(c Conflict) {
	c.KeyTruncated = max(len(c.Key.Partition), len(c.Key.Sort)) > maxSampledKeyBytes
	c.Key.Partition = bytes.Clone(c.Key.Partition[:min(len(c.Key.Partition), maxSampledKeyBytes)])
	c.Key.Sort = bytes.Clone(c.Key.Sort[:min(len(c.Key.Sort), maxSampledKeyBytes)])
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.byBucket[c.Key.Bucket]
	switch i := slices.IndexFunc(b.samples, func(o Conflict) bool { return o.Key.compare(&c.Key) == 0 }); {
	case i >= 0 && c.Values == 0 && b.samples[i].Discarded == c.Discarded:
		return
	case i >= 0:
		b.samples = slices.Delete(b.samples, i, i+1)
	case len(b.samples) == maxConflictSamples:
		b.samples = slices.Delete(b.samples, 0, 1)
	}
	if l.byBucket == nil {
		l.byBucket = make(map[uint64]bucketConflicts)
	}
	l.byBucket[c.Key.Bucket] = bucketConflicts{count: b.count + 1, samples: append(b.samples, c)}
}

func (l *ConflictLog) dropBucket(bucket uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byBucket, bucket)
}

// recordConflict adds an entry to the ConflictLog if last-write-wins discarded a concurrent write
// while merging m. The argument old is the item's record before the merge.
//
// Only the replica that created the stored version checks for a conflict. The count therefore does
// not grow with the replication factor, and ordinary replication returns after a few comparisons.
func (s *Store) recordConflict(old *record, m *MergeRequest) {
	if m.Policy != causal.LastWriteWins || len(old.state.Versions) != 1 || len(m.State.Versions) != 1 ||
		old.state.Versions[0].Dot.Actor != old.actor {
		return
	}
	clock := s.engine.clock.Load()
	if clock == nil {
		return
	}
	gcThreshold := max(s.watermarks.For(m.Group, m.Key.Token).GCThreshold, m.State.PurgeLevel)
	if c, found := detectConflict(old, m, gcThreshold, clock.WallTime()); found {
		s.conflicts.Add(c)
	}
}

// detectConflict reports whether the stored version in old and the incoming version in m conflict.
// Each state has exactly one version, and this replica created the stored one.
//
// The winner's causal history normally shows whether the winner had seen the loser. Under
// last-write-wins, that history covers at most a minute, so it is inconclusive after a longer
// network partition. Hints then provide the evidence that a replica missed the loser.
func detectConflict(old *record, m *MergeRequest, gcThreshold causal.HLC, now time.Time) (c Conflict, found bool) {
	winner, loser := &m.State.Versions[0], &old.state.Versions[0]
	localWins := loser.Dot.Compare(winner.Dot) > 0
	if localWins {
		winner, loser = loser, winner
	}
	overwrite, discarded := causal.ClassifyOverwrite(winner, loser)
	noDataLost := discarded == loser.Dot && (loser.Tombstone && winner.Tombstone || loser.Expired(winner.Dot.HLC))
	if overwrite == causal.OverwriteSeen || noDataLost || loser.Dot.HLC <= gcThreshold {
		return Conflict{}, false
	}
	overdue := causal.NewHLC(now.Add(-minDivergenceDuration).UnixMilli(), 0)
	hasOverdueHint := slices.ContainsFunc(old.hintTargets, func(t hintTarget) bool { return t.createdAt < overdue })
	switch {
	case localWins:
		// The incoming version lost. That alone is no conflict, because repair and reordered
		// messages routinely deliver stale versions. If the version arrived as a hint, however,
		// this replica had missed it. Count the conflict here, because the node that created the
		// losing version may be a fallback, which never receives the winner.
		found = m.FromHint && loser.Dot.HLC < overdue
	case overwrite == causal.OverwriteUnseen:
		found = hasOverdueHint || loser.Dot.HLC < overdue
	default:
		// The causal history does not show whether the incoming winner had seen the local version.
		// An old hint shows that some owner missed the local version, but that is normal while an
		// owner is down. Count a conflict only if the winner also arrived here late, which means
		// that replication failed in both directions.
		found = hasOverdueHint && (m.FromHint || winner.Dot.HLC < overdue)
	}
	return Conflict{Key: m.Key, DetectedAt: now, Discarded: discarded, Winner: winner.Dot}, found
}
