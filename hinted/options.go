// Package hinted implements hinted handoff: it delivers writes that this node stored for owners
// that were unreachable.
//
// Package storage stores the hints, as one record per item with the set of owners that lack it, so
// a hint and its item cannot diverge. This package replays them. A hint's target is the owner that
// missed the write. As soon as a target is up, a Replayer sends that target's hints oldest first,
// throttled to protect foreground traffic. A hint is deleted once the target has acknowledged it
// durably, provided that the item has not changed since it was sent. Hints never expire, because a
// hint may be a copy that counted toward a write quorum.
package hinted

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Store is the subset of *storage.HintStore that replay uses.
type Store interface {
	Stats() []storage.HintStats
	// List returns up to limit of a target's hints, oldest first. If after is not nil, the list
	// starts after that hint.
	List(target storage.NodeID, after *storage.Hint, limit int) ([]storage.Hint, error)
	// Prefetch reads the items of the first n hints, which fit in maxBytes, and attaches them to the hints.
	Prefetch(ctx context.Context, hints []storage.Hint, maxBytes int) (n int)
	// ItemState returns the current state of a hint's item, and whether the hint is still pending.
	ItemState(ctx context.Context, h storage.Hint) (causal.State, bool, error)
	// Ack deletes delivered hints, except those whose item has changed since it was sent.
	Ack(ctx context.Context, acks []storage.HintAck) (deleted []bool, errs []error)
}

// Handoff is a hint together with the current state of its item.
type Handoff struct {
	Hint  storage.Hint
	State causal.State
}

// Members provides the health and names of the nodes to which hints are delivered (the targets).
type Members interface {
	// FullyHealthy reports whether a target can be reached.
	FullyHealthy(ring.NodeID) bool
	// Responsive reports whether a target answers, even if it is too slow to be fully healthy.
	Responsive(ring.NodeID) bool
	// Name returns a node's display name, for logging.
	Name(ring.NodeID) string
}

// Sender routes and delivers hints.
type Sender interface {
	// Send delivers a batch to its target and returns one error per item, which is nil once the
	// target has merged and fsynced the item. It must return soon after ctx is done.
	//
	// If an item's owners have changed since the hint was written, Send delivers the state to the
	// current owners instead. The item's error is then nil once a quorum of those owners has the
	// state. If this node is leaving the cluster, all of them must have it.
	Send(ctx context.Context, target ring.NodeID, batch []Handoff) []error
	// IsLocalOwner reports whether this node owns the item. When an item's last hint is deleted, an
	// owner keeps the record and a fallback drops it.
	IsLocalOwner(storage.Key) bool
	// OwnersChanged reports whether the item's owners have changed since the epoch of the hinted
	// write. Such hints are sent even if their target is down: the target may no longer be an owner
	// or may never return, and the hint may have counted toward a quorum.
	OwnersChanged(storage.Hint) bool
	// RingChangedSince reports whether OwnersChanged can be true for a hint of this or a later epoch.
	RingChangedSince(epoch uint64) bool
}

// Options holds the dependencies of a Replayer.
type Options struct {
	Store   Store
	Members Members
	Sender  Sender
	// BeginPass, if set, is called before each pass over a target's hints. Its result is called if the
	// pass delivers all hints that existed then, including those that it has to keep.
	BeginPass func(target ring.NodeID) (deliveredAll func())
	// BatchItems, if not nil, raises the number of hints per batch for a target. Results below the
	// default have no effect.
	BatchItems func(target ring.NodeID) int
	// IsDiskFull, if not nil, reports whether a target rejects writes that add data. Such a target
	// receives only deletes, and its other hints wait until it has space.
	IsDiskFull func(target ring.NodeID) bool
	// Budget limits the combined send rate to all targets.
	Budget *budget.Budget
	Now    func() time.Time
	// Rand provides the jitter for retry backoff.
	Rand   *rand.Rand
	Logger *slog.Logger
}

const (
	// maxBatchItems and maxBatchBytes limit a batch. An item larger than maxBatchBytes is sent in a
	// batch of its own. See also Options.BatchItems.
	maxBatchItems = 64
	maxBatchBytes = 1 << 20
	// maxDistantBatchBytes replaces maxBatchBytes if Options.BatchItems raises the number of hints. The
	// link is idle for one or two round trips after each batch.
	maxDistantBatchBytes = 4 << 20
	// maxAckItems limits the items that are locked together to delete their hints.
	maxAckItems = 512
	// maxConcurrentTargets limits the number of targets that receive hints concurrently.
	maxConcurrentTargets = 4
	// pollInterval is how often the store is checked for hints to replay.
	pollInterval = time.Second
	// A pass for a full target reads all of its hints to find the deletes. The next one starts after
	// fullTargetPauseFactor times its duration, and no sooner than after minFullTargetPause.
	fullTargetPauseFactor, minFullTargetPause = 10, 5 * time.Second
	// The backoff for a failing target doubles from backoffMin to backoffMax. Jitter shortens it by
	// up to half, and [Replayer.Wake] cancels it.
	backoffMin, backoffMax = 100 * time.Millisecond, 10 * time.Second
)
