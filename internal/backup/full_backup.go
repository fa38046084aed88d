package backup

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// fullBackupRecordsKey is the storage metadata key of this node's backupRecords.
	fullBackupRecordsKey = "node/bases"
	// fullBackupPartitionsKey is the storage metadata key of those records' partition count.
	fullBackupPartitionsKey = "node/bases-partitions"
	// fullBackupPollInterval is how often a node checks which full backups are due.
	fullBackupPollInterval = 10 * time.Second
	// fullBackupRetryDelay is the delay before retrying a partition that could not be copied, for
	// example because an item is corrupt.
	fullBackupRetryDelay = 10 * time.Minute
	// fullDiskRetryDelay replaces that delay after a lack of space.
	fullDiskRetryDelay = 30 * time.Second
)

// fullBackupRunner writes full backups. It backs up the partitions whose watermark rounds this node
// runs (see Rounds.LedPartitions), and also backs up newly restored buckets.
type fullBackupRunner struct {
	opts            *Options
	archiver        *Archiver
	uploader        *Uploader
	restoreThrottle *restore.Throttle

	// numPostRestoreBackups counts the full backup objects of restored buckets, to give each a unique
	// name.
	numPostRestoreBackups atomic.Uint64
	// unfinished holds the partitions of which only a part has been uploaded. Only run uses it.
	unfinished  map[antientropy.GroupPartition]partitionBackup
	provisional provisionalBackups
	// hasWritten is set once this process has finished the backup of a partition, and logged describes the
	// last full backup whose end it logged. Only run uses them.
	hasWritten bool
	logged     finishedBackup
}

// partitionBackup is the progress of one partition's full backup, which can span several objects.
type partitionBackup struct {
	cursor      partitionCursor
	record      backupRecord // the lowest low watermark and the latest end of the uploaded parts
	done        bool
	updatedAt   time.Time
	provisional *provisionalBackup // nil for an ordinary backup
}

// run writes full backups as they become due.
func (f *fullBackupRunner) run(ctx context.Context) {
	var (
		records      backupRecords
		requested    causal.HLC // time of the latest request for a full backup
		minWatermark causal.HLC // low watermark that a requested backup must exceed
		failure      error      // latest error since a full backup was last requested
	)
	// failed holds the time at which to retry each partition whose backup has failed.
	failed := make(map[antientropy.GroupPartition]time.Time)
	awaitsRetry := func(p antientropy.GroupPartition) bool { return f.opts.Now().Before(failed[p]) }
	f.provisional.load()
	pause := fullBackupPollInterval
	for number := uint64(0); workers.SleepOrWake(ctx, pause, f.archiver.fullBackupCh); {
		if pause = fullBackupPollInterval; !f.archiver.hasUploadedLog() {
			records = nil
			continue
		}
		if !f.opts.Status.ClockConfirmed() {
			continue
		}
		f.archiver.requestBackupAfterOverflow(ctx)
		if latest := f.opts.Metadata.Snapshot().Archiving.FullBackupRequestedAt; latest != requested {
			requested, minWatermark, failure = latest, causal.MaxHLC, nil
			clear(failed)
			clear(f.unfinished)
		}
		if minWatermark == causal.MaxHLC {
			minWatermark = f.requiredLowWatermark(requested)
		}
		err := error(nil)
		if records == nil {
			f.unfinished = make(map[antientropy.GroupPartition]partitionBackup)
			records, err = f.loadRecords()
			if len(records) > 0 {
				err = f.saveRecords(records) // adds the partition count if it is missing
			}
		}
		for err == nil {
			due := slices.DeleteFunc(f.duePartitions(records, minWatermark), awaitsRetry)
			var provisional map[antientropy.GroupPartition]*provisionalBackup
			if len(due) == 0 {
				waiting, logFrom := f.awaitingWatermark(records, requested, minWatermark)
				f.provisional.prepare(ctx, waiting, logFrom)
				due, provisional = f.provisional.nextBatch(waiting, awaitsRetry)
			}
			if len(due) == 0 {
				break
			}
			// Retries go last, so that partitions that keep failing cannot starve the others.
			if untried := slices.DeleteFunc(slices.Clone(due), func(p antientropy.GroupPartition) bool {
				return !failed[p].IsZero()
			}); len(untried) > 0 {
				due = untried
			}
			f.publishProgress(records, minWatermark, nil)
			err = f.backUpPartitions(ctx, number+1, due, provisional, records)
			number++
			// Skip a failed partition for a while, so that it does not block the others.
			if partErr, ok := errors.AsType[*partitionError](err); ok {
				failed[partErr.GroupPartition] = f.opts.Now().Add(retryDelay(err))
				delete(f.provisional.synchronized, partErr.GroupPartition) // the replica may have lost data
			}
		}
		if err != nil && ctx.Err() == nil {
			failure = err
			retrylog.Warn(f.opts.Log, "full backup failed; will retry", "error", err)
		}
		if report := f.publishProgress(records, minWatermark, failure); report.GetPending() == 0 {
			failure = nil
			f.logIfFinished(records, report)
		} else if err == nil && boundaryAge(f.opts.Clock, requested) < time.Minute {
			pause = time.Second // poll faster, because an operator is waiting
		}
	}
}

