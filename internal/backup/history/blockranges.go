package history

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// blockRanges returns the half-open block ranges of the segments that start before the given time.
// It coalesces adjacent ranges, because each range costs a request and a merged log object has
// hundreds of segments.
func blockRanges(segments []archive.Segment, at causal.HLC) (out [][2]int) {
	end := 0
	for _, segment := range segments {
		first := end
		for _, blocks := range segment.BlockCounts {
			end += blocks
		}
		switch last := len(out) - 1; {
		case segment.From >= at || first == end:
		case last >= 0 && out[last][1] == first:
			out[last][1] = end
		default:
			out = append(out, [2]int{first, end})
		}
	}
	return out
}
