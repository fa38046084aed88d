package handoff

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/cluster"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// HintLister lists the hints that the members hold.
type HintLister interface {
	Hints(context.Context, *pb.HintsRequest) (*pb.HintsResponse, error)
}

// HintDrainCheck reports whether this node has received the hints for the writes that it missed while
// down. It is part of /readyz?settled, the probe that passes once a node has caught up. A rolling
// restart waits for this check; otherwise two owners of an item could miss the same write.
type HintDrainCheck struct {
	view      *cluster.View
	hints     HintLister
	gate      *admission.Gate
	startTime time.Duration // when the node started, on the monotonic clock
	// drained is set once all members have reported that they hold no such hints. Otherwise, one silent
	// member would fail the probes of all nodes that started recently.
	drained atomic.Bool

	lock          chan struct{} // guards the following fields, and is held during a query
	lastCheckTime time.Duration // when peers were last queried, on the monotonic clock
	// cachedHints and cachedErr are the result of the last query for the members' pending hints.
	// cachedUptime is how long this node had been running when that query began.
	cachedHints  *pb.HintsResponse
	cachedErr    error
	cachedUptime time.Duration
	// cleared holds the members that have reported that they hold no such hints. They need not answer again.
	cleared map[ring.NodeID]bool
}

const (
	// maxCatchUpWait is the time after which /readyz?settled stops waiting for hints and for the ranges
	// that an existing member has gained, so that neither can keep all nodes out of service.
	maxCatchUpWait = 10 * time.Minute
	// downMemberWait is how long Await waits for members that are down.
	downMemberWait = 10 * time.Second
	// checkCacheTTL is how long the result of a readiness check is reused. Caching matters because
	// anyone can trigger the check without authentication, and a query for hints contacts all
	// nodes.
	checkCacheTTL = time.Second
)

var errHintsPending = errors.New("other nodes still hold hints for this node")

// NewHintDrainCheck returns the check for a node that starts now.
func NewHintDrainCheck(view *cluster.View, hints HintLister, gate *admission.Gate) *HintDrainCheck {
	return &HintDrainCheck{
		view: view, hints: hints, gate: gate, startTime: view.MonotonicNow(), lock: make(chan struct{}, 1),
		cleared: map[ring.NodeID]bool{},
	}
}

// Await blocks until Check passes or ctx is done. It gives the members that are down a moment to return, because
// nodes that restart together may hold hints for each other.
func (s *HintDrainCheck) Await(ctx context.Context) {
	began := s.view.MonotonicNow()
	for s.Check(ctx) != nil || !s.drained.Load() && s.view.MonotonicNow()-began < downMemberWait {
		if !workers.Sleep(ctx, checkCacheTTL) {
			return
		}
	}
}

// Check returns an error while other nodes may hold hints for writes that this node missed before
// it started.
func (s *HintDrainCheck) Check(ctx context.Context) error {
	if s.drained.Load() || s.view.MonotonicNow()-s.startTime > maxCatchUpWait {
		return nil
	}
	resp, uptime, err := s.fetchHintReports(ctx)
	if err == nil {
		err = s.checkNoPendingHints(resp, uptime)
	}
	if err != nil && !s.gate.IsAuthenticated(ctx) {
		return errHintsPending // hide node names from unauthenticated callers
	}
	return err
}

// fetchHintReports returns the members' recent hint reports, and this node's uptime when it asked for them.
func (s *HintDrainCheck) fetchHintReports(ctx context.Context) (_ *pb.HintsResponse, uptime time.Duration, _ error) {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	if now := s.view.MonotonicNow(); s.lastCheckTime == 0 || now-s.lastCheckTime >= checkCacheTTL {
		// The result is cached for other callers, so this caller's cancellation must not abort the
		// query. The query has its own timeout.
		s.cachedHints, s.cachedErr = s.hints.Hints(context.WithoutCancel(ctx), &pb.HintsRequest{})
		s.cachedUptime, s.lastCheckTime = now-s.startTime, s.view.MonotonicNow()
	}
	return s.cachedHints, s.cachedUptime, s.cachedErr
}

// checkNoPendingHints returns an error if a peer holds hints for writes that this node missed
// before it started, or if a live member has not reported yet. It updates cleared and drained.
func (s *HintDrainCheck) checkNoPendingHints(resp *pb.HintsResponse, uptime time.Duration) error {
	for _, h := range resp.GetHints() {
		if predatesStart(h, s.view.Self(), uptime) {
			return fmt.Errorf("node %s still holds %d hints for this node", h.GetHolder(), h.GetItems())
		}
	}
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	var err error
	allCleared := true
	for _, m := range s.view.Snapshot().Members() {
		name := s.view.Name(m.ID)
		if s.cleared[m.ID] || !slices.Contains(resp.GetMissing(), name) {
			s.cleared[m.ID] = true
			continue
		}
		allCleared = false
		if s.view.Alive(m.ID) {
			err = fmt.Errorf("node %s did not report whether it holds hints for this node", name)
		}
	}
	if allCleared {
		s.drained.Store(true)
	}
	return err
}

// predatesStart reports whether h includes hints for writes that a node missed before it started.
func predatesStart(h *pb.HintStatus, node ring.NodeID, uptime time.Duration) bool {
	return string(h.GetTargetId()) == string(node[:]) && time.Duration(h.GetOldestMs())*time.Millisecond > uptime
}
