package history

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sort"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
)

// A time counts as inexact if proving the opposite takes more than this.
const (
	maxProofHeadersPerNode = 64
	maxProofBytes          = 256 << 20 // of uncompressed items
)

// IsInexactAt reports whether a restore to the given time may miss a change. A log segment stores only
// the last state of each item, so a segment that spans the time hides the earlier change of an item that
// changed both before and after it. The time is exact if no such segment has a later change, or if other
// segments hold what it hides. If inexact is true, the first result is the next time that may be exact.
func (h *History) IsInexactAt(ctx context.Context, at causal.HLC) (until causal.HLC, inexact bool, err error) {
	if h, err = h.Covering(ctx, at, at); err != nil {
		return 0, false, err
	}
	return h.isInexactAt(ctx, at, newExactnessMemo())
}

// isInexactAt implements IsInexactAt. The calls that share a memo must be for ascending times.
func (h *History) isInexactAt(
	ctx context.Context, at causal.HLC, memo *exactnessMemo,
) (until causal.HLC, inexact bool, err error) {
	c := exactnessCheck{history: h, at: at, memo: memo, nextEnd: make(map[[16]byte]causal.HLC)}
	segments, err := c.findSegments(ctx)
	if fallback := h.withoutPack(err); fallback != nil {
		return fallback.isInexactAt(ctx, at, memo)
	}
	if err != nil {
		return 0, false, err
	}
	for _, s := range segments {
		harmless := false
		if s.spans(at) && !s.IsOverflow() {
			if harmless, err = c.isHarmless(ctx, s); err != nil {
				return 0, false, err
			}
		}
		if s.spans(at) && !harmless {
			until, inexact = max(until, s.End), true
		}
	}
	return until, inexact, nil
}

// locatedSegment is an entry of a log header, with the blocks [firstBlock, endBlock) of its object.
type locatedSegment struct {
	archive.Segment
	node                 [16]byte
	object               *archive.Object
	firstBlock, endBlock int
}

// spans reports whether the segment has items, and the given time lies strictly inside it.
func (s locatedSegment) spans(at causal.HLC) bool {
	return s.From < at && at < s.End && s.firstBlock < s.endBlock
}

// exactnessCheck is the state of one call of IsInexactAt.
type exactnessCheck struct {
	history *History
	at      causal.HLC
	memo    *exactnessMemo
	// nextEnd holds the first time, from at on, at which each node is known to have ended a segment.
	nextEnd map[[16]byte]causal.HLC
	// laterLogs holds each node's first objects that reach at, by end time. It includes packed objects,
	// whose headers the pack has dropped.
	laterLogs []archive.Name
	bytesRead int
}

// exactnessMemo holds what the check of one time has found and the checks of later times need again.
type exactnessMemo struct {
	logs map[archive.Name]openedLog // the objects that reach the latest checked time
	// settledBytes holds the uncompressed size of each segment that has no change after a checked time.
	settledBytes map[segmentID]int
}

// segmentID identifies a segment with items.
type segmentID struct {
	object     string
	firstBlock int
}

func newExactnessMemo() *exactnessMemo {
	return &exactnessMemo{logs: make(map[archive.Name]openedLog), settledBytes: make(map[segmentID]int)}
}

// openLogsAt returns the log objects that start before c.at and reach it.
func (c *exactnessCheck) openLogsAt(ctx context.Context) (out []openedLog) {
	maps.DeleteFunc(c.memo.logs, func(n archive.Name, _ openedLog) bool { return n.End < c.at })
	var unread []archive.Name
	for _, n := range c.history.logs {
		if n.From >= c.at || n.End < c.at {
			continue
		}
		if l, ok := c.memo.logs[n]; ok {
			out = append(out, l)
		} else {
			unread = append(unread, n)
		}
	}
	for l := range c.history.openLogs(ctx, unread) {
		c.memo.logs[l.name], out = l, append(out, l)
		if l.err != nil && !isDamaged(l.err) {
			break
		}
	}
	slices.SortFunc(out, func(a, b openedLog) int { return CompareLogs(a.name, b.name) })
	return out
}

