package backup

import (
	"math"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/storage"
)

// spoolAllowance limits the disk space that one segment takes in the spool.
type spoolAllowance struct {
	dir     string
	measure func() storage.SpaceStats
	// space is the latest measurement, and remaining the bytes that may be written before the next one.
	space     storage.SpaceStats
	remaining int64
	// isFixed is set if the disk was full from the start. The allowance is then not renewed.
	isFixed bool
}

// newSpoolAllowance returns the allowance of the next segment. waiting is the size of the segments that
// await upload.
func newSpoolAllowance(dir string, measure func() storage.SpaceStats, waiting int64) *spoolAllowance {
	s := &spoolAllowance{dir: dir, measure: measure, space: measure()}
	s.isFixed = s.space.Full
	s.remaining = availableSpoolBytes(s.space, waiting)
	if !s.isFixed {
		s.remaining = min(s.remaining, s.step())
	}
	return s
}

// newAllowance returns the allowance of this node's next segment, or of its next part.
func (a *Archiver) newAllowance() *spoolAllowance {
	return newSpoolAllowance(a.opts.Config.DataDir, a.measureSpace, a.spool.PendingBytes())
}

// measureSpace measures the disk, and counts the items that the spool still buffers as used space.
func (a *Archiver) measureSpace() storage.SpaceStats {
	space := a.opts.Store.Disk().MeasureSpace()
	space.FreeBytes -= min(space.FreeBytes, uint64(a.spool.BufferedBytes()))
	return space
}

// step returns how many bytes one measurement vouches for. Clients' writes compete for the same free space,
// and a large segment takes long to write.
func (s *spoolAllowance) step() int64 { return int64(s.space.ReserveBytes / 16) }

// take accounts for an item of the given size, or returns *storage.DiskFullError.
func (s *spoolAllowance) take(size int64) error {
	if s.remaining < size && !s.isFixed {
		s.space = s.measure()
		s.remaining = min(bytesAboveSpoolFloor(s.space), max(size, s.step()))
	}
	if s.remaining < size {
		return &storage.DiskFullError{Dir: s.dir, FreeBytes: s.space.FreeBytes, ReserveBytes: s.space.ReserveBytes}
	}
	s.remaining -= size
	return nil
}

// availableSpoolBytes returns how many bytes the disk can spare for a segment. A node whose disk is
// full must still spool its last writes, or the whole cluster's latest restorable time would stop
// advancing. On a full disk, the segments that await upload may use an eighth of the reserved disk
// space, but must leave a quarter of the reserve free for compactions. waiting is the current size
// of those segments in bytes.
func availableSpoolBytes(space storage.SpaceStats, waiting int64) int64 {
	if !space.Full {
		return bytesAboveSpoolFloor(space)
	}
	return min(int64(space.ReserveBytes/8)-waiting, int64(space.FreeBytes)-int64(space.ReserveBytes/4))
}

// bytesAboveSpoolFloor returns how many bytes can be written before an eighth of the reserve is used.
func bytesAboveSpoolFloor(space storage.SpaceStats) int64 {
	if space.ReserveBytes == 0 {
		return math.MaxInt64 // the free space is unknown
	}
	return int64(space.FreeBytes) - int64(space.ReserveBytes-space.ReserveBytes/8)
}

// yieldDiskSpace deletes uploaded spool files while less than twice the reserve is free. Without them, change
// feeds read the archive and some packs are skipped, which is better than rejecting writes.
func (a *Archiver) yieldDiskSpace() {
	space := a.opts.Store.SpaceStats()
	shortfall := 2*int64(space.ReserveBytes) - int64(space.FreeBytes)
	if space.Full {
		shortfall = math.MaxInt64
	}
	if shortfall <= 0 {
		return
	}
	if err := a.spool.FreeSpace(shortfall, a.opts.Now()); err != nil {
		retrylog.Warn(a.opts.Log, "failed to delete uploaded files from the backup spool", "error", err)
	}
}
