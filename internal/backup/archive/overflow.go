package archive

import "math"

// OverflowProcess is the value of Segment.Process that marks an overflow segment. When a node's
// spool (its local queue of segments that await upload) is full, the node discards new segments. It
// later writes an overflow segment for that period, which lacks any items that the node handed off
// or dropped meanwhile. Older releases treat the value as the ID of a process without log objects.
const OverflowProcess uint64 = math.MaxUint64

// IsOverflow reports whether the segment replaces segments that the node discarded because its
// local upload queue was full.
func (s Segment) IsOverflow() bool { return s.Process == OverflowProcess }
