package storage

import (
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/base/workers"
)

// spacePollInterval is how often the store polls free disk space. Between polls, the store counts
// written bytes, and polls early if the count approaches the threshold. The store's own writes
// therefore cannot overrun the disk reserve. Space used by other programs can go unnoticed for up
// to one interval.
const spacePollInterval = time.Second

// spaceMonitor tracks the free space on the store's disk, and rejects writes when it runs low (see
// WriteClass). While free space cannot be determined, it admits all writes, and a full disk then
// fails the store.
type spaceMonitor struct {
	fs                vfs.FS
	dir               string
	logger            *slog.Logger
	configuredReserve uint64 // bytes to keep free; 0 selects defaultDiskReserve
	memTableBytes     uint64
	countInodes       func(dir string) inodeUsage

	ballast *ballast // placeholder file that is deleted to free space on a full disk
	quota   *userQuota
	// level holds the current spaceLevel.
	level            atomic.Int32
	freeBytes        atomic.Uint64 // free bytes at the last poll
	usableBytes      atomic.Uint64 // freeBytes, or less if lacksInodes is set (see inodeUsage.asBytes)
	lacksInodes      atomic.Bool   // inodes are scarcer than bytes
	freeInodes       atomic.Uint64
	effectiveReserve atomic.Uint64 // bytes to keep free, as of the last poll
	bytesSincePoll   atomic.Uint64 // bytes written since the last poll
	bufferedBytes    atomic.Int64  // bytes in write buffers, which count as used
	stagedBytes      atomic.Int64  // bytes in the batches that countStaged has seen
	heldBytes        atomic.Int64  // size of the background writes in progress
	rejectedWrites   atomic.Uint64
	becameFull       atomic.Bool   // the disk became full and tick has not yet reported it
	fullnessChanged  chan struct{} // see Disk.FullnessChanged
	// floors holds the free space that each WriteClass must leave, or zeros while free space is unknown.
	floors      [numWriteClasses]atomic.Uint64
	compactions compactionSpace

	mu         sync.Mutex // serializes polls
	pollFailed bool       // the last poll failed
}

func newSpaceMonitor(o Options) *spaceMonitor {
	w := &spaceMonitor{
		countInodes: countInodes,
		fs:          o.FS, dir: o.Dir, logger: o.Logger, configuredReserve: uint64(o.DiskReserve),
		memTableBytes: uint64(o.MemTableBytes),
		ballast:       newBallast(o.FS, o.Dir), fullnessChanged: make(chan struct{}, 1),
		quota: newUserQuota(o.FS, o.Dir),
	}
	if vfs.Root(o.FS) != vfs.Default {
		w.countInodes = func(string) inodeUsage { return inodeUsage{} }
	}
	return w
}

// start detects an existing ballast and performs the first poll. It returns false if the file
// system does not report disk usage.
func (w *spaceMonitor) start(isRestart bool) bool {
	u, err := w.fs.GetDiskUsage(w.dir)
	if errors.Is(err, vfs.ErrUnsupported) {
		return false
	}
	if err == nil {
		w.ballast.detectExisting(ballastSize(w.reserveFor(u), w.memTableBytes))
		if w.ballast.missing() && isRestart {
			// The last process may have exhausted a quota, and a new ballast would take what is left of it.
			w.quota.suspect()
		}
	}
	w.poll(0)
	return true
}

// reserveFor returns the number of bytes to keep free on the disk that u describes.
func (w *spaceMonitor) reserveFor(u vfs.DiskUsage) uint64 {
	if w.configuredReserve > 0 {
		return w.configuredReserve
	}
	return defaultDiskReserve(u.TotalBytes, w.memTableBytes)
}

