package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// maxDescribedGaps is the maximum number of gaps that DescribeGaps lists individually.
const maxDescribedGaps = 8

// noFullBackupDescription is the gap description for a restore that lacks a full backup. It gives
// two possible causes, because the archive does not record which full backups were taken.
const noFullBackupDescription = "the time is before the first full backup, or a full backup is missing"

// IncompleteError reports that a restore needs parts of the archive that are missing or damaged.
// It matches ErrNotRestorable.
type IncompleteError struct {
	At   causal.HLC // requested restore time
	Gaps []Gap

	advice string // see PlanCutOrAdvise
}

// Error names the missing parts.
func (e *IncompleteError) Error() string {
	if e.lacksOnlyFullBackup() {
		return fmt.Sprintf("the archive has no state of the bucket at %s: %s%s",
			archive.FormatBoundary(e.At), noFullBackupDescription, e.advice)
	}
	return fmt.Sprintf("the archive is incomplete for a restore to %s: %s", archive.FormatBoundary(e.At),
		strings.Join(DescribeGaps(e.Gaps), "; "))
}

// Unwrap returns ErrNotRestorable.
func (e *IncompleteError) Unwrap() error { return ErrNotRestorable }

// LastCompleteTime suggests an earlier restore time when the newest log objects of some nodes are
// missing (see Gap.AtLogTail). The suggested time is early enough not to need the missing objects.
// ok is false if there is no such time, or if another kind of gap would still prevent the restore.
func (e *IncompleteError) LastCompleteTime() (at causal.HLC, ok bool) {
	at = e.At
	for _, g := range e.Gaps {
		if g.AtLogTail {
			at = min(at, g.Span.From.Next().Boundary())
		}
	}
	needed := func(g Gap) bool { return g.Span.From < at && !g.AtLogTail && !g.informational }
	return at, at > 0 && at < e.At && !slices.ContainsFunc(e.Gaps, needed)
}

// DescribeGaps returns one line per gap, and summarizes any beyond maxDescribedGaps.
func DescribeGaps(gaps []Gap) (lines []string) {
	for _, g := range gaps[:min(len(gaps), maxDescribedGaps)] {
		lines = append(lines, g.String())
	}
	if more := len(gaps) - maxDescribedGaps; more > 0 {
		lines = append(lines, fmt.Sprintf("%d more (starling backup verify lists all)", more))
	}
	return lines
}

// PlanPartialCut plans a best-effort restore of a bucket to the given time. Unlike PlanCut, it
// succeeds even if needed objects are missing or damaged. ConsistentCut.MissingParts lists those objects.
func (h *History) PlanPartialCut(ctx context.Context, b Bucket, at, logStart causal.HLC) (*ConsistentCut, error) {
	return h.planCut(ctx, b, at, logStart, true)
}

// planCut chooses the full backups from which to restore bucket b to the given time, and checks
// that the log after them is complete. If partial is true, gaps in the archive are not an error.
func (h *History) planCut(ctx context.Context, b Bucket, at, logStart causal.HLC, partial bool) (*ConsistentCut, error) {
	if at > h.Frontier && (!partial || at > h.End()) {
		return nil, h.notArchivedError(ctx, at)
	}
	c := &ConsistentCut{bucket: b, at: at, logStart: logStart, allowGaps: partial}
	var err error
	if c.backups, err = h.chooseFullBackups(ctx, b, at); err != nil {
		return nil, err
	}
	c.minBackupWatermark = slices.Min(c.backups.watermarkByLeaf)
	if c.history, err = h.Covering(ctx, c.minBackupWatermark, at); err != nil {
		return nil, err
	}
	if !h.evidence.hasMetadata() {
		c.bucket.successorCheckEnd = at
	}
	c.logRequiredFrom = c.backups.requiredFrom()
	c.lacksFullBackup = c.logRequiredFrom < logStart || b.RestoreStartedAt > 0 &&
		slices.Contains(c.backups.rangeByLeaf[:], 0)
	if partial && len(c.MissingParts()) > 0 {
		c.backups.useDamagedBackups()
	}
	if err := c.checkComplete(); err != nil || partial {
		return c, err
	}
	return c.ReadWithFallback(ctx, func(c *ConsistentCut) error { return c.probeColdLog(ctx) })
}

