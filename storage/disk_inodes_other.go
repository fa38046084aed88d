//go:build !linux && !darwin

package storage

// countInodes reports unlimited inodes on this platform.
func countInodes(string) inodeUsage { return inodeUsage{} }