// poll measures free space and updates the spaceLevel, treating extraBytes as already written.
func (w *spaceMonitor) poll(extraBytes uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	// Reset the count first, so that concurrent writes are counted twice rather than missed.
	w.bytesSincePoll.Store(0)
	buffered := uint64(w.bufferedBytes.Load())
	u, err := w.fs.GetDiskUsage(w.dir)
	if err != nil {
		if !w.pollFailed {
			w.logger.Warn("failed to determine free disk space; accepting writes without enforcing the disk reserve",
				"dir", w.dir, "error", err)
		}
		w.pollFailed = true
		w.setFloors(spaceThresholds{}, false)
		w.setLevel(spaceOK)
		return
	}
	w.pollFailed = false
	rule := spaceThresholds{reserve: w.reserveFor(u), ballast: w.ballast.size}
	ample := 3*rule.reserve + rule.ballast // exceeds every threshold
	// A measurement must not fill the disk itself, which other programs may share.
	u.AvailBytes = saturatingSub(min(u.AvailBytes, w.quota.available(min(ample, u.AvailBytes*7/8))), buffered)
	inodes := w.countInodes(w.dir)
	usable := min(u.AvailBytes, inodes.asBytes(rule.reserve))
	w.freeBytes.Store(u.AvailBytes)
	w.usableBytes.Store(usable)
	w.lacksInodes.Store(usable < u.AvailBytes)
	w.freeInodes.Store(inodes.free)
	w.effectiveReserve.Store(rule.reserve)
	ballastMissing := w.ballast.missing()
	w.setFloors(rule, ballastMissing)
	w.setLevel(rule.nextLevel(spaceLevel(w.level.Load()), saturatingSub(usable, extraBytes), ballastMissing))
}

func (w *spaceMonitor) setFloors(rule spaceThresholds, ballastMissing bool) {
	for class := range w.floors {
		w.floors[class].Store(rule.floor(WriteClass(class), ballastMissing))
	}
}

// isMeasured reports whether the last poll succeeded.
func (w *spaceMonitor) isMeasured() bool { return w.floors[ClassGrowing].Load() > 0 }

// setLevel sets the spaceLevel and logs when writes stop or resume. The caller must hold mu.
func (w *spaceMonitor) setLevel(level spaceLevel) {
	before := spaceLevel(w.level.Load())
	w.level.Store(int32(level))
	switch {
	case before == spaceOK && level != spaceOK:
		w.becameFull.Store(true)
		workers.Notify(w.fullnessChanged)
		w.logger.Warn("disk is nearly full; rejecting writes until space is freed (reads are unaffected)",
			"dir", w.dir, "free_bytes", w.freeBytes.Load(), "reserve_bytes", w.effectiveReserve.Load(),
			"out_of_inodes", w.lacksInodes.Load())
	case before != spaceOK && level == spaceOK:
		workers.Notify(w.fullnessChanged)
		w.logger.Info("disk space is available again; resuming writes", "dir", w.dir, "free_bytes", w.freeBytes.Load())
	}
}

// tick measures free space, and recreates the ballast file (emergency disk space) if it fits. It
// returns true once each time the disk becomes full.
func (w *spaceMonitor) tick() (filled bool) {
	w.quota.isStale.Store(true)
	w.poll(0)
	w.lendBallast()
	switch spaceLevel(w.level.Load()) {
	case spaceOK:
		w.becameFull.Store(false)
		w.ensureBallast()
	case spaceFull:
		return w.becameFull.Swap(false)
	}
	return false
}

// releaseBallast deletes the ballast, if it exists, when a write or a compaction has run out of space.
// Deleting it earlier would give the space to whichever program is filling the disk. The next write
// triggers a poll.
func (w *spaceMonitor) releaseBallast() bool {
	if !w.ballast.release() {
		return false
	}
	w.quota.isStale.Store(true)
	w.usableBytes.Store(0)
	w.logger.Warn("disk is full; deleting the ballast file to free space", "dir", w.dir)
	return true
}

// ensureBallast creates the ballast file if necessary. Call it only when the level is spaceOK,
// which guarantees that the file fits.
func (w *spaceMonitor) ensureBallast() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pollFailed {
		return
	}
	if err := w.ballast.ensure(); err != nil {
		w.noteQuotaError(err)
		w.logger.Debug("failed to create the ballast file; will retry", "error", err)
	}
}

// addWritten counts n bytes that were or will be written.
func (w *spaceMonitor) addWritten(n int) { w.bytesSincePoll.Add(uint64(n)) }

// countStaged makes all writes leave room for the contents of b, which a poll cannot see because they are
// not on the disk yet. The caller must defer forgetStaged.
func (w *spaceMonitor) countStaged(b *batch) {
	w.stagedBytes.Add(int64(b.Len() - b.countedBytes))
	b.countedBytes = b.Len()
}

