package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// MinRetention is the minimum retention period. Newer objects are never pruned.
const MinRetention = 24 * time.Hour

// PrunePlan lists the objects of a cluster that can be pruned. Apply deletes them.
type PrunePlan struct {
	Cluster     string // cluster ID in hex
	ClusterName string
	// RetainedFrom and LatestRestorable delimit the continuous range of times that remain restorable.
	RetainedFrom, LatestRestorable causal.HLC
	// UnneededFullBackups, UnneededLogs and UnneededMetadata are the objects to delete. All
	// retained times can be restored without them.
	UnneededFullBackups, UnneededLogs, UnneededMetadata []Object
	// NumRetained is the number of objects that remain.
	NumRetained int
	// BlockedReason, if not empty, explains why nothing may be deleted.
	BlockedReason string
	// Damaged describes the corrupt objects, which are never deleted.
	Damaged []*archive.DamagedError
	// ColdTimes holds the retained times that need objects in cold storage. The plan keeps every
	// object that such a time could need.
	ColdTimes archive.Spans
	// Problems are the missing or damaged parts that make some of the retained times unrestorable.
	Problems []Problem

	inventory     *inventory     // listing of the archive on which the plan is based
	logGaps       []archive.Span // periods whose log is missing
	objectsToKeep *requiredObjects
	proofLogs     map[archive.Name]causal.HLC // the log objects that keep retained times exact
}

// PlanPrune finds the objects that can be deleted, without modifying the archive. The retention
// period and the retention rules determine which times must remain restorable.
//
// The period counts back from the latest restorable time, not from the current time. An archive
// therefore keeps its last restorable days even if it has stopped growing, its recent log is
// incomplete, or the local clock is ahead.
func (a *Archive) PlanPrune(ctx context.Context, cluster string, retention time.Duration) (*PrunePlan, error) {
	s, err := a.buildInventory(ctx, cluster)
	if err != nil {
		return nil, err
	}
	p := &PrunePlan{Cluster: cluster, inventory: s,
		NumRetained: len(s.logs) + len(s.alreadyMergedLogs) + len(s.fullBackups) + len(s.metadata) + len(s.accessCopyObjects)}
	if err := s.excludeDamagedPacks(ctx); err != nil {
		return nil, err
	}
	if err := s.findLatestRestorable(ctx); err != nil {
		return nil, err
	}
	p.LatestRestorable = s.latestRestorable
	switch {
	case len(s.fullBackups) == 0:
		p.BlockedReason = "there is no full backup yet, so all log segments are needed"
	case s.latestRestorable == 0 && len(s.coldObjects()) > 0:
		p.BlockedReason = "the end of the log is in cold storage (see starling backup verify)"
	case len(s.metadata) == 0 || s.latestRestorable == 0:
		p.BlockedReason = "the archive does not yet cover any point in time that can be restored"
	}
	if p.BlockedReason != "" {
		return p, nil
	}
	headers, err := s.readFullBackups(ctx, noopCheck)
	if err != nil {
		return nil, err
	}
	if err := p.findProblems(ctx, headers); err != nil {
		return nil, err
	}
	p.RetainedFrom = boundaryMinus(p.LatestRestorable, max(retention, MinRetention))
	times := retainedTimes(p.RetainedFrom, p.LatestRestorable, s.rules)
	p.Problems = slices.DeleteFunc(p.Problems, func(x Problem) bool { return len(x.UnrestorableTimes.Intersect(times)) == 0 })
	tl, err := s.buildTimeline(ctx, times)
	if err != nil {
		return nil, err
	}
	p.ClusterName, p.ColdTimes = tl.clusterName, p.ColdTimes.Intersect(times)
	p.Damaged = slices.DeleteFunc(s.allDamaged(), func(d *archive.DamagedError) bool { return history.IsCold(d) })
	if len(tl.damagedTimes) > 0 {
		p.BlockedReason = "the archived cluster metadata is corrupt, " +
			"so the command cannot determine which buckets were backed up"
		return p, nil
	}
	if len(tl.lifetimes) == 0 { // a cluster always has the "default" bucket
		p.BlockedReason = "the archived cluster metadata lists no buckets, " +
			"so the command cannot determine which archive objects are still needed"
		return p, nil
	}
	if p.LatestRestorable == 0 {
		p.BlockedReason = "the archive is incomplete, and no time can be restored from it (see starling backup verify)"
		return p, nil
	}
	p.objectsToKeep = s.findRequiredObjects(headers, tl.lifetimes, times)
	s.requireAllUsable(p.objectsToKeep, times.Intersect(tl.coldTimes))
	p.proofLogs = s.proofLogs(times)
	p.selectUnneeded(headers)
	return p, nil
}