// retryDelay returns how long to skip a partition whose backup failed with err.
func retryDelay(err error) time.Duration {
	if errors.Is(err, storage.ErrDiskFull) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fullDiskRetryDelay
	}
	return fullBackupRetryDelay
}

// duePartitions returns partitions that need a full backup, in ascending order. All belong to one
// replication group, the one with the oldest backup. For a backup that an operator requested, a
// partition is not due until its low watermark exceeds minWatermark.
func (f *fullBackupRunner) duePartitions(
	records backupRecords, minWatermark causal.HLC,
) (due []antientropy.GroupPartition) {
	archiving := f.opts.Metadata.Snapshot().Archiving
	overflowEnd := f.archiver.lastOverflowEnd()
	from := max(archiving.LogStart, overflowEnd)
	before := max(causal.NewHLC(f.opts.Clock.WallTime().Add(-f.opts.Config.FullBackupInterval).UnixMilli(), 0), from)
	for _, p := range f.opts.Rounds.LedPartitions() {
		last := f.lastBackup(records, p)
		if last.end > before && last.lowWatermark >= overflowEnd && last.isUpToDate(archiving) {
			continue
		}
		// A restore loads the full backup and then replays the log, starting at the backup's low
		// watermark. The partition must therefore wait until its low watermark has passed the time
		// from which the archived log is complete.
		lowWatermark := max(from, last.end, archiving.FullBackupRequestedAt)
		if !last.isUpToDate(archiving) {
			lowWatermark = max(lowWatermark, minWatermark)
		}
		if c := f.watermarks(p); c.LowWatermark > lowWatermark && !c.Rebuilding {
			due = append(due, p)
		}
	}
	if len(due) == 0 {
		return nil
	}
	first := slices.MinFunc(due, func(x, y antientropy.GroupPartition) int {
		return cmp.Compare(f.lastBackup(records, x).end, f.lastBackup(records, y).end)
	})
	due = slices.DeleteFunc(due, func(p antientropy.GroupPartition) bool { return p.Group != first.Group })
	slices.SortFunc(due, func(x, y antientropy.GroupPartition) int { return cmp.Compare(x.Partition, y.Partition) })
	return due
}

// awaitingWatermark returns the partitions whose required full backup waits for their low watermark to pass
// logFrom, the time after which the log is unbroken. minWatermark belongs to the request with the given time.
func (f *fullBackupRunner) awaitingWatermark(
	records backupRecords, requested, minWatermark causal.HLC,
) (waiting antientropy.RoundAssignment, logFrom causal.HLC) {
	archiving := f.opts.Metadata.Snapshot().Archiving
	if !archiving.Enabled || archiving.FullBackupRequestedAt != requested {
		return waiting, causal.MaxHLC
	}
	logFrom = f.unbrokenLogStart(archiving, minWatermark)
	waiting = f.opts.Rounds.Assignment()
	waiting.Partitions = slices.DeleteFunc(waiting.Partitions, func(p antientropy.RoundParticipants) bool {
		return f.lastBackup(records, p.GroupPartition).isUpToDate(archiving) ||
			f.watermarks(p.GroupPartition).LowWatermark > logFrom
	})
	return waiting, logFrom
}

