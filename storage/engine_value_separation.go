package storage

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// defaultValueSeparation stores large values in blob files, so that compactions move keys but not
// values.
var defaultValueSeparation = pebble.ValueSeparationPolicy{
	Enabled: true,
	// Only items and a few metadata records reach this size. Smaller values add little write
	// amplification, and separating them would cost an extra block on each uncached read.
	MinimumSize: 512,
	// This bounds the number of blob files that a scan of adjacent keys touches. A compaction that
	// would exceed the bound rewrites the values together. Keys are hashed, so every flush adds a blob
	// file to every key range, and a low bound would make most compactions copy all their values.
	MaxBlobReferenceDepth: 1000,
	// Above this fraction of obsolete values, Pebble rewrites the blob file with the most garbage.
	TargetGarbageRatio: .3,
	// Frequently overwritten values soon become garbage. Rewriting a young file would copy them
	// just before the whole file becomes obsolete.
	RewriteMinimumAge: 30 * time.Second,
}

// valueSeparation supplies Pebble's value separation policy and tracks blob file rewrites. Pebble
// runs one rewrite at a time.
type valueSeparation struct {
	policy pebble.ValueSeparationPolicy
	space  *spaceMonitor
	// blobBeingRewritten is the name of the blob file being rewritten.
	blobBeingRewritten atomic.Pointer[string]
	// pausedUntil is the time at which rewrites resume after a failed one.
	pausedUntil atomic.Pointer[time.Time]
	// isRewriting is set while a rewrite runs, and lastRewriteEnd is when the latest one ended.
	isRewriting    atomic.Bool
	lastRewriteEnd atomic.Pointer[time.Time]
	// eagerRewriteBytes is the size of the values that may still be rewritten at afterDropGarbageRatio.
	eagerRewriteBytes atomic.Int64
	pace              passPace // of those rewrites, and of the compactions before them
	// blobsVerified is set once Open has checked that no blob file is missing. No compaction starts
	// before then, because reading a missing file would make Pebble panic.
	blobsVerified atomic.Bool
}

// These garbage ratios trigger a rewrite when the disk is nearly full, and when it is full.
const (
	lowSpaceGarbageRatio = .02
	fullDiskGarbageRatio = 1. / maxRewrittenPerFreedWhenFull
)

// blobRewriteBackoff is the backoff after a failed rewrite. Pebble would retry in a tight loop.
const blobRewriteBackoff = time.Minute

// currentPolicy returns the blob file policy that Pebble should apply now. The policy reclaims
// space sooner after a drop and on a nearly full disk, and disables blob file rewrites for a while
// after one has failed.
func (s *valueSeparation) currentPolicy() pebble.ValueSeparationPolicy {
	p := s.policy
	if s.eagerRewriteBytes.Load() > 0 && s.pace.delay() == 0 {
		p.TargetGarbageRatio = min(p.TargetGarbageRatio, afterDropGarbageRatio)
	}
	if s.space != nil && s.space.isNearlyFull() {
		p.TargetGarbageRatio = min(p.TargetGarbageRatio, lowSpaceGarbageRatio)
	}
	if s.space != nil && s.space.isFull() {
		p.TargetGarbageRatio = min(p.TargetGarbageRatio, fullDiskGarbageRatio)
	}
	if s.isPaused() {
		p.TargetGarbageRatio = 1
	}
	return p
}

// checkBlobGarbage makes Pebble look for blob files to rewrite. It does so only after certain events, so an
// idle database would never reclaim their space. Closing a snapshot is such an event.
func (e *engine) checkBlobGarbage() {
	_ = dbOf(e).NewSnapshot().Close() // it can fail only if it is called twice
}

// isPaused reports whether blob file rewrites are suspended after a failure.
func (s *valueSeparation) isPaused() bool {
	until := s.pausedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// rewritesIdleFor reports whether blob file rewrites are allowed, but none has run for d.
func (s *valueSeparation) rewritesIdleFor(d time.Duration) bool {
	ended := s.lastRewriteEnd.Load()
	return !s.isPaused() && !s.isRewriting.Load() && (ended == nil || time.Since(*ended) >= d)
}

// onRewriteBegin records the input file. Pebble calls it before creating the output file.
func (s *valueSeparation) onRewriteBegin(i pebble.BlobFileRewriteInfo) {
	s.isRewriting.Store(true)
	name := i.Input.DiskFileNum.String() + blobSuffix
	s.blobBeingRewritten.Store(&name)
}

// onRewriteEnd pauses rewrites after one fails. A disk error has already failed the store (see
// disk_blobfile.go); any other error wastes space but loses no data.
func (s *valueSeparation) onRewriteEnd(i pebble.BlobFileRewriteInfo, h *health) {
	s.lastRewriteEnd.Store(new(time.Now()))
	s.isRewriting.Store(false)
	if i.Err == nil && s.eagerRewriteBytes.Load() > 0 {
		s.pace.charge(int64(i.Output.Size))
		s.eagerRewriteBytes.Add(-int64(i.Input.ValueSize))
	}
	if i.Err == nil || errors.Is(i.Err, pebble.ErrCancelledCompaction) || h.hasFailed() {
		return
	}
	pausedUntil := time.Now().Add(blobRewriteBackoff)
	s.pausedUntil.Store(&pausedUntil)
	h.logger.Error("failed to reclaim disk space from overwritten values; will retry",
		"in", blobRewriteBackoff, "error", i.Err)
}
