package maintenance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// This file computes the set of all times to which the archive can be restored. An actual restore
// checks only one bucket and time, in history.History.PlanCut. Both get the missing parts of the
// log from History.Gaps.

// firstBackupGracePeriod is the time allowed for the first full backup after backups are enabled.
// Until it has passed, a missing full backup is not reported as a problem.
const firstBackupGracePeriod = time.Minute

// logLoss describes a period, logSpan, whose log is missing from the archive, and the effect on
// restores.
type logLoss struct {
	logSpan archive.Span
	// affectedTimes is the range of restore target times that the loss can affect.
	affectedTimes archive.Span
	// problemIndex is the index of this loss in Report.Problems. It is -1 if the loss is expected,
	// because the period was pruned or never archived.
	problemIndex int
	// unrestorableTimes holds the times to which at least one bucket cannot be restored because of
	// this loss.
	unrestorableTimes archive.Spans
}

// allTime is the span that covers all times.
var allTime = archive.AllTime[0]

// addProblem adds a problem to the report. The second argument is the period whose log is
// unavailable because of the problem, and may be empty. Any further arguments are times that cannot
// be restored, no matter which full backups exist.
func (v *verifier) addProblem(problem string, log archive.Span, lost ...archive.Span) {
	v.report.Problems = append(v.report.Problems, Problem{Description: problem})
	v.logLosses = append(v.logLosses, &logLoss{log, allTime, len(v.report.Problems) - 1, lost})
}

// recordGaps reports each gap as a problem, unless the gap exists because the log was pruned,
// backups were disabled or nodes used another archive.
func (v *verifier) recordGaps(gaps []history.Gap, periods []archivingPeriod) {
	for _, g := range gaps {
		enabled := func(l archivingPeriod) bool { return l.enabled && l.logStart.Next().Boundary() == g.Span.End }
		switch {
		case g.IsCold, !v.coverage.Overlaps(g.Span):
		case g.IsMetadata && g.PrecedesSwitch:
			v.logLosses = append(v.logLosses, &logLoss{archive.Span{}, allTime, -1, archive.Spans{g.Span}})
		case g.IsMetadata:
			v.addProblem(g.Description, archive.Span{}, g.Span)
		case g.PrecedesSwitch:
			v.gaps = append(v.gaps, g.Span) // a prune must keep the evidence of this gap too
			fallthrough
		case g.LogResumes && slices.ContainsFunc(periods, enabled):
			v.logLosses = append(v.logLosses, &logLoss{g.Span, allTime, -1, nil})
		default:
			v.addProblem(g.Description, g.Span)
			v.gaps = append(v.gaps, g.Span)
		}
	}
}

// recordDamage adds a problem for each damaged object that the report does not mention yet. A
// damaged full backup or merged log object does not by itself make any time unrestorable, because a
// restore can fall back to other objects.
func (v *verifier) recordDamage() {
	recorded := make(map[string]bool)
	for _, p := range v.report.Problems {
		recorded[p.Description] = true
	}
	for _, objects := range [][]Object{v.logs, v.alreadyMergedLogs, v.fullBackups, v.metadata} {
		for i := 0; i < len(objects) && len(v.damageByPath) > 0; i++ {
			switch damaged := v.damageByPath[objects[i].Path()]; {
			case damaged == nil || history.IsCold(damaged) || recorded[damaged.Error()]:
			case objects[i].Kind == kindMetadata:
				v.addProblem(damaged.Error(), archive.Span{}, restoreTimesUsingMetadata(v.metadata, i))
			default:
				v.addProblem(damaged.Error(), archive.Span{})
			}
		}
	}
}

// recordUnarchivedPeriods adds to v.logLosses the periods that were never archived or were pruned. They
// limit the restorable times, but are not reported as problems.
func (v *verifier) recordUnarchivedPeriods(periods []archivingPeriod) {
	for _, l := range periods {
		unarchived := archive.Span{From: l.times.From, End: min(l.logStart, l.times.End)}
		if !l.enabled {
			unarchived = l.times
		}
		v.logLosses = append(v.logLosses, &logLoss{archive.Span{End: l.logStart}, l.times, -1, archive.Union(unarchived)})
	}
	for _, pruned := range archive.AllTime.Subtract(v.coverage) {
		v.logLosses = append(v.logLosses, &logLoss{pruned, allTime, -1, nil})
	}
}