// notArchivedError explains why a time after the frontier cannot be restored.
func (h *History) notArchivedError(ctx context.Context, at causal.HLC) error {
	h, err := h.Covering(ctx, h.Frontier, at)
	if err != nil {
		return err
	}
	text := fmt.Sprintf("%s has not been archived yet; the latest restorable time is %s",
		archive.FormatBoundary(at), archive.FormatBoundary(h.Frontier))
	if gaps := slices.DeleteFunc(h.Gaps(), func(g Gap) bool { return !g.Affects(h.Frontier, at) }); len(gaps) > 0 {
		text = fmt.Sprintf("%s cannot be restored: %s", archive.FormatBoundary(at), strings.Join(DescribeGaps(gaps), "; "))
	}
	return fmt.Errorf("%s: %w", text, ErrNotRestorable)
}

// End returns the end time of the newest log object of any node. Other nodes may not have archived
// that far, so the result can be later than the latest restorable time, h.Frontier.
func (h *History) End() causal.HLC {
	if len(h.processEndTimes) == 0 {
		return 0
	}
	return h.processEndTimes[len(h.processEndTimes)-1]
}

// checkComplete returns an *IncompleteError if the archive lacks parts that this snapshot needs. It
// always returns nil for a best-effort restore (see PlanPartialCut).
func (c *ConsistentCut) checkComplete() error {
	if gaps := c.MissingParts(); !c.allowGaps && len(gaps) > 0 {
		return &IncompleteError{At: c.at, Gaps: gaps}
	}
	return nil
}

// ReportGap lets a caller report that data needed for this snapshot is missing. If c tolerates gaps
// (see PlanPartialCut), ReportGap returns a Gap with the description. Otherwise it returns an
// *IncompleteError.
func (c *ConsistentCut) ReportGap(description string) ([]Gap, error) {
	gaps := []Gap{{Description: description, Span: archive.AllTime[0]}}
	if !c.allowGaps {
		return nil, &IncompleteError{At: c.at, Gaps: gaps}
	}
	return gaps, nil
}

// MissingParts returns the gaps in the archive that affect this snapshot. ForEachItem reads more
// log headers, so it can reveal further gaps.
func (c *ConsistentCut) MissingParts() (out []Gap) {
	h := c.history
	if c.lacksFullBackup {
		out = append(out, Gap{Description: noFullBackupDescription, Span: archive.AllTime[0]})
	}
	if c.at > h.Frontier {
		out = append(out, Gap{Description: "some nodes have not archived their changes",
			Span: archive.Span{From: h.Frontier, End: c.at}})
	}
	out = append(out, c.logGaps(c.logRequiredFrom)...)
	if out = append(out, c.coldLookaheadGaps()...); len(out) == 0 {
		return nil
	}
	var cold []Gap // these come first, because retrieving them may make the other gaps irrelevant
	for _, err := range c.backups.damageErrs {
		g := Gap{Description: err.Error(), Span: archive.AllTime[0], IsCold: IsCold(err), informational: true}
		if g.IsCold {
			cold = append(cold, g)
		} else {
			out = append(out, g)
		}
	}
	return append(cold, out...)
}

// logGaps returns the gaps that affect a replay of the log from the given time.
func (c *ConsistentCut) logGaps(from causal.HLC) (out []Gap) {
	h, replayFrom := c.history, max(from, c.logStart)
	needed := archive.Union(archive.Span{From: replayFrom, End: c.at})
	for _, pruned := range needed.Subtract(h.completeLogSpans) {
		description := "the archive is missing some of the changes, because they were pruned or not copied"
		out = append(out, Gap{Description: description, Span: pruned})
	}
	for _, g := range h.Gaps() {
		if g.Affects(replayFrom, c.at) && (g.IsMetadata || h.completeLogSpans.Intersect(needed).Overlaps(g.Span)) {
			out = append(out, g)
		}
	}
	return out
}

// damageList collects the damaged objects that are found while a bucket's snapshot (a cut) is read.
type damageList struct {
	mu   sync.Mutex
	errs []*archive.DamagedError
}

