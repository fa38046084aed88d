package history

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// Bucket identifies the bucket to read from the archive.
type Bucket struct {
	ID uint64
	// Created is the bucket's creation time. No version in the bucket is older.
	Created causal.HLC
	// RestoreStartedAt is the start time of an earlier restore that filled this bucket, or 0 if
	// none had started by the time being read. Restored items are not written to the log, so they
	// can be read only from full backups taken after RestoreStartedAt.
	RestoreStartedAt causal.HLC
	// SuccessorID, if not 0, is the ID that the bucket would get if it were dropped and created
	// again under the same name. Reading the cut fails if the log shows that such a bucket already
	// existed at the restore time.
	SuccessorID uint64
	// successorCheckEnd is the restore time if the log must be checked for writes to SuccessorID,
	// and 0 otherwise. See checkSuccessor.
	successorCheckEnd causal.HLC
	// sharesExtents makes the requests for a log object independent of the period that is read. They
	// are then larger, but the readCache can serve those of other periods.
	sharesExtents bool
	// erasures is set during a read, if the bucket has erasure records.
	erasures *archive.Erasures
	// Linearizable is set for a linearizable bucket. A cut of such a bucket omits Paxos proposals
	// that were rejected later.
	Linearizable bool
	// ItemKey, if not empty, limits the cut to the item with this archive.Item.Key. The cut then needs only
	// one range of one full backup, and the log that follows it.
	ItemKey string
	// KeyPrefix is like ItemKey for all items of one partition key, whose keys start with it.
	KeyPrefix string
}

// ConsistentCut is a consistent snapshot of one bucket at a segment boundary. It is a plan of the full
// backups and log objects to read; ForEachItem reads them.
type ConsistentCut struct {
	history *History
	bucket  Bucket
	// at is the time of the snapshot.
	at      causal.HLC
	backups *backupSet // full backups from which the restore starts
	// minBackupWatermark is the time up to which all of the chosen full backups are complete. Log
	// replay starts there.
	minBackupWatermark causal.HLC
	// logRequiredFrom is the time after which the log must be unbroken. See Bucket.ReplayBounds.
	logRequiredFrom causal.HLC
	// logStart is when backups were enabled.
	logStart causal.HLC
	// lacksFullBackup is set if a required full backup is unavailable. One is required for the
	// items that are not in the log: those written before logStart or by an earlier restore.
	lacksFullBackup bool
	allowGaps       bool       // tolerate missing and damaged objects; see PlanPartialCut
	logOnly         bool       // the cut reads no full backups; see PlanChangesFromLog
	damagedObjects  damageList // damaged objects that ForEachItem has found
	// hasLaterState is set by ForEachItem. See MayHaveLaterState.
	hasLaterState bool
}

