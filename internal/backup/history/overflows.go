package history

import (
	"fmt"

	"github.com/starling-db/starling/internal/backup/archive"
)

// spoolOverflow is a period in which a node's spool (its local queue of segments that await upload) was
// full, so that its log lacks some changes.
type spoolOverflow struct {
	node [16]byte
	span archive.Span
}

// recordOverflows records the periods in which, according to a log header, the node's upload queue
// was full (see archive.OverflowProcessID). The caller holds c.mu.
func (c *headerEvidence) recordOverflows(n archive.Name, header archive.LogHeader) {
	for _, s := range header.Segments {
		if !s.IsOverflow() {
			continue
		}
		if c.overflows == nil {
			c.overflows = make(map[spoolOverflow]struct{})
		}
		c.overflows[spoolOverflow{n.Node, archive.Span{From: s.From, End: s.End}}] = struct{}{}
	}
}

// overflowGaps returns a gap for each known period in which a node's spool was full. The caller
// holds c.mu.
func (c *headerEvidence) overflowGaps() (out []Gap) {
	for o := range c.overflows {
		description := fmt.Sprintf("log/%x: the node's spool overflowed or was damaged, so its log may lack some changes", o.node)
		out = append(out, Gap{Description: description, Span: o.span})
	}
	return out
}

// mayHoldOverflow reports whether the log object l.names[i] may record a period in which the node's
// upload queue was full (see archive.OverflowProcessID). It needs only object names. Nodes ensure
// that such an object either is the first of its server process, or does not start at the previous
// object's end time.
func (l *nodeLog) mayHoldOverflow(i int) bool {
	return i == 0 || l.names[i].ProcessID != l.names[i-1].ProcessID || l.names[i].From != l.names[i-1].End
}
