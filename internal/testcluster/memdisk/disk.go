// Package memdisk gives an in-memory file system a fixed size. Its free space follows its files, and
// a write that does not fit fails with ENOSPC. As on Linux, preallocated space counts, and a deleted
// file keeps its space until it is closed.
package memdisk

import (
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// blockBytes is the unit in which files take space.
const blockBytes = 4 << 10

// Disk is the space that one file system at a time can use. It is safe for concurrent use.
type Disk struct {
	mu          sync.Mutex
	size        int64
	fillerBytes int64 // taken by another program
	quotaBytes  int64 // 0 for none
	mounted     *mount
}

// New returns an empty disk of the given size in bytes.
func New(size int64) *Disk {
	d := &Disk{size: size}
	d.mounted = &mount{disk: d}
	return d
}

// Mount puts the files of fs on the disk, in place of the previous ones, and returns the file system
// through which to change them. Earlier mounts keep working, without a limit. A file that the
// previous mount also had keeps its preallocated space, so fs may be a crash clone.
func (d *Disk) Mount(fs *vfs.MemFS) vfs.FS {
	d.mu.Lock()
	defer d.mu.Unlock()
	m := &mount{FS: fs, disk: d, inodes: map[string]*inode{}}
	m.adopt("/", d.mounted)
	d.mounted = m
	return m
}

// Resize changes the size of the disk. If the files no longer fit, no space is free.
func (d *Disk) Resize(size int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.size = size
}

// SetQuota limits the space of the files as a user's quota does: a write beyond it fails with EDQUOT,
// although the disk reports free space. Zero removes the quota.
func (d *Disk) SetQuota(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.quotaBytes = bytes
}

// SetFiller sets the number of bytes that another program takes.
func (d *Disk) SetFiller(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fillerBytes = bytes
}

// LeaveFree sets the filler so that at most the given number of bytes is free now. The free space
// then follows the files again.
func (d *Disk) LeaveFree(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fillerBytes = max(0, d.size-d.mounted.usedBytes-bytes)
}

// FileBytes returns the space that the files take, without the filler.
func (d *Disk) FileBytes() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mounted.usedBytes
}

// FreeBytes returns the free space.
func (d *Disk) FreeBytes() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.freeBytes()
}

func (d *Disk) freeBytes() int64 { return max(0, d.size-d.fillerBytes-d.mounted.usedBytes) }

// Files returns the space that each file takes, by absolute path.
func (d *Disk) Files() map[string]int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	files := map[string]int64{}
	for name, node := range d.mounted.inodes {
		files[name] = node.bytes
	}
	return files
}