// findRestorableTimes computes the times to which the archive can be restored. A restore loads a full
// backup and replays the log from that backup's low watermark. A gap in the log therefore makes all
// later times unrestorable, until there are full backups whose low watermarks are after the gap.
func (v *verifier) findRestorableTimes(headers []*archive.FullBackupHeader, tl *timeline) {
	lifetimes := tl.clippedLifetimes()
	slices.SortFunc(lifetimes, func(a, b bucketLifetime) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Created, b.Created),
			cmp.Compare(a.RestoreStartedAt, b.RestoreStartedAt))
	})
	// noBackup collects the times at which a bucket that was filled by a restore has no full backup
	// yet. Such a bucket cannot be restored from the log alone.
	var noBackup, coldBackup, provisional []archive.Span
	var existing, serving []archive.Span // the times at which some user bucket existed, and served clients
	archived := archive.Union(archive.Span{End: v.latestRestorable}).Intersect(v.coverage)
	anyBucket := archived
	for _, x := range v.logLosses {
		anyBucket = anyBucket.Subtract(x.unrestorableTimes)
	}
	restorable := make(restorableTimesByBucket)
	for len(lifetimes) > 0 {
		b := lifetimes[0].Bucket
		var lifetime []archive.Span
		for ; len(lifetimes) > 0 && lifetimes[0].Bucket == b; lifetimes = lifetimes[1:] {
			lifetime = append(lifetime, lifetimes[0].times)
		}
		times := archive.Union(lifetime...).Subtract(archive.Union(archive.Span{End: tl.restoringUntil(b)}))
		if tl.isUserBucket(b) {
			existing, serving = append(existing, lifetime...), append(serving, times...)
		}
		if len(times) == 0 {
			continue
		}
		backupUses := findRestoreStartingPoints(v.fullBackups, headers, b)
		for _, u := range backupUses {
			coldBackup = append(coldBackup, times.Intersect(v.timesPreferringColdBackup(b, u))...)
		}
		bucketSpans := times.Intersect(anyBucket)
		for _, x := range v.logLosses {
			bucketSpans = bucketSpans.Subtract(x.addUnrestorable(times, backupUses))
			provisional = append(provisional, times.Intersect(x.provisionalTimes(backupUses))...)
		}
		if last := backupUses[len(backupUses)-1]; last.backupIndex < 0 && b.RestoreStartedAt > 0 {
			noBackup = append(noBackup, times.Intersect(archive.Spans{last.targetTimes})...)
			bucketSpans = bucketSpans.Subtract(archive.Spans{last.targetTimes})
		}
		restorable.add(b, bucketSpans)
	}
	v.report.Buckets = restorable.reports(tl.buckets)
	expected := archived.Subtract(archive.Union(noBackup...))
	for _, x := range v.logLosses {
		if x.problemIndex < 0 {
			expected = expected.Subtract(x.unrestorableTimes)
		}
	}
	v.report.RestorableTimes = expected
	for _, x := range v.logLosses {
		if x.problemIndex >= 0 {
			v.report.Problems[x.problemIndex].UnrestorableTimes = expected.Intersect(x.unrestorableTimes)
			v.report.RestorableTimes = v.report.RestorableTimes.Subtract(x.unrestorableTimes)
		}
	}
	// The losses above are found bucket by bucket, so they exclude no time at which no bucket is known to have
	// served clients. Nothing can be restored to such a time.
	v.report.RestoringTimes = v.report.RestorableTimes.Intersect(archive.Union(existing...)).Subtract(archive.Union(serving...))
	v.report.RestorableTimes = v.report.RestorableTimes.Intersect(archive.Union(serving...))
	v.report.ProvisionalTimes = v.report.RestorableTimes.Intersect(archive.Union(provisional...))
	if affectsLatest := v.reportColdTimes(coldBackup); !affectsLatest {
		v.checkFullBackups(expected, tl.archivingPeriods)
	}
	v.checkLogExists()
	v.checkRestorePoints()
}

