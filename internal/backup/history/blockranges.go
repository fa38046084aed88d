package history

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// blockRanges returns the blocks to read from a log object, as ranges [first, end) of block
// indexes. It includes only the segments that start before the given time. An object can have
// hundreds of segments, so adjacent ranges are joined.
func blockRanges(segments []archive.Segment, at causal.HLC) [][2]int {
	return blockRangesBetween(segments, 0, at)
}

// blockRangesBetween is like blockRanges, but omits the segments that end by the time after, unless that is 0.
func blockRangesBetween(segments []archive.Segment, after, at causal.HLC) (out [][2]int) {
	end := 0
	for _, segment := range segments {
		first := end
		for _, blocks := range segment.BlockCounts {
			end += blocks
		}
		switch last := len(out) - 1; {
		case segment.From >= at || after > 0 && segment.End <= after || first == end:
		case last >= 0 && out[last][1] == first:
			out[last][1] = end
		default:
			out = append(out, [2]int{first, end})
		}
	}
	return out
}
