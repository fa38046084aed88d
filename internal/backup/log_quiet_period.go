package backup

import (
	"encoding/binary"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/storage"
)

// An empty segment leaves no spool file. After a crash, the first segment would therefore reach back over all
// the seconds without changes, and make them inexact. The node therefore saves that period.

const quietPeriodMetaKey = "node/archive-quiet"

// recordEmptySegment extends the current period without changes, or begins a new one.
func (a *Archiver) recordEmptySegment(segment *storage.Segment) {
	a.mu.Lock()
	if a.quiet.End != segment.Start {
		a.quiet.From = segment.Start
	}
	a.quiet.End = segment.End
	quiet := a.quiet
	a.mu.Unlock()
	b := binary.BigEndian.AppendUint64(nil, uint64(quiet.From))
	// The next write syncs the record. Without the record, the first segment is merely longer.
	_ = a.opts.Store.SetMetaNoSync(quietPeriodMetaKey, binary.BigEndian.AppendUint64(b, uint64(quiet.End)))
}

// skipQuietPeriod returns the end of the saved period if it includes from, and otherwise from.
func (a *Archiver) skipQuietPeriod(from causal.HLC) causal.HLC {
	b, err := a.opts.Store.Meta(quietPeriodMetaKey)
	if err != nil || len(b) != 16 || from < causal.HLC(binary.BigEndian.Uint64(b)) {
		return from
	}
	return max(from, causal.HLC(binary.BigEndian.Uint64(b[8:])))
}
