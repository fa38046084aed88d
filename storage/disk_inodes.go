package storage

import "math"

// maxInodeReserve is the number of inodes that the store keeps free. A flush creates about ten files.
const maxInodeReserve = 256

// inodeUsage counts the inodes of a file system. A total of zero means that they are unlimited.
type inodeUsage struct{ free, total uint64 }

// asBytes converts the free inodes to free space, such that the inode reserve equals the disk reserve.
// Each WriteClass thus stops at the same fraction of either.
func (u inodeUsage) asBytes(diskReserve uint64) uint64 {
	const ampleReserves = 4 // exceeds every threshold
	reserve := min(maxInodeReserve, u.total/8)
	if u.free >= ampleReserves*reserve {
		return math.MaxUint64
	}
	return diskReserve * u.free / reserve
}