// findSegments returns the segments that span c.at.
func (c *exactnessCheck) findSegments(ctx context.Context) (out []locatedSegment, err error) {
	c.indexNames()
	for _, l := range c.openLogsAt(ctx) {
		n, err := l.name, l.err
		if isDamaged(err) && (n.NumEarlierMerged == 0 || c.history.damageByObject[n] != nil) {
			continue // reading the cut later reports the damage
		} else if err != nil {
			return nil, err
		}
		end := 0
		for _, s := range l.header.Segments {
			first := end
			for _, blocks := range s.BlockCounts {
				end += blocks
			}
			if s.End < c.at {
				continue
			}
			c.nextEnd[n.Node] = min(c.nextEnd[n.Node], s.End)
			if s.From < c.at && c.at < s.End {
				out = append(out, locatedSegment{s, n.Node, l.object, first, end})
			}
		}
	}
	return out, nil
}

func (c *exactnessCheck) indexNames() {
	for logs := c.history.listedLogs; len(logs) > 0; {
		own := logs[:sort.Search(len(logs), func(i int) bool { return logs[i].Node != logs[0].Node })]
		logs = logs[len(own):]
		if later := own[numEndingBy(own, max(c.at, 1)-1):]; len(later) > 0 {
			c.nextEnd[later[0].Node] = later[0].End
			c.laterLogs = append(c.laterLogs, later[:min(len(later), maxProofHeadersPerNode)]...)
		}
	}
	slices.SortStableFunc(c.laterLogs, func(a, b archive.Name) int { return cmp.Compare(a.End, b.End) })
}

// isHarmless reports whether a segment that spans c.at certainly hides nothing from a restore.
func (c *exactnessCheck) isHarmless(ctx context.Context, s locatedSegment) (bool, error) {
	// If an earlier segment of the node reached c.at, the node's own writes do not depend on s, which goes
	// back only for the sake of an ended process. The frontier alone would not prove that, because it
	// also advances without a node that is cut off. Nor would a takeover, because the peers lack the writes
	// that only this node held. A replacement goes back for the node's own writes, whatever its other segments reach.
	if !s.IsReplacement() && (c.nextEnd[s.node] < s.End || c.predatesNode(ctx, s)) {
		if complete, err := c.wasCompleteWithout(ctx, s); complete || err != nil {
			return complete, err
		}
	}
	return c.hasNoLaterChange(s)
}

// predatesNode reports whether s is the first segment of a node that was created after c.at. Up to release
// 0.5, a node that starts before it is added dates that segment from when backups were enabled.
func (c *exactnessCheck) predatesNode(ctx context.Context, s locatedSegment) bool {
	if s.End.Time().Sub(c.at.Time()) < MaxRestartOverlap {
		return false // the node may already have coordinated writes
	}
	for n, header := range c.history.sampledHeaders {
		if n.Node != s.node && n.End <= c.at && header.HasMember(s.node) {
			return false
		}
	}
	return slices.ContainsFunc(c.history.nodeLogs, func(l nodeLog) bool {
		return l.node == s.node && l.names[0].FirstSeqNum() == 1 && l.start() >= s.From.Next().Boundary()
	}) && !c.mayHaveJustJoined(ctx, s) && !c.mayHaveBeenMember(ctx, s.node)
}

// mayHaveBeenMember reports whether the cluster metadata of c.at lists a node, or is unreadable. Log headers
// cannot rule that out. They omit a member that is cut off, although it may accept writes, and the headers
// that still listed it may have been pruned or packed.
func (c *exactnessCheck) mayHaveBeenMember(ctx context.Context, node [16]byte) bool {
	names := c.history.metadataNames
	if len(names) == 0 {
		return false // no time is restorable anyway
	}
	numEarlier := sort.Search(len(names), func(i int) bool { return names[i].At > c.at })
	encoded, err := c.history.ReadMetadata(ctx, names[max(numEarlier-1, 0)])
	if err != nil {
		return true
	}
	document, err := metadata.DecodeDocument(encoded)
	return err != nil || document.HasMember(node)
}