// addUnrestorable finds the target times for which a restore of a bucket needs the missing part of
// the log. It adds them to x.unrestorableTimes and returns them.
func (x *logLoss) addUnrestorable(times archive.Spans, backupUses []restoreStartingPoint) archive.Spans {
	times = times.Intersect(archive.Spans{x.affectedTimes}).Intersect(archive.Spans{{From: x.logSpan.From,
		End: causal.MaxHLC}})
	if len(times) == 0 {
		return nil
	}
	var affected []archive.Span
	for _, u := range backupUses {
		if u.requiredFrom < x.logSpan.End {
			affected = append(affected, u.targetTimes)
		}
	}
	times = times.Intersect(archive.Union(affected...))
	x.unrestorableTimes = archive.Union(slices.Concat(x.unrestorableTimes, times)...)
	return times
}

// provisionalTimes returns the target times for which a provisional backup takes the place of the missing log.
func (x *logLoss) provisionalTimes(backupUses []restoreStartingPoint) archive.Spans {
	var times []archive.Span
	for _, u := range backupUses {
		if u.replayFrom < x.logSpan.End && x.logSpan.End <= u.requiredFrom {
			times = append(times, u.targetTimes)
		}
	}
	return archive.Union(times...).Intersect(archive.Spans{x.affectedTimes})
}

// checkFullBackups reports a problem if the latest archived time cannot be restored for lack of a
// full backup or of cluster metadata. The covered argument holds the times that would be restorable
// if no log object had been lost.
func (v *verifier) checkFullBackups(covered archive.Spans, periods []archivingPeriod) {
	if v.latestRestorable > 0 && len(v.metadata) == 0 {
		v.report.Problems = append(v.report.Problems,
			Problem{Description: "the cluster metadata is missing", UnrestorableTimes: covered})
		v.report.RestorableTimes = nil
	}
	for _, l := range periods {
		if !l.enabled || v.latestRestorable <= l.times.From || v.latestRestorable > l.times.End ||
			covered.End() == v.latestRestorable {
			continue
		}
		if l.logStart < boundaryMinus(v.latestRestorable, firstBackupGracePeriod) || covered.End() > l.logStart {
			description := fmt.Sprintf(
				"a full backup that is needed to restore %s is missing or damaged, or has not been taken yet",
				archive.FormatBoundary(v.latestRestorable))
			lost := archive.Span{From: max(covered.End(), l.logStart.Boundary()), End: v.latestRestorable}
			v.report.Problems = append(v.report.Problems,
				Problem{Description: description, UnrestorableTimes: archive.Spans{lost}, NoFullBackup: true})
		}
	}
}

// checkLogExists reports a problem if the whole log is missing. Gaps are inferred from the remaining log objects,
// so no gap shows this.
func (v *verifier) checkLogExists() {
	due := boundaryMinus(archive.BoundaryBefore(v.archive.opts.Now()), firstBackupGracePeriod)
	needsLog := func(o Object) bool {
		return o.End < due && v.coverage.Overlaps(archive.Span{From: o.End, End: causal.MaxHLC})
	}
	if len(v.logs) == 0 && slices.ContainsFunc(slices.Concat(v.metadata, v.fullBackups), needsLog) {
		v.report.Problems = append(v.report.Problems, Problem{Description: "the entire log is missing"})
	}
}

// checkRestorePoints reports the named restore points that cannot be restored.
func (v *verifier) checkRestorePoints() {
	for _, k := range v.rules {
		point := archive.Span{From: k.At.Boundary(), End: k.At}
		if k.Kind == archive.RetainPoint && k.At <= v.latestRestorable && !v.report.RestorableTimes.Contains(point) &&
			!v.report.ColdTimes.Contains(point) {
			v.report.Problems = append(v.report.Problems,
				Problem{Description: fmt.Sprintf("%s (retained as %q) cannot be restored",
					archive.FormatBoundary(k.At), k.Name)})
		}
	}
}
