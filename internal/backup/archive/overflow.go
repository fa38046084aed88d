package archive

import "math"

// OverflowProcess is the Process of a segment that replaces the segments that a node discarded
// while its spool (the local queue of segments that await upload) was full. Such a segment lacks
// the items that the node handed off or dropped meanwhile. Readers that do not know the value treat
// it as a process that has no log objects.
const OverflowProcess uint64 = math.MaxUint64

// IsOverflow reports whether the segment replaces segments that the node discarded because its
// local upload queue was full.
func (s Segment) IsOverflow() bool { return s.Process == OverflowProcess }