// mayHaveJustJoined reports whether a peer's first header from c.at on lists the node of s, well before s ends.
// The node may then have written at c.at, and crashed before its first upload.
func (c *exactnessCheck) mayHaveJustJoined(ctx context.Context, s locatedSegment) bool {
	seen := map[[16]byte]bool{s.node: true}
	for _, n := range c.laterLogs {
		if seen[n.Node] || n.End >= s.End.Boundary() {
			continue
		}
		seen[n.Node] = true
		if header, _, err := c.history.openLog(ctx, n); err != nil || header.HasMember(s.node) {
			return true
		}
	}
	return false
}

// wasCompleteWithout reports whether the frontier reaches c.at according to the headers whose writers
// did not count on s.
func (c *exactnessCheck) wasCompleteWithout(ctx context.Context, s locatedSegment) (bool, error) {
	latest, isAware := make(map[[16]byte]archive.LogHeader), make(map[[16]byte]bool)
	unaware := func(yield func(archive.Name) bool) {
		for _, n := range c.laterLogs {
			if !isAware[n.Node] && !yield(n) {
				return
			}
		}
	}
	for n, err := range c.history.prefetchHeaders(ctx, unaware) {
		if isAware[n.Node] {
			continue // the header was requested before that was known
		}
		var header archive.LogHeader
		if err == nil {
			header, _, err = c.history.openLog(ctx, n)
		}
		if errors.Is(err, store.ErrNotFound) || isDamaged(err) {
			continue
		} else if err != nil {
			return false, err
		}
		if isAware[n.Node] = mayCountOn(n, header, s); isAware[n.Node] {
			continue
		}
		// Test after each header, because the frontier can fall back when a node returns.
		if latest[n.Node] = header; archive.Frontier(latest) >= c.at {
			return true, nil
		}
	}
	return false, nil
}

// mayCountOn reports whether the progress in the header of the object n may include the upload of s.
func mayCountOn(n archive.Name, header archive.LogHeader, s locatedSegment) bool {
	if n.Node != s.node && header.OmitsMember(s.node) {
		return false
	}
	return n.End >= s.End || slices.ContainsFunc(header.Members, func(m archive.MemberProgress) bool {
		return m.Node == s.node && m.ArchivedUntil >= s.End
	})
}

// hasNoLaterChange reports whether all items of s already had their state at c.at. That is the case during
// a node's downtime, which the first segment after the restart spans.
func (c *exactnessCheck) hasNoLaterChange(s locatedSegment) (bool, error) {
	if c.bytesRead > maxProofBytes {
		return false, nil
	}
	id, before := segmentID{s.object.Name, s.firstBlock}, c.bytesRead
	if size, ok := c.memo.settledBytes[id]; ok {
		c.bytesRead += size // the result must not depend on the memo
		return c.bytesRead <= maxProofBytes, nil
	}
	for item, err := range s.object.Items(s.firstBlock, s.endBlock) {
		if isDamaged(err) {
			c.history.cache.forgetIfDamaged(err)
			return false, nil
		} else if err != nil {
			return false, err
		}
		c.bytesRead += len(item.Key) + len(item.State)
		if c.bytesRead > maxProofBytes || lastChange(item) > c.at {
			return false, nil
		}
	}
	c.memo.settledBytes[id] = c.bytesRead - before
	return true, nil
}

// lastChange returns an upper bound on the time of an item's last change.
func lastChange(item archive.Item) causal.HLC {
	state, err := causal.DecodeState(item.State)
	if err != nil {
		return causal.MaxHLC
	}
	return max(state.MaxHLC(), causal.HLC(state.Ballot().Number))
}
