package storage

// spaceLevel classifies free disk space.
type spaceLevel int32

const (
	// spaceOK admits clients' writes.
	spaceOK spaceLevel = iota
	// spaceFull means that only the disk reserve (the space that the store keeps free) is left.
	// Writes of ClassGrowing are rejected.
	spaceFull
	// spaceCritical means that most of the reserve is used, possibly by another program. Writes of
	// every WriteClass are rejected.
	spaceCritical
)

// The default disk reserve (the space that the store keeps free) is 5% of the disk, clamped to
// minDiskReserveBytes and maxDiskReserveBytes bytes. It is then raised to allow flushing all
// memtables, and capped at a quarter of the disk.
const (
	minDiskReserveBytes = 64 << 20
	maxDiskReserveBytes = 1 << 30
	// maxMemTables is the maximum number of memtables, including those waiting to be flushed.
	maxMemTables = 4
	// flushHeadroomMemTables is the space needed to flush all memtables, in multiples of the
	// memtable size. It covers their SSTables and the growth of the write-ahead log meanwhile.
	flushHeadroomMemTables = maxMemTables + 1
)

// defaultDiskReserve returns the default amount of space to keep free for the given disk and memtable
// sizes, in bytes.
func defaultDiskReserve(disk, memTable uint64) uint64 {
	reserve := min(max(disk/20, minDiskReserveBytes), maxDiskReserveBytes)
	return min(max(reserve, flushHeadroomMemTables*memTable), disk/4)
}

// ballastSize returns the size of the ballast file (see ballastFile) in bytes. Deleting the file
// frees enough space to flush all memtables after another program has filled the disk. Starting on
// a full disk needs less, namely space for a new write-ahead log and for flushing the old log to
// SSTables.
func ballastSize(reserve, memTable uint64) uint64 {
	return min(reserve, flushHeadroomMemTables*memTable)
}

// spaceThresholds maps free space to a spaceLevel. All quantities are in bytes.
type spaceThresholds struct {
	reserve uint64 // disk space that the store keeps free
	// ballast is the size of the ballast file. While the file is missing, the thresholds rise by
	// this amount, so that deleting the file does not appear to free space for writes.
	ballast uint64
}

// floor returns the free space that writes of a class must leave.
func (r spaceThresholds) floor(class WriteClass, ballastMissing bool) uint64 {
	c := writeClasses[class]
	floor := r.reserve * c.reserveEighths / 8
	if c.leavesBallast && ballastMissing {
		floor += r.ballast
	}
	return floor
}

// criticalThreshold returns the free space below which the level is spaceCritical.
func (r spaceThresholds) criticalThreshold() uint64 { return r.floor(ClassShrinking, false) }

// fullThreshold returns the free space below which the disk is full. Clients' writes resume at the
// higher resumeThreshold; this hysteresis prevents flapping.
func (r spaceThresholds) fullThreshold(ballastMissing bool) uint64 {
	return r.floor(ClassGrowing, ballastMissing)
}

// resumeThreshold returns the free space at which a full store admits writes again.
func (r spaceThresholds) resumeThreshold(ballastMissing bool) uint64 {
	return r.fullThreshold(ballastMissing) + r.reserve/8
}

// nextLevel returns the new spaceLevel, given the current one and the free space in bytes.
func (r spaceThresholds) nextLevel(current spaceLevel, free uint64, ballastMissing bool) spaceLevel {
	switch {
	case free < r.criticalThreshold():
		return spaceCritical
	case free < r.fullThreshold(ballastMissing), current != spaceOK && free < r.resumeThreshold(ballastMissing):
		return spaceFull
	default:
		return spaceOK
	}
}

// saturatingSub returns free-used, or zero if used is larger.
func saturatingSub(free, used uint64) uint64 { return free - min(free, used) }
