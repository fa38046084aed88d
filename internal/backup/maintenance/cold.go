package maintenance

import (
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// An object in cold storage is unreadable for now, but presumably intact. Verify therefore reports it
// apart from the problems, and a prune keeps whatever a restore could need after its retrieval.

// isCold reports whether a read has found o in cold storage.
func (s *inventory) isCold(o Object) bool {
	if len(s.damageByPath) == 0 {
		return false
	}
	damaged := s.damageByPath[o.Path()]
	return damaged != nil && history.IsCold(damaged)
}

// coldObjects returns the objects that reads have found in cold storage.
func (s *inventory) coldObjects() (out []Object) {
	for _, objects := range [][]Object{s.fullBackups, s.logs, s.alreadyMergedLogs, s.metadata, s.accessCopyObjects} {
		for _, o := range objects {
			if s.isCold(o) {
				out = append(out, o)
			}
		}
	}
	return out
}

// timesPreferringColdBackup returns the target times of u for which a restore of b might start from a
// newer, cold full backup if that were readable.
func (s *inventory) timesPreferringColdBackup(b history.Bucket, u restoreStartingPoint) archive.Spans {
	from := causal.MaxHLC
	for _, i := range s.coldBackupIndexes {
		if u.backupIndex >= 0 && i > u.backupIndex || s.fullBackups[i].End <= max(b.Created, b.RestoreStartedAt) {
			break
		}
		from = min(from, s.fullBackups[i].From)
	}
	return archive.Union(archive.Span{From: max(from, u.targetTimes.From), End: u.targetTimes.End})
}

// timesNeedingColdMetadata returns the target times that cannot be restored while metadata[i] is cold.
// A restore does without it if the next object is identical, or precedes the target time.
func timesNeedingColdMetadata(metadata []Object, i int) archive.Span {
	span := restoreTimesUsingMetadata(metadata, i)
	if i+1 < len(metadata) {
		if span.End = metadata[i+1].End; metadata[i+1].SeqNum == metadata[i].SeqNum {
			span.End = metadata[i].End
		}
	}
	return span
}

// requireAllUsable adds to n every object that a restore to the given times could use. It serves the
// times whose buckets or full backups are unknown because objects are cold. The only bound is then
// that a restore cannot replay a part of the log that was pruned.
func (s *inventory) requireAllUsable(n *requiredObjects, times archive.Spans) {
	for _, span := range times {
		for _, complete := range s.coverage {
			if complete.From < span.From && span.From < complete.End {
				span.From = complete.From
			}
		}
		for i, o := range s.fullBackups {
			n.fullBackups[i] = n.fullBackups[i] || o.From < span.End && o.End >= span.From
		}
		n.logSpans = archive.Union(append(n.logSpans, span)...)
	}
}

// recordColdPeriods records the periods whose log or cluster metadata is cold. They limit the
// restorable times, but are not problems.
func (v *verifier) recordColdPeriods(gaps []history.Gap, tl *timeline) {
	var spans []archive.Span
	for _, g := range gaps {
		if g.IsCold {
			spans = append(spans, g.Span)
		}
	}
	v.coldLosses = []*logLoss{{archive.Span{}, allTime, -1, tl.coldTimes}}
	for _, span := range archive.Union(spans...) {
		v.coldLosses = append(v.coldLosses, &logLoss{span, allTime, -1, nil})
	}
	v.logLosses = append(v.logLosses, v.coldLosses...)
}

// reportColdTimes sets the report's ColdTimes, given the times that might use a cold full backup.
// Cold objects are a problem only if the latest time needs them, in which case the result is true.
func (v *verifier) reportColdTimes(candidates []archive.Span) (affectsLatest bool) {
	r, cold := v.report, v.coldObjects()
	if len(cold) == 0 {
		return false
	}
	end := v.latestRestorable
	if end == 0 { // the headers that record the latest restorable time may be cold
		end = v.history.End()
	}
	start := end
	for _, o := range v.logs {
		start = min(start, o.From)
	}
	archived := archive.Union(archive.Span{From: start, End: end})
	for _, x := range v.coldLosses {
		candidates = append(candidates, x.unrestorableTimes...)
	}
	r.ColdTimes = archive.Union(candidates...).Intersect(v.coverage).Intersect(archived).Subtract(r.RestorableTimes)
	if len(r.ColdTimes) == 0 || r.ColdTimes.End() < end {
		return false
	}
	r.Problems = append(r.Problems, Problem{
		Description:       fmt.Sprintf("the latest time cannot be restored: %v", v.damageByPath[cold[0].Path()]),
		UnrestorableTimes: slices.Clone(r.ColdTimes[len(r.ColdTimes)-1:]),
	})
	return true
}

// checkColdDestination returns an error if cold objects hide how far the destination's log is
// complete, and the source cannot vouch for that period. The pass would otherwise record the period as
// incomplete for good.
func (c *copyPass) checkColdDestination() error {
	for _, o := range slices.Backward(c.dst.coldObjects()) {
		hidden := c.dst.coverage.Intersect(archive.Union(archive.Span{From: c.dst.latestRestorable, End: o.End}))
		if len(hidden.Subtract(c.src.coverage)) > 0 {
			return fmt.Errorf("failed to find the end of the log in %s: %w", c.dst.store.Location, c.dst.damageByPath[o.Path()])
		}
	}
	return nil
}
