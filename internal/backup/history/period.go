package history

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// A History from ReadLatest lists only the part of the log that a question needs. Such a partial view answers
// only if it finds nothing wrong. At any sign of a gap or of damage, the whole log is listed instead, so that
// refusals and warnings never depend on the skipped objects.
//
// Within a process, the end times of objects never decrease, so the listing can find a time by interpolating
// object numbers (see unlisted.go). A change feed finds its start in the same way. No listing is kept beyond
// one command, because an old listing could hide a late upload or a lost object.

const (
	// earlyMargin is how long before a period the log must be free of gaps. It exceeds clockOffsetMargin (see
	// lookbackStart) and MaxRestartOverlap.
	earlyMargin = 6 * time.Second
	// lateMargin is how much log after a period is listed. It includes the pack that holds the period's end,
	// and maxProofHeadersPerNode objects of an idle node.
	lateMargin = 70 * time.Minute
)

// noPeriod is the period of a view that has only the ends of each process's log.
var noPeriod = archive.Span{From: causal.MaxHLC}

// shifted returns the time d after t, or 0 if that is negative. MaxHLC stays unchanged.
func shifted(t causal.HLC, d time.Duration) causal.HLC {
	if t == causal.MaxHLC {
		return t
	}
	return causal.NewHLC(t.Millis()+d.Milliseconds(), 0)
}

// ReadLatest is like Read, but lists only the first and last objects of each process's log, which yield the
// frontier. Methods that take a context list what else they need. Before calling Gaps or LookaheadGaps, use
// Covering or ConsistentCut.History. now only guides the search for the newest objects.
func ReadLatest(ctx context.Context, s *store.Store, k archive.Key, now time.Time) (*History, error) {
	h := &History{store: s, key: k, period: noPeriod, sampledFrom: causal.MaxHLC}
	err := h.read(ctx, func() (logListing, error) {
		nodes, err := listNodes(ctx, s)
		if err != nil {
			return logListing{}, err
		}
		return listLatest(ctx, s, nodes, archive.BoundaryBefore(now))
	})
	if err != nil || !h.SkipsLog() || !h.hasSuspectLog() {
		return h, err
	}
	// The frontier may have come from the wrong objects.
	return Read(ctx, s, k)
}

// SkipsLog reports whether the view has not listed some log objects.
func (h *History) SkipsLog() bool { return len(h.listing.unlisted) > 0 }

// Covering returns a view that has h's frontier, and knows the log objects and gaps that matter for replaying
// the log after from, to any time up to end. It lists no object again that h or an earlier result has.
func (h *History) Covering(ctx context.Context, from, end causal.HLC) (*History, error) {
	if h.covers(from, end) {
		return h, nil
	}
	base := h
	if widest := h.widest.Load(); widest != nil {
		if base = widest; base.covers(from, end) {
			return base, nil
		}
	}
	view, err := base.widen(ctx, archive.Span{From: min(from, end, base.period.From), End: max(from, end, base.period.End)})
	if err != nil {
		return nil, err
	}
	h.widest.Store(view)
	return view, nil
}

func (h *History) covers(from, end causal.HLC) bool {
	return !h.SkipsLog() || h.period.From <= min(from, end) && max(from, end) <= h.period.End
}

// widen returns the narrowest view for the period that can be trusted.
func (h *History) widen(ctx context.Context, period archive.Span) (*History, error) {
	view, err := h.viewOf(ctx, period)
	// A takeover or a rescan can archive changes of any age, so an object from long after the period may
	// still matter. List all later log if a node's log ends around the period, if its frontier has not
	// passed the period within lateMargin, or if one of its much later objects reaches back.
	if err == nil && !view.hasDoubts() && !view.isSettled() {
		view, err = view.viewOf(ctx, archive.Span{From: period.From, End: causal.MaxHLC})
	}
	// A log object is lost or corrupt, or a gap ends after the period's start. Only the whole log shows the
	// extent of the damage.
	if err == nil && view.hasDoubts() {
		view, err = view.viewOf(ctx, archive.AllTime[0])
	}
	return view, err
}