// findProblems records in p the missing or damaged parts of the archive that prevent restores. If
// there are any, it moves p.LatestRestorable back to the last time that can be restored.
func (p *PrunePlan) findProblems(ctx context.Context, headers []*archive.FullBackupHeader) error {
	tl, err := p.inventory.buildTimeline(ctx, archive.AllTime)
	if err != nil {
		return err
	}
	v := &verifier{inventory: p.inventory, report: new(Report)}
	v.fillReport(headers, tl)
	p.Problems = slices.DeleteFunc(v.report.Problems, func(x Problem) bool { return len(x.UnrestorableTimes) == 0 })
	if p.logGaps, p.ColdTimes = v.gaps, v.report.ColdTimes; len(p.Problems) > 0 {
		p.LatestRestorable = v.report.RestorableTimes.End()
	}
	return nil
}

// boundaryMinus subtracts d from h. Both h and the result are segment boundaries (the last HLC
// timestamp of a second).
func boundaryMinus(h causal.HLC, d time.Duration) causal.HLC {
	return archive.BoundaryBefore(h.Next().Time().Add(-d))
}

// selectUnneeded selects the objects to delete.
func (p *PrunePlan) selectUnneeded(headers []*archive.FullBackupHeader) {
	s := p.inventory
	cutoff := boundaryMinus(s.latestRestorable, MinRetention)
	isOld := func(o Object) bool { return o.End <= cutoff && s.archive.opts.Now().Sub(o.ModTime) > MinRetention }
	newest := newestFullBackups(s.withoutProvisional(headers))
	for i, o := range s.fullBackups {
		if isOld(o) && (headers[i] != nil || s.isCold(o)) && !p.objectsToKeep.fullBackups[i] && !newest[i] {
			p.UnneededFullBackups = append(p.UnneededFullBackups, o)
		}
	}
	// Keep the objects on both sides of a gap in the log. Without them, a restore might not notice
	// the gap.
	evidence := slices.DeleteFunc(p.logGaps, func(gap archive.Span) bool { return !p.objectsToKeep.logSpans.Overlaps(gap) })
	needed := neededLogs(s.logs, archive.Union(append(evidence, p.objectsToKeep.logSpans...)...))
	var coldPacks []archive.Span
	for i, o := range s.logs {
		if isOld(o) && !needed[i] {
			p.UnneededLogs = append(p.UnneededLogs, o)
		} else if o.NumEarlierMerged > 0 && s.isCold(o) {
			coldPacks = append(coldPacks, archive.Span{From: o.From, End: o.End.Next()})
		}
	}
	// A cold pack cannot be checked, and restores read its originals instead.
	inColdPack := archive.Union(coldPacks...)
	for _, o := range s.alreadyMergedLogs {
		if isOld(o) && !inColdPack.Contains(archive.Span{From: o.From, End: o.End.Next()}) {
			p.UnneededLogs = append(p.UnneededLogs, o)
		}
	}
	p.UnneededLogs = slices.DeleteFunc(p.UnneededLogs, p.isProof)
	for i, o := range s.metadata {
		if isOld(o) && !p.objectsToKeep.logSpans.Overlaps(restoreTimesUsingMetadata(s.metadata, i)) {
			p.UnneededMetadata = append(p.UnneededMetadata, o)
		}
	}
	for _, o := range s.unneededAccessCopies(p.objectsToKeep.logSpans) {
		if isOld(o) {
			p.UnneededMetadata = append(p.UnneededMetadata, o)
		}
	}
	p.NumRetained -= len(p.UnneededFullBackups) + len(p.UnneededLogs) + len(p.UnneededMetadata)
}

func (p *PrunePlan) isProof(o Object) bool {
	_, ok := p.proofLogs[o.Name]
	return ok
}

// ErrRulesChanged indicates that the retention rules changed after the plan was made.
var ErrRulesChanged = errors.New("the retention rules changed while the command was running; run the command again")

