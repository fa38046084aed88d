//go:build linux || darwin

package storage

import "syscall"

// countInodes returns the inode usage of the file system that holds dir, or zero if it is unknown.
func countInodes(dir string) inodeUsage {
	var stat syscall.Statfs_t
	if syscall.Statfs(dir, &stat) != nil {
		return inodeUsage{}
	}
	return inodeUsage{free: stat.Ffree, total: stat.Files}
}