// unbrokenLogStart returns the time that a partition's low watermark must pass before its required full backup.
func (f *fullBackupRunner) unbrokenLogStart(archiving metadata.ArchivingState, minWatermark causal.HLC) causal.HLC {
	return max(fullBackupRequiredAt(archiving), f.archiver.lastOverflowEnd(), minWatermark)
}

// watermarks returns the current watermarks of this node's replica of partition p.
func (f *fullBackupRunner) watermarks(p antientropy.GroupPartition) storage.Watermarks {
	first, _ := f.opts.Metadata.Snapshot().Epoch.PartitionRange(p.Partition)
	return f.opts.Store.WatermarksFor(p.Group, uint64(first))
}

// backUpPartitions uploads one full backup object with as much of the due partitions as fits, and
// updates the records of those that it completes. number is the sequence number in the object's name.
// provisional is nil for an ordinary backup.
func (f *fullBackupRunner) backUpPartitions(
	ctx context.Context, number uint64, due []antientropy.GroupPartition,
	provisional map[antientropy.GroupPartition]*provisionalBackup, records backupRecords,
) error {
	snap := f.opts.Metadata.Snapshot()
	shared := cmp.Or(provisional[due[0]], new(provisionalBackup))
	var buckets []uint64
	for _, b := range snap.Buckets() {
		if b.ReplicationGroup == due[0].Group && b.Restore == nil && !slices.Contains(shared.Omitted, b.ID) {
			buckets = append(buckets, b.ID)
		}
	}
	var backups []partitionBackup // one for each of the first due partitions
	end, err := f.upload(ctx, number, buckets, func(w *fullBackupWriter) error {
		w.provisionalFrom = shared.From
		for i := 0; i < len(due) && !w.isFull(); i++ {
			backup := f.resume(due[i], snap, provisional[due[i]])
			if i > 0 && backup.cursor.rangeSize == 0 {
				backup.cursor.rangeSize = backups[i-1].cursor.rangeSize // partitions have similar sizes
			}
			if err := f.copyPartition(ctx, w, snap, due[i], &backup); err != nil {
				return &partitionError{due[i], err}
			}
			backups = append(backups, backup)
			if backup.done {
				f.publishCopied(records, due[i])
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for i, backup := range backups {
		backup.record.end = max(backup.record.end, end)
		backup.updatedAt = f.opts.Now()
		if !backup.done {
			f.unfinished[due[i]] = backup
			continue
		}
		f.hasWritten = true
		delete(f.unfinished, due[i])
		delete(f.provisional.synchronized, due[i])
		if backup.provisional == nil {
			records[due[i]] = backup.record
		} else {
			backup.provisional.End = backup.record.end
			f.provisional.written[due[i]] = backup.provisional
		}
	}
	if provisional != nil {
		return f.provisional.save()
	}
	return f.saveRecords(records)
}

// resume returns the unfinished backup of p, or a new one if there is none or its parts are outdated.
//
// Unfinished backups are kept only in memory, so after a restart the node copies such a partition from its
// start.
func (f *fullBackupRunner) resume(
	p antientropy.GroupPartition, snap *metadata.Snapshot, provisional *provisionalBackup,
) partitionBackup {
	backup := f.unfinished[p]
	isRecent := f.opts.Now().Sub(backup.updatedAt) < max(f.opts.Config.FullBackupInterval, fullBackupRetryDelay)
	isSameRange := backup.record.numPartitions == snap.Epoch.Partitions()
	reachesLog := provisional != nil || backup.record.lowWatermark > snap.Archiving.LogStart
	if isRecent && isSameRange && reachesLog && backup.provisional == provisional {
		return backup
	}
	return partitionBackup{
		record: backupRecord{lowWatermark: causal.MaxHLC, numPartitions: snap.Epoch.Partitions()}, provisional: provisional,
	}
}

// copyPartition adds the next part of the local replica of partition p to a full backup. The part must
// contain every write up to the replica's low watermark from before the copy, so the copy fails if the
// replica may have lost data meanwhile or the ring has changed.
func (f *fullBackupRunner) copyPartition(
	ctx context.Context, w *fullBackupWriter, snap *metadata.Snapshot, p antientropy.GroupPartition,
	backup *partitionBackup,
) (err error) {
	marks := f.watermarks(p)
	lowWatermark := marks.LowWatermark
	if backup.provisional != nil {
		lowWatermark = max(lowWatermark, backup.provisional.lowWatermark)
	}
	backup.record.lowWatermark = min(backup.record.lowWatermark, lowWatermark)
	backup.done, err = w.copyPartition(ctx, snap.Epoch, p.Partition, lowWatermark, &backup.cursor)
	if err != nil {
		return err
	}
	current := f.watermarks(p)
	// The log after a provisional backup's low watermark may lack a delete, so the backup must have its tombstone.
	isOutdated := backup.provisional != nil &&
		(current.GCThreshold > lowWatermark || backup.provisional.epoch != snap.Epoch.Number)
	if isOutdated || current.Rebuilding || current.LowWatermark < marks.LowWatermark ||
		f.opts.Metadata.Snapshot().Epoch != snap.Epoch {
		return errors.New("the local replica or the ring changed during the backup")
	}
	return nil
}

// backUpRestoredBucket writes a full backup of a restored bucket, for the partitions whose first
// live owner is this node. The bucket has no version older than the start of the restore, so that
// time serves as the low watermark. The function does nothing unless this node is uploading its
// log.
func (f *fullBackupRunner) backUpRestoredBucket(
	ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket,
) error {
	if !f.archiver.hasUploadedLog() {
		return nil
	}
	alive := func(id ring.NodeID) bool { return id == f.opts.Self || f.opts.Members.Responsive(id) }
	var partitions []int
	for p := range snap.Epoch.Partitions() {
		owners := snap.Epoch.Owners(p, b.ReplicationGroup)
		if at := slices.IndexFunc(owners, alive); at >= 0 && owners[at] == f.opts.Self {
			partitions = append(partitions, p)
		}
	}
	writers, ctx := errgroup.WithContext(ctx)
	for part := range slices.Chunk(partitions, max(1, (len(partitions)+restore.NumWriters-1)/restore.NumWriters)) {
		writers.Go(func() error { return f.backUpRestoredPartitions(ctx, snap, b, part) })
	}
	return writers.Wait()
}

// backUpRestoredPartitions writes a full backup of the given partitions of a restored bucket.
func (f *fullBackupRunner) backUpRestoredPartitions(
	ctx context.Context, snap *metadata.Snapshot, b *metadata.Bucket, partitions []int,
) error {
	var cursor partitionCursor
	for len(partitions) > 0 {
		_, err := f.upload(ctx, 1<<32+f.numPostRestoreBackups.Add(1), []uint64{b.ID},
			func(w *fullBackupWriter) error {
				w.restoreThrottle = f.restoreThrottle
				for len(partitions) > 0 && !w.isFull() {
					done, err := w.copyPartition(ctx, snap.Epoch, partitions[0], b.RestoreStartedAt(), &cursor)
					if err != nil {
						return fmt.Errorf("partition %d: %w", partitions[0], err)
					}
					if done {
						partitions = partitions[1:]
						cursor.numCopied = 0
					}
				}
				return nil
			})
		if err != nil {
			return err
		}
	}
	return nil
}

// upload builds and uploads one full backup object, whose name has the given sequence number. The
// fill callback copies partitions into the object. If it copies nothing, nothing is uploaded. The
// returned end time is at or after every write in the object.
func (f *fullBackupRunner) upload(
	ctx context.Context, number uint64, buckets []uint64, fill func(*fullBackupWriter) error,
) (end causal.HLC, err error) {
	if err := f.uploader.checkCanUpload(ctx); err != nil {
		return 0, err
	}
	// If the node crashes and leaves this temporary file behind, spool.Open deletes it.
	path := f.opts.FS.PathJoin(f.opts.Config.DataDir, "spool", fmt.Sprintf("base-%d.new", number))
	file, err := f.opts.Store.Disk().ScratchFS().Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, f.opts.FS.Remove(path)) }()
	// If the file is damaged, the upload fails, and the caller's retry copies the partitions again.
	checksums := new(spool.Checksums)
	w, err := newFullBackupWriter(f.opts.Store, io.MultiWriter(checksums, file), buckets)
	if err == nil {
		err = fill(w)
	}
	if err = errors.Join(err, file.Close()); err != nil || len(w.header.Ranges) == 0 {
		return 0, err
	}
	name := archive.Name{
		Kind: archive.KindFullBackup, Node: f.opts.Self, ProcessID: f.opts.Store.ProcessID(), SeqNum: number,
		From: math.MaxUint64,
	}
	for _, r := range w.header.Ranges {
		name.From, name.End = min(name.From, r.LowWatermark), max(name.End, r.End)
	}
	name.From = name.From.Next().Boundary()
	if w.provisionalFrom > 0 {
		name.From, name.Provisional = w.provisionalFrom, true
	}
	o := plaintextObject{name: name.String()}
	o.header, o.blockSizes, o.blocks = archive.EncodeIndexedFullBackup(w.header,
		archive.ObjectBody{BlockSizes: w.blockWriter.BlockSizes, BlockContents: w.blockWriter.BlockContents,
			Blocks: fileReader{f.opts.FS, path, checksums}})
	if err := f.uploader.put(ctx, o, bulkStallTimeout); err != nil {
		return 0, err
	}
	f.archiver.advanceLastWrite(name.End)
	return name.End, nil
}

// partitionError reports that the full backup of one partition failed.
type partitionError struct {
	antientropy.GroupPartition
	err error
}

func (e *partitionError) Error() string { return fmt.Sprintf("partition %d: %v", e.Partition, e.err) }
func (e *partitionError) Unwrap() error { return e.err }

// loadRecords reads from local storage when this node last backed up each partition.
func (f *fullBackupRunner) loadRecords() (backupRecords, error) {
	count, err := f.opts.Store.Meta(fullBackupPartitionsKey)
	if err != nil {
		return nil, err
	}
	numPartitions := f.opts.Metadata.Snapshot().Epoch.Partitions() // releases before 0.4 store no count
	if len(count) == 4 {
		numPartitions = int(binary.BigEndian.Uint32(count))
	}
	records := make(backupRecords)
	b, err := f.opts.Store.Meta(fullBackupRecordsKey)
	if err != nil {
		return nil, err
	}
	var m peerpb.ArchiveBases
	if err := proto.Unmarshal(b, &m); err != nil {
		return nil, fmt.Errorf("failed to decode metadata record %s: %w", fullBackupRecordsKey, err)
	}
	for _, base := range m.GetBases() {
		p := antientropy.GroupPartition{Group: int(base.GetN()), Partition: int(base.GetPartition())}
		records[p] = backupRecord{causal.HLC(base.GetFloor()), causal.HLC(base.GetEnd()), numPartitions}
	}
	return records, nil
}

// saveRecords stores when this node last backed up each partition. It does not sync: losing the
// update only causes an extra full backup.
func (f *fullBackupRunner) saveRecords(records backupRecords) error {
	var m peerpb.ArchiveBases
	numPartitions := f.opts.Metadata.Snapshot().Epoch.Partitions()
	for p, r := range records {
		if r.numPartitions != numPartitions {
			continue
		}
		m.Bases = append(m.Bases, &peerpb.ArchiveBase{
			N: uint32(p.Group), Partition: uint32(p.Partition), End: uint64(r.end), Floor: uint64(r.lowWatermark),
		})
	}
	b, err := proto.Marshal(&m)
	if err != nil {
		return err
	}
	if err := f.opts.Store.SetMetaNoSync(fullBackupRecordsKey, b); err != nil {
		return err
	}
	// The count is written last, so that a crash cannot leave old records with a new count.
	return f.opts.Store.SetMetaNoSync(fullBackupPartitionsKey, binary.BigEndian.AppendUint32(nil, uint32(numPartitions)))
}