// PlanCut plans the restore of a bucket to the time at, which must be a segment boundary (the end
// of a second). logStart is when backups were enabled. The error matches ErrNotRestorable if the
// archive does not cover that time, and is an *IncompleteError if parts of the archive are missing
// or damaged.
func (h *History) PlanCut(ctx context.Context, b Bucket, at, logStart causal.HLC) (*ConsistentCut, error) {
	c, err := h.planCut(ctx, b, at, logStart, false)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// At returns the time of the snapshot.
func (c *ConsistentCut) At() causal.HLC { return c.at }

// Bucket returns the bucket that c reads.
func (c *ConsistentCut) Bucket() Bucket { return c.bucket }

// FullBackupTimes returns the time after which c replays the log for some items, and the end of the
// newest full backup that it reads, or 0 if it reads none.
func (c *ConsistentCut) FullBackupTimes() (replayFrom, lastEnd causal.HLC) {
	for _, r := range c.backups.ranges {
		lastEnd = max(lastEnd, r.End)
	}
	return c.minBackupWatermark, lastEnd
}

// History returns the view of the archive that c reads.
func (c *ConsistentCut) History() *History { return c.history }

// ForBucket plans a snapshot of another bucket at the same time as c. If c tolerates gaps (see
// PlanPartialCut), the result does too. It is meant for reading a few seconds of transaction records,
// which a caller may repeat for many nearby times, so such cuts share their requests.
func (c *ConsistentCut) ForBucket(ctx context.Context, b Bucket) (*ConsistentCut, error) {
	b.sharesExtents = true
	return c.history.planCut(ctx, b, c.at, c.logStart, c.allowGaps)
}

// MayHaveLaterState reports whether the items from ForEachItem may include a write from after the
// snapshot time. This can happen when ForEachItem replaces a rejected Paxos proposal by a later state
// of the item (see rejectionFilter.emitReplacements).
func (c *ConsistentCut) MayHaveLaterState() bool { return c.hasLaterState }

// ForEachItem calls visit concurrently with the key (see archive.Item) and state of each archived
// item. A key can occur several times, for example in a full backup and in the log, so the caller
// combines its states with a Merger. Some states only update the TTL of existing versions. They
// have a nonzero State.Floor, so that the Merger can recognize them.
//
// If ForEachItem returns an error, the items are incomplete. ReadWithFallback recovers from damaged
// objects.
func (c *ConsistentCut) ForEachItem(ctx context.Context, visit func(key []byte, s causal.State) error) error {
	return c.ForEachItemInLeaves(ctx, func(int) bool { return true }, visit)
}

// ForEachItemInLeaves is like ForEachItem for the items in the selected leaves (see archive.NumLeaves).
// It skips the ranges of full backups that contain no such leaf, but reads as much of the log.
func (c *ConsistentCut) ForEachItemInLeaves(
	ctx context.Context, selected func(leaf int) bool, visit func(key []byte, s causal.State) error,
) error {
	if !c.bucket.Linearizable {
		return c.read(ctx, selected, visit, visit)
	}
	r, err := c.findRejections(ctx)
	if err != nil {
		return err
	}
	if err := c.read(ctx, selected, r.filter(true, visit), r.filter(false, visit)); err != nil {
		return err
	}
	c.hasLaterState = r.mayEmitLaterState(c.at)
	return r.emitReplacements(visit)
}

// read passes the states in the full backups to visitBackup, and the states in the log to visitLog.
func (c *ConsistentCut) read(
	ctx context.Context, selected func(leaf int) bool, visitBackup, visitLog func(key []byte, s causal.State) error,
) error {
	reads := c.backupReads(selected, visitBackup)
	for _, n := range c.history.logs {
		if n.From >= c.at || n.End <= c.lookbackStart() {
			continue
		}
		r := c.logRead(n, c.lookbackStart(), c.at, c.unlessInBackup(selected, visitLog))
		if !c.replays(n) {
			r.mayBeMissing, r.mayBeDamaged = true, true // the archive need not keep this object
		}
		reads = append(reads, r)
	}
	if err := c.readObjects(ctx, reads); err != nil {
		return err
	}
	return c.finishRead()
}

// backupReads returns one read for each full backup object that has a range with a selected leaf.
func (c *ConsistentCut) backupReads(
	selected func(leaf int) bool, visit func(key []byte, s causal.State) error,
) (reads []*objectRead) {
	var objects []*archive.Object
	blocks := make(map[*archive.Object][][2]int)
	for _, r := range c.backups.ranges {
		if r.NumBlocks == 0 || !r.containsAny(selected) {
			continue
		}
		if blocks[r.object] == nil {
			objects = append(objects, r.object)
		}
		blocks[r.object] = append(blocks[r.object], [2]int{r.firstBlock, r.firstBlock + r.NumBlocks})
	}
	for _, o := range objects {
		reads = append(reads, blocksRead(o, blocks[o], func(block, leaf int, key []byte, s causal.State) error {
			if !c.backups.takesLeafFrom(o, block, leaf) || !selected(leaf) {
				return nil
			}
			return visit(key, s)
		}))
	}
	return reads
}

// replays reports whether the cut needs a log object.
func (c *ConsistentCut) replays(n archive.Name) bool {
	return n.From < c.at && n.End > c.minBackupWatermark
}

// lookbackStart returns the time after which segments can hold a change that the full backups lack. Up to
// release 0.5, a rejection can be in a segment that ends before its ballot.
func (c *ConsistentCut) lookbackStart() causal.HLC {
	if !c.bucket.Linearizable || len(c.backups.ranges) == 0 {
		return c.minBackupWatermark
	}
	return causal.NewHLC(max(0, c.minBackupWatermark.Millis()-clockOffsetMargin.Milliseconds()), 0)
}

// unlessInBackup returns a visitor of the log that passes item versions to visit. It skips changes made
// after the snapshot time, and changes that the item's full backup already includes.
func (c *ConsistentCut) unlessInBackup(selected func(leaf int) bool, visit func([]byte, causal.State) error) stateVisitor {
	at, watermarks := c.at, c.backups.watermarkByLeaf
	return func(_, leaf int, key []byte, s causal.State) error {
		if !selected(leaf) {
			return nil
		}
		var versions, touched []causal.Version
		for _, v := range s.Versions {
			// A transaction that locks or unlocks the item does not change the version's dot,
			// so also consider the time of the last lock change.
			switch changed := max(v.Dot.HLC, s.Transaction().Changed); {
			case changed > at:
			case changed > watermarks[leaf], causal.HLC(s.Ballot().Number) > watermarks[leaf]:
				// Rejecting a write to a linearizable item changes the item's ballot but not
				// its dot, so the ballot is checked too.
				versions = append(versions, v)
			case v.Touched > watermarks[leaf]:
				// Only the TTL changed since the full backup. The value is still needed, because
				// the backup's replica may have missed the touch and discarded the value.
				touched = append(touched, v)
			}
		}
		if len(touched) > 0 {
			if err := visit(key, causal.State{Versions: touched, Floor: watermarks[leaf]}); err != nil {
				return err
			}
		}
		if len(versions) == 0 {
			return nil
		}
		return visit(key, causal.State{Versions: versions})
	}
}

// backupRange locates one token range within a full backup object.
type backupRange struct {
	archive.Range
	object       *archive.Object
	firstBlock   int        // index of the range's first block in object
	requiredFrom causal.HLC // see Bucket.ReplayBounds
}

// containsAny reports whether the range contains a selected leaf.
func (r backupRange) containsAny(selected func(leaf int) bool) bool {
	for leaf := int(r.FirstLeaf); leaf <= int(r.LastLeaf); leaf++ {
		if selected(leaf) {
			return true
		}
	}
	return false
}

// backupSet holds the full backup ranges from which a restore starts before it replays the log.
type backupSet struct {
	ranges []backupRange
	// rangeByLeaf maps each leaf (the top 16 bits of a token) to a 1-based index into ranges, or to
	// 0 if no backup covers it. watermarkByLeaf holds, for each leaf, the time after which the log is
	// replayed.
	rangeByLeaf     [archive.NumLeaves]int
	watermarkByLeaf []causal.HLC
	// damageErrs describes the full backups that were skipped, and damagedRanges holds their ranges
	// if their headers are intact.
	damageErrs    []error
	damagedRanges []backupRange
}

// takesLeafFrom reports whether a block of o belongs to the range that supplies a leaf. Otherwise a newer
// full backup covers the leaf.
func (b *backupSet) takesLeafFrom(o *archive.Object, block, leaf int) bool {
	if b.rangeByLeaf[leaf] == 0 {
		return false
	}
	r := &b.ranges[b.rangeByLeaf[leaf]-1]
	return r.object == o && r.firstBlock <= block && block < r.firstBlock+r.NumBlocks
}

// chooseFullBackups selects a full backup of the bucket for each leaf (1/65,536 of the ring). It
// takes the newest backup that ends by the restore time and is not known to be damaged. A leaf
// without such a backup is restored from the log alone, starting at the bucket's creation.
func (h *History) chooseFullBackups(ctx context.Context, b Bucket, at causal.HLC) (*backupSet, error) {
	out := &backupSet{watermarkByLeaf: make([]causal.HLC, archive.NumLeaves)}
	missing, numCold := archive.NumLeaves, 0
	for n, err := range h.prefetchHeaders(ctx, slices.Values(h.fullBackupCandidates(b, at))) {
		var ranges []backupRange
		if err == nil {
			ranges, err = h.usableRanges(ctx, n, b, at)
		}
		if errors.Is(err, store.ErrNotFound) {
			continue // pruned after the listing
		}
		if err != nil && !isDamaged(err) {
			return nil, err
		}
		if err = cmp.Or(err, h.damageByObject[n]); err != nil {
			if IsCold(err) {
				numCold++
			}
			out.damageErrs, out.damagedRanges = append(out.damageErrs, err), append(out.damagedRanges, ranges...)
			ranges = nil
		}
		for _, p := range ranges {
			out.ranges = append(out.ranges, p)
			if numAssigned := out.assignLeaves(p.Range); numAssigned > 0 {
				missing -= numAssigned
			} else {
				out.ranges = out.ranges[:len(out.ranges)-1]
			}
		}
		if missing == 0 || numCold == maxColdFullBackups {
			break
		}
	}
	for leaf, rangeNum := range out.rangeByLeaf {
		if rangeNum == 0 {
			out.watermarkByLeaf[leaf] = max(b.Created, 1) - 1
		}
	}
	return out, nil
}

// fullBackupCandidates returns the full backups that may hold bucket b as of the given time, newest first.
func (h *History) fullBackupCandidates(b Bucket, at causal.HLC) (out []archive.Name) {
	for _, n := range h.fullBackups {
		if n.End <= max(b.Created, b.RestoreStartedAt) {
			break
		}
		if n.From < at {
			out = append(out, n)
		}
	}
	return out
}

// usableRanges returns the token ranges in the full backup n that can serve as a starting point for
// restoring bucket b to the given time.
func (h *History) usableRanges(
	ctx context.Context, n archive.Name, b Bucket, at causal.HLC,
) (out []backupRange, err error) {
	o, err := h.open(ctx, n.String())
	if err != nil {
		return nil, err
	}
	header, err := o.FullBackupHeader()
	if err != nil || !slices.Contains(header.Buckets, b.ID) {
		return nil, err
	}
	first := 0
	for _, r := range header.Ranges {
		if b.RestoreStartedAt < r.End && r.End <= at {
			usable := backupRange{Range: r, object: o, firstBlock: first}
			usable.LowWatermark, usable.requiredFrom = b.ReplayBounds(n, r)
			out = append(out, usable)
		}
		first += r.NumBlocks
	}
	if key := cmp.Or(b.ItemKey, b.KeyPrefix); key != "" {
		out = rangesOfItem(out, key)
	}
	return out, nil
}

// assignLeaves records that the backup range r supplies the data for its leaves (a leaf is 1/65,536
// of the ring). It skips leaves that a newer backup already supplies, and returns the number that
// it assigned. r must be the last entry of b.ranges.
func (b *backupSet) assignLeaves(r archive.Range) (numAssigned int) {
	for leaf := int(r.FirstLeaf); leaf <= int(r.LastLeaf); leaf++ {
		if b.rangeByLeaf[leaf] == 0 {
			b.rangeByLeaf[leaf], b.watermarkByLeaf[leaf] = len(b.ranges), r.LowWatermark
			numAssigned++
		}
	}
	return numAssigned
}
