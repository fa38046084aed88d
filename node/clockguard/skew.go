package clockguard

import (
	"fmt"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// Members is the view of the cluster that SkewTracker uses.
type Members interface {
	Snapshot() *metadata.Snapshot
	Alive(ring.NodeID) bool
}

// SkewTracker tracks how far each member's clock is ahead of this node's. A node that disagrees
// with the majority has the wrong clock and must not create versions, whose timestamps could lie in
// the future.
type SkewTracker struct {
	clock   *causal.Clock
	members Members

	mu      sync.Mutex
	offsets map[ring.NodeID]time.Duration // how far each member's clock is ahead of the local one
}

// NewSkewTracker returns a SkewTracker without recorded offsets.
func NewSkewTracker(clock *causal.Clock, members Members) *SkewTracker {
	return &SkewTracker{clock: clock, members: members, offsets: make(map[ring.NodeID]time.Duration)}
}

// RecordOffset records the clock offset of a member. It ignores non-members.
func (s *SkewTracker) RecordOffset(id ring.NodeID, ahead time.Duration) {
	if !s.members.Snapshot().IsMember(id) {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.offsets[id] = ahead
}

// RecordPeerWallTime estimates and records a member's clock offset, given the wall time in its ping
// reply. The estimate can be off by half the round-trip time. A slow reply is therefore ignored if
// that error could change whether the offset exceeds the allowed maximum.
func (s *SkewTracker) RecordPeerWallTime(id ring.NodeID, wall time.Time, roundTrip time.Duration) {
	limit, uncertainty := s.clock.MaxOffset(), roundTrip/2
	ahead := wall.Sub(s.clock.WallTime().Add(-uncertainty))
	if roundTrip < limit/2 || ahead.Abs()+uncertainty <= limit || ahead.Abs()-uncertainty > limit {
		s.RecordOffset(id, ahead)
	}
}

// NumOffsets returns the number of members with a recorded offset.
func (s *SkewTracker) NumOffsets() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.offsets)
}

// Reset discards all recorded offsets.
func (s *SkewTracker) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.offsets)
}

// ClockProblem returns the reason why this node's clock cannot be trusted, or "" if it can. The
// clock is considered wrong if a majority of the compared nodes differ from it by more than the
// maximum offset. This node counts as one of those nodes, and agrees with itself.
func (s *SkewTracker) ClockProblem() string {
	ahead, disagree, votes := s.compareClocks()
	if 2*disagree <= votes+1 {
		return localClockProblem(s.clock)
	}
	return fmt.Sprintf("its clock differs by %v from the clocks of %d of %d nodes "+
		"(the maximum allowed offset is %v); correct the clock on this machine",
		ahead.Round(time.Millisecond), disagree, votes, s.clock.MaxOffset())
}

// compareClocks compares this node's clock with those of the live members. votes is the number of
// members compared, and disagree is the number whose clocks differ by more than the maximum offset.
// ahead is how far this node is ahead of one disagreeing member (negative if it is behind).
func (s *SkewTracker) compareClocks() (ahead time.Duration, disagree, votes int) {
	limit := s.clock.MaxOffset()
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, d := range s.offsets {
		if !s.members.Alive(id) {
			continue
		}
		votes++
		if d > limit || d < -limit {
			disagree++
			ahead = -d
		}
	}
	return ahead, disagree, votes
}

// StartupClockProblem is like ClockProblem, but has a stricter limit on how far the hybrid clock
// may be ahead of the wall clock. A restarted node's hybrid clock resumes at its persisted upper
// bound (see Guard), and the node must wait for the wall clock to catch up.
func (s *SkewTracker) StartupClockProblem() string {
	if reason := s.ClockProblem(); reason != "" {
		return reason
	}
	if ahead := s.clock.AheadOfWallTime(); ahead > s.clock.MaxOffset() {
		return clockBehindReason(ahead)
	}
	return ""
}

// localClockProblem returns a reason if the wall clock is far behind the hybrid clock, or "".
func localClockProblem(clock *causal.Clock) string {
	if ahead := clock.AheadOfWallTime(); ahead > 2*clock.MaxOffset() {
		return clockBehindReason(ahead.Round(time.Millisecond))
	}
	return ""
}

func clockBehindReason(behind time.Duration) string {
	return fmt.Sprintf(
		"the node is waiting for its clock to catch up: the system clock is %v behind the hybrid logical clock", behind)
}
