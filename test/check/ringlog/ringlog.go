// Package ringlog derives the periods in which items changed owners (history.OwnerChange) from
// periodic observations of a cluster. The simulation and chaos runs supply the observations. A
// missing observation only lengthens a period, so checkers stay sound while nodes are unreachable.
package ringlog

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the log in history.Coverage.
const Name = "ringlog"

const (
	notObserved    history.Excuse = "ring not observed"
	neverConfirmed history.Excuse = "end of owner change not observed"
)

// Observation is a snapshot of the ring state on all nodes that can serve a request, now or after a
// restart. An observer that cannot inspect one of those nodes must discard the observation.
type Observation struct {
	// Start and End bound the time at which the nodes were inspected, on the clock of the history.
	Start, End time.Duration
	// Epoch is the newest ring epoch that any node knows. Oldest is the epoch number of the node
	// that lags the most.
	Epoch  *ring.Epoch
	Oldest uint64
	// IsStreaming reports whether an owner may still lack data of a partition of Epoch.
	IsStreaming func(owner ring.NodeID, partition, group int) bool
	// HasHints reports whether any node holds a hint.
	HasHints bool
}

// Log is a sequence of observations in time order. The cluster is at epoch 0 at time 0.
type Log []Observation

const (
	// minConfirmations is the number of consecutive observations needed to conclude that streaming or
	// hinted handoff has finished. One is not enough, because an observation is not atomic and a
	// node reports its progress asynchronously.
	minConfirmations = 2
	// maxHintDelay bounds the time between the reply to a write and its last hint. It exceeds the time
	// for which a coordinator waits for late acknowledgements (linger in package coordinator).
	maxHintDelay = 5 * time.Second
)

// OwnerChanges returns the owner changes that overlap the operations on each partition key of a run.
// bucketIDs maps the names of the run's buckets to their ids.
//
// It counts each partition key in run.Coverage. A key is excused if the log cannot bound a period,
// which then weakens the checks of the key's items until the end of the run.
func (l Log) OwnerChanges(run *history.Run, bucketIDs map[string]uint64) []history.OwnerChange {
	type span struct{ start, end time.Duration }
	spans := map[history.Key]span{}
	for i := range run.Ops {
		op := &run.Ops[i]
		key := history.Key{Bucket: op.Key.Bucket, Partition: op.Key.Partition}
		s, ok := spans[key]
		if !ok {
			s.start = op.Start
		}
		spans[key] = span{min(s.start, op.Start), max(s.end, op.End)}
	}
	var out []history.OwnerChange
	tally := run.Coverage.Tally(Name)
	for _, key := range slices.SortedFunc(maps.Keys(spans), func(a, b history.Key) int {
		return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Partition, b.Partition))
	}) {
		id, b, excuse := bucketIDs[key.Bucket], run.Buckets[key.Bucket], history.NoExcuse
		for _, c := range l.changesOf(id, cmp.Or(b.SharedGroup, b.N), ring.TokenOf(id, []byte(key.Partition))) {
			if s := spans[key]; c.Start <= s.end && c.Streamed >= s.start {
				c.Bucket, c.Partition = key.Bucket, key.Partition
				out = append(out, c)
				if c.HintsDrainedAt == history.Never {
					excuse = neverConfirmed
				}
			}
		}
		if len(l) == 0 {
			excuse = notObserved
		}
		tally.Count(excuse, 1)
	}
	return out
}

// changesOf returns the owner changes of a token, in a bucket that was created in replication group n.
func (l Log) changesOf(bucket uint64, n int, token ring.Token) []history.OwnerChange {
	var (
		out       []history.OwnerChange
		origin    uint64        // ring.Epoch.Origin, which changes only when a commit brings new owners
		previous  time.Duration // start of the previous observation
		open      bool          // the last element of out has not ended
		committed uint64        // an epoch that includes the last commit
		confirmed int
	)
	begin := func() {
		if !open {
			out = append(out, history.OwnerChange{
				Start: previous, Streamed: history.Never, HintsDrainedAt: history.Never,
			})
		}
		open = true
	}
	for i, o := range l {
		p, group := o.Epoch.PartitionOf(token), o.Epoch.Column(bucket, n)
		if now := o.Epoch.Origin(p, group); now != origin {
			begin()
			origin, committed, confirmed = now, o.Epoch.Number, 0
		}
		previous = o.Start
		if !open {
			continue
		}
		streaming := func(owner ring.NodeID) bool { return o.IsStreaming(owner, p, group) }
		if o.Oldest < committed || slices.ContainsFunc(o.Epoch.Owners(p, group), streaming) {
			confirmed = 0
		} else if confirmed++; confirmed == minConfirmations {
			c := &out[len(out)-1]
			c.Streamed, c.HintsDrainedAt, open = o.End, l[i:].hintsDrainedAt(o.End+maxHintDelay), false
		}
	}
	begin() // the owners may have changed after the last observation
	return out
}

// hintsDrainedAt returns a time by which all hints that were stored before from had been delivered.
func (l Log) hintsDrainedAt(from time.Duration) time.Duration {
	confirmed := 0
	for _, o := range l {
		if o.Start < from || o.HasHints {
			confirmed = 0
		} else if confirmed++; confirmed == minConfirmations {
			return o.End
		}
	}
	return history.Never
}