func (w *spaceMonitor) forgetStaged(b *batch) { w.stagedBytes.Add(int64(-b.countedBytes)) }

// admit accounts for a write of n bytes, or rejects it with *DiskFullError. Call it before making
// any change. stagedBytes is the size of the batch that the write joins, unless countStaged covers it.
func (w *spaceMonitor) admit(class WriteClass, n, stagedBytes int) error {
	size := uint64(n+stagedBytes) + uint64(w.stagedBytes.Load())
	floor := w.floors[class].Load()
	var fits bool
	switch class {
	case ClassGrowing:
		if !w.isFull() && !w.surelyLeaves(floor+size) {
			w.poll(size)
		}
		fits = !w.isFull()
	case ClassDeferrable:
		size += uint64(w.heldBytes.Load())
		fits = w.leaves(floor + size)
	default:
		fits = w.leaves(w.floorDuringCompaction(floor) + size)
	}
	if fits {
		w.addWritten(n)
		return nil
	}
	err := &DiskFullError{Dir: w.dir, FreeBytes: w.freeBytes.Load(), ReserveBytes: w.effectiveReserve.Load()}
	if w.lacksInodes.Load() {
		err.OutOfInodes, err.FreeInodes = true, w.freeInodes.Load()
	}
	if class == ClassDeferrable {
		err.NeededBytes = floor + size
	}
	return err
}

// surelyLeaves reports whether n bytes are free even if all writes since the last poll took new
// space. It is true while free space is unknown.
func (w *spaceMonitor) surelyLeaves(n uint64) bool {
	return w.usableBytes.Load() >= w.bytesSincePoll.Load()+n || !w.isMeasured()
}

// leaves reports whether n bytes are free. The estimate counts some bytes several times, so only a
// measurement may deny it.
func (w *spaceMonitor) leaves(n uint64) bool {
	if w.surelyLeaves(n) {
		return true
	}
	w.poll(0)
	return w.usableBytes.Load() >= n || !w.isMeasured()
}

// countRejection returns err, and counts a *DiskFullError in SpaceStats.RejectedWrites. Deferrable work
// only pauses, so it does not count.
func (w *spaceMonitor) countRejection(class WriteClass, err error) error {
	if class != ClassDeferrable && errors.Is(err, ErrDiskFull) {
		w.rejectedWrites.Add(1)
	}
	return err
}

// isFull reports whether writes of ClassGrowing are rejected.
func (w *spaceMonitor) isFull() bool { return spaceLevel(w.level.Load()) != spaceOK }

// isNearlyFull reports whether the disk is full or free space is below twice the reserve.
func (w *spaceMonitor) isNearlyFull() bool {
	return w.usableBytes.Load() < 2*w.effectiveReserve.Load() || w.isFull()
}

// SpaceStats describes the free space on the store's disk.
type SpaceStats struct {
	// FreeBytes and ReserveBytes are in bytes, as of the last poll. They are 0 if unknown.
	FreeBytes, ReserveBytes uint64
	// Full is set while writes of ClassGrowing are rejected.
	Full bool
	// OutOfInodes is set if the disk is full for lack of inodes rather than bytes.
	OutOfInodes bool
	// RejectedWrites counts the writes rejected for lack of space.
	RejectedWrites uint64
}

// SpaceStats returns the disk statistics as of the last poll.
func (s *Store) SpaceStats() SpaceStats {
	w := s.engine.space
	return SpaceStats{
		FreeBytes: w.freeBytes.Load(), ReserveBytes: w.effectiveReserve.Load(),
		Full:           w.isFull(),
		OutOfInodes:    w.isFull() && w.lacksInodes.Load(),
		RejectedWrites: w.rejectedWrites.Load(),
	}
}

// checkDiskSpace polls the disk. When the disk becomes full, checkDiskSpace uses the reserve to
// flush the memtable, so that a restart on the full disk has little write-ahead log to replay.
func (e *engine) checkDiskSpace() {
	if err := e.dir.checkExists(); err != nil {
		_ = e.health.fail(err)
	}
	if e.Err() != nil {
		return
	}
	e.checkBlobGarbage()
	filled := e.space.tick()
	e.updateSplitKeys()
	if !filled {
		return
	}
	if err := e.startFlush(); err != nil {
		e.logger.Warn("failed to flush the memtable while the disk is full", "error", err)
	}
}