// recordIfDamaged records err and returns nil if err is an *archive.DamagedError. It returns any
// other error unchanged. Continuing after damage lets one pass find all damaged objects, so that
// ConsistentCut.ReadWithFallback can avoid them all in a single retry.
func (d *damageList) recordIfDamaged(err error) error {
	damaged, ok := errors.AsType[*archive.DamagedError](err)
	if !ok {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.errs = append(d.errs, damaged)
	return nil
}

// finishRead runs after all of c's objects have been read. It returns an error if the read found
// damage that was unknown when c was planned. Otherwise it calls checkComplete again, because the
// log headers that were just read can reveal new gaps.
func (c *ConsistentCut) finishRead() error {
	for _, damaged := range c.damagedObjects.errs {
		if n, _ := archive.ParseName(damaged.Name); c.history.damageByObject[n] == nil ||
			!c.allowGaps && n.Kind == archive.KindFullBackup {
			return damaged
		}
	}
	return c.checkComplete()
}

// ReadWithFallback passes c to the callback read, which should call ConsistentCut.ForEachItem. If the
// callback fails because objects are damaged, ReadWithFallback plans a new cut without those
// objects and retries. A damaged pack (merged log object) is replaced by the log objects that were
// merged into it. A damaged full backup is replaced by an older one and a longer replay of the log.
// read must discard the items of a failed call. ReadWithFallback returns the last cut that it
// passed to read.
func (c *ConsistentCut) ReadWithFallback(ctx context.Context, read func(*ConsistentCut) error) (*ConsistentCut, error) {
	for {
		err := read(c)
		if !isDamaged(err) {
			return c, err
		}
		h := c.history.clone()
		if h.markDamaged(c.damagedObjects.errs); len(h.damageByObject) == len(c.history.damageByObject) {
			return c, err
		}
		if err := h.sampleHeaders(ctx); err != nil {
			return c, err
		}
		if h.hasDoubts() {
			if h, err = h.viewOf(ctx, archive.AllTime[0]); err != nil {
				return c, err
			}
		}
		var next *ConsistentCut
		if c.logOnly {
			next, err = h.PlanChangesFromLog(ctx, c.bucket, c.minBackupWatermark, c.at)
		} else {
			next, err = h.planCut(ctx, c.bucket, c.at, c.logStart, c.allowGaps)
		}
		if err != nil {
			return c, err
		}
		c = next
	}
}

// withoutPack returns a copy of h that reads a pack's originals instead, as a restore would. It returns nil
// unless err reveals a damaged or cold pack.
func (h *History) withoutPack(err error) *History {
	damaged, ok := errors.AsType[*archive.DamagedError](err)
	if !ok {
		return nil
	}
	n, _ := archive.ParseName(damaged.Name)
	if n.NumEarlierMerged == 0 || h.damageByObject[n] != nil {
		return nil
	}
	fallback := h.clone()
	fallback.damageByObject[n] = damaged
	fallback.selectLogs()
	return fallback
}

// markDamaged records that objects are damaged.
func (h *History) markDamaged(objects []*archive.DamagedError) {
	for _, damaged := range objects {
		if n, ok := archive.ParseName(damaged.Name); ok {
			h.damageByObject[n] = damaged
		}
	}
}

// DamagedObjects returns the objects that the history knows to be damaged, sorted by name.
func (h *History) DamagedObjects() (out []*archive.DamagedError) {
	for _, err := range h.damageByObject {
		if damaged, ok := errors.AsType[*archive.DamagedError](err); ok {
			out = append(out, damaged)
		}
	}
	slices.SortFunc(out, func(a, b *archive.DamagedError) int { return strings.Compare(a.Name, b.Name) })
	return out
}

// DamageErrors returns the damaged objects that were found while c was planned and read. It
// omits cold objects, which are normal in the old parts of an archive.
func (c *ConsistentCut) DamageErrors() (out []error) {
	out = slices.Clone(c.backups.damageErrs)
	for _, damaged := range c.history.DamagedObjects() {
		if !slices.Contains(out, error(damaged)) {
			out = append(out, damaged)
		}
	}
	return slices.DeleteFunc(out, IsCold)
}

// useDamagedBackups assigns damaged full backups to the parts of the ring that have no intact
// backup, because most blocks of a damaged backup may still be readable. The start of log replay
// (b.watermarkByLeaf) stays unchanged. The restore therefore replays the whole log for those parts
// of the ring, which can recover items that were in the unreadable blocks.
func (b *backupSet) useDamagedBackups() {
	for _, p := range b.damagedRanges {
		b.ranges = append(b.ranges, p)
		for leaf := int(p.FirstLeaf); leaf <= int(p.LastLeaf); leaf++ {
			if b.rangeByLeaf[leaf] == 0 {
				b.rangeByLeaf[leaf] = len(b.ranges)
			}
		}
	}
}