// viewOf returns a copy of h that has listed and sampled the log around a period.
func (h *History) viewOf(ctx context.Context, period archive.Span) (*History, error) {
	from, to := shifted(period.From, -earlyMargin), shifted(period.End, lateMargin)
	if n := len(h.metadataNames); n > 0 {
		// Only the headers around a change of the metadata may reveal a node whose log is lost.
		to = max(to, shifted(h.metadataNames[n-1].At, maxMetadataUploadDelay))
	}
	listing, err := h.listing.including(ctx, h.store, from, to)
	if err != nil {
		return nil, err
	}
	// A gap extends to the end of the object that follows it, or of the downtime in which it lies. Its evidence
	// is therefore where the period's objects start, which can be long ago for a pack, an overflow or a restart.
	from = listing.earliestStart(from)
	if listing, err = listing.including(ctx, h.store, shifted(from, -time.Second), to); err != nil {
		return nil, err
	}
	view := h.clone()
	view.period, view.sampledFrom = period, min(from, h.sampledFrom)
	view.setListing(listing)
	// Objects may have been pruned since the last listing.
	coverage, err := view.readCoverage(ctx)
	if err != nil {
		return nil, err
	}
	view.completeLogSpans = h.completeLogSpans.Intersect(coverage)
	err = view.sampleHeaders(ctx)
	view.Frontier = h.Frontier
	return view, err
}

// clone returns a copy of h that can learn of more objects, headers and damage without affecting h.
func (h *History) clone() *History {
	c := *h
	c.sampledHeaders, c.damageByObject = maps.Clone(h.sampledHeaders), maps.Clone(h.damageByObject)
	c.widest = new(atomic.Pointer[History])
	return &c
}

// hasDoubts reports whether a partial view has found anything that the skipped log could bear on. That
// includes gaps after the period, because the start of a gap is inferred from the headers before it.
func (h *History) hasDoubts() bool { return h.SkipsLog() && (h.hasSuspectLog() || len(h.Gaps()) > 0) }

// hasSuspectLog reports whether a log object is lost, or breaks the order on which skipping relies.
func (h *History) hasSuspectLog() bool {
	for n := range h.damageByObject {
		if n.Kind == archive.KindLog && h.isLost(n) {
			return true
		}
	}
	lastNumber := make(map[uint64]uint64)
	for _, n := range h.listedLogs { // sorted by end time
		if n.SeqNum < lastNumber[n.ProcessID] {
			return true
		}
		lastNumber[n.ProcessID] = n.SeqNum
	}
	return false
}

// firstSkippedAfter returns the end time of the node's first unlisted object after the period, or MaxHLC.
func (h *History) firstSkippedAfter(node [16]byte) causal.HLC {
	first := causal.MaxHLC
	for _, u := range h.listing.unlisted {
		if u.node == node && u.earliest > h.period.End {
			first = min(first, u.earliest)
		}
	}
	return first
}

// isSettled reports whether the objects that were skipped after the period certainly do not reach back into it.
//
// An object reaches back for a takeover, a rescan or a node that was absent. A node holds back its frontier
// while it knows of such work. It can learn of more only from a node that was absent during the period, which
// shows in that node's own log.
func (h *History) isSettled() bool {
	if !slices.ContainsFunc(h.listing.unlisted, func(u unlistedRange) bool { return u.earliest > h.period.End }) {
		return true
	}
	end := LookaheadEnd(h.period.End)
	for i := range h.nodeLogs {
		l := &h.nodeLogs[i]
		if l.end() <= h.sampledFrom {
			continue
		}
		cutoff := h.firstSkippedAfter(l.node)
		last := l.lastIndexBefore(cutoff)
		if last < 0 {
			return false
		}
		header := h.sampledHeaders[l.names[last]]
		reachesBack := func(n archive.Name) bool { return n.From < end && n.End > shifted(end, lateMargin/2) }
		if header == nil || header.Frontier < end || slices.ContainsFunc(l.names, reachesBack) || cutoff != causal.MaxHLC &&
			len(h.objectsWithin(l.node, archive.Span{From: h.period.End, End: cutoff})) < maxProofHeadersPerNode {
			return false
		}
	}
	return true
}

// limitSample adapts the objects whose headers would be sampled to a partial view. It adds the edges of the
// listed part, and drops the earlier objects except for each node's last one.
func (h *History) limitSample(names []archive.Name) []archive.Name {
	if !h.SkipsLog() {
		return names
	}
	names = slices.DeleteFunc(names, func(n archive.Name) bool { return n.End < h.sampledFrom })
	for i := range h.nodeLogs {
		l := &h.nodeLogs[i]
		last := len(l.names) - 1
		names = append(names, l.names[last])
		if h.period != noPeriod {
			names = append(names, l.names[min(l.lastIndexBefore(h.sampledFrom)+1, last)],
				l.names[max(l.lastIndexBefore(h.firstSkippedAfter(l.node)), 0)])
		}
	}
	return names
}
