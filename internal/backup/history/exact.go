package history

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// IsInexactAt reports whether the given restore time falls strictly inside a log segment. A segment
// stores only the last state of each item. If an item changed both before and after the restore
// time within the segment, the restore misses the earlier change. If inexact is true, the first
// result is the next time that may be exact.
func (h *History) IsInexactAt(ctx context.Context, at causal.HLC) (until causal.HLC, inexact bool, err error) {
	type nodeSegment struct {
		node  [16]byte
		slice archive.Segment // a segment of that node's log
	}
	var segments []nodeSegment
	nodeByProcess := make(map[uint64][16]byte)
	for _, n := range h.logs {
		nodeByProcess[n.ProcessID] = n.Node
		if n.From >= at || n.End < at {
			continue
		}
		log, _, err := h.openLog(ctx, n)
		if isDamaged(err) {
			continue // reading the cut later reports the damage or uses other objects
		} else if err != nil {
			return 0, false, err
		}
		for _, s := range log.Segments {
			if s.From < at && s.End >= at {
				segments = append(segments, nodeSegment{n.Node, s})
			}
		}
	}
	for _, wide := range segments {
		if wide.slice.End == at || wide.slice.BlockCounts == ([archive.NumSections]int{}) {
			continue
		}
		// The restore time is inside this segment. If the node crashed, its peers may have archived
		// the same writes in segments that end at the restore time. The restore is then still
		// exact.
		covered := make(map[[16]byte]bool)
		for _, o := range segments {
			if o.node != wide.node {
				covered[o.node] = covered[o.node] || o.slice.End == at && nodeByProcess[o.slice.ProcessID] == wide.node
			}
		}
		exact := len(covered) > 0
		for _, ok := range covered {
			exact = exact && ok
		}
		if !exact {
			until, inexact = max(until, wide.slice.End), true
		}
	}
	return until, inexact, nil
}