// Apply deletes the plan's objects, and returns the number that it skipped as unreadable.
//
// Apply is safe to interrupt: all retained times stay restorable, and no other time is restored
// incorrectly. It first writes a coverage note, which lists the time ranges whose log is kept. From
// then on, restores that need other parts of the log are refused. Without the note, a restore could
// mistake the remaining log for the complete one. The order of deletion does not matter, because no
// permitted restore needs these objects.
func (p *PrunePlan) Apply(ctx context.Context) (numSkipped int, err error) {
	unneeded := slices.Concat(p.UnneededFullBackups, p.UnneededLogs, p.UnneededMetadata)
	if len(unneeded) == 0 {
		return 0, nil
	}
	s := p.inventory
	before := s.coverage
	if err := s.writeCoverage(ctx, s.coverage.Intersect(p.objectsToKeep.logSpans)); err != nil {
		return 0, err
	}
	// From here on, SetRule rejects any new restore point that needs the objects to be deleted,
	// because writeCoverage has recorded which parts of the log are kept. A rule may have been
	// added between PlanPrune and that write, however, so check that the rules are unchanged.
	rules, err := s.archive.listRulesInStore(ctx, s.store)
	if err != nil {
		return 0, err
	}
	if !slices.Equal(rules, s.rules) {
		return 0, errors.Join(ErrRulesChanged, s.writeCoverage(ctx, before))
	}
	for batch := range slices.Chunk(unneeded, s.archive.batchSize) {
		n, err := s.deleteIfReadable(ctx, batch)
		numSkipped += n
		if err := errors.Join(err, p.trimCoverageNote(ctx)); err != nil {
			return numSkipped, err
		}
	}
	return numSkipped, nil
}

// trimCoverageNote records again that the log is complete only in the time ranges that the plan
// retains (see writeCoverage). Apply records this before it deletes anything, but a concurrent copy
// into this archive can replace that record with wider ranges.
func (p *PrunePlan) trimCoverageNote(ctx context.Context) error {
	s := p.inventory
	current, err := history.ReadCoverage(ctx, s.store, s.archive.opts.Key)
	if err != nil {
		return err
	}
	// Keep the existing coverage notes, because a concurrent prune may have written them. Clearing
	// s.coverageNoteNames stops writeCoverage from deleting any.
	s.coverage, s.coverageNoteNames = current, nil
	return s.writeCoverage(ctx, current.Intersect(p.objectsToKeep.logSpans))
}

// writeCoverage records in the archive that the log is complete for the given time ranges. It
// writes the ranges to a new object, a coverage note, and deletes the earlier notes in
// s.coverageNoteNames. If coverage spans all time, it writes no note, because an archive without one
// counts as complete.
func (s *inventory) writeCoverage(ctx context.Context, coverage archive.Spans) error {
	if slices.Equal(coverage, s.coverage) && len(s.coverageNoteNames) < 2 {
		return nil
	}
	var suffix [8]byte
	if _, err := io.ReadFull(s.archive.opts.Rand, suffix[:]); err != nil {
		return err
	}
	var notes []string
	if !slices.Equal(coverage, archive.AllTime) {
		notes = []string{fmt.Sprintf("%s%x", archive.CoveragePrefix, suffix)}
		if err := s.archive.writeNote(ctx, s.store, notes[0], archive.AppendCoverage(nil, coverage)); err != nil {
			return err
		}
	}
	for _, old := range s.coverageNoteNames {
		if slices.Contains(notes, old) {
			continue
		}
		if err := s.store.Delete(ctx, old); err != nil {
			return err
		}
	}
	s.coverage, s.coverageNoteNames = coverage, notes
	return nil
}

// deleteIfReadable deletes the objects whose headers are readable or cold. A corrupt object may not be
// what its name suggests, so it is kept and counted in numSkipped.
func (s *inventory) deleteIfReadable(ctx context.Context, objects []Object) (numSkipped int, err error) {
	found, err := readHeaders(ctx, s, "checking objects before deleting them", objects, checkHeader)
	if err != nil {
		return 0, err
	}
	var readable []Object
	for i, o := range objects {
		if found[i] != nil || s.isCold(o) {
			readable = append(readable, o)
		}
	}
	err = forEachParallel(ctx, s.archive, "deleting", readable, func(ctx context.Context, o Object) error {
		return s.store.Delete(ctx, o.Path())
	})
	return len(objects) - len(readable), err
}

// checkHeader returns an error if the header of a log object or full backup does not decode. The
// empty result lets it serve as the callback of readHeaders.
func checkHeader(o *archive.Object) (struct{}, error) {
	n, _ := archive.ParseName(o.Name)
	var err error
	switch n.Kind {
	case archive.KindLog:
		_, err = o.LogHeader()
	case archive.KindFullBackup:
		_, err = o.FullBackupHeader()
	}
	return struct{}{}, err
}
