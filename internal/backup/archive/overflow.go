package archive

import "math"

// OverflowProcessID is a reserved value of Segment.ProcessID that marks an overflow segment. When a
// node's spool (its local queue of segments that await upload) is full, the node discards new
// segments. It later writes an overflow segment to replace them. That segment can be incomplete: it
// lacks any items that the node handed off or dropped in the meantime.
const OverflowProcessID uint64 = math.MaxUint64

// IsOverflow reports whether the segment replaces segments that the node discarded because its
// local upload queue was full.
func (s Segment) IsOverflow() bool { return s.ProcessID == OverflowProcessID }

// ReplacementProcessID is a reserved value of Segment.ProcessID that marks a segment with which a node replaces
// damaged files of its spool. Release 0.8 treats the value as the ID of a process without log objects.
const ReplacementProcessID = OverflowProcessID - 1

// IsReplacement reports whether the segment replaces segments that were damaged before their upload.
func (s Segment) IsReplacement() bool { return s.ProcessID == ReplacementProcessID }
