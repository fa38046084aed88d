//go:build !linux

package threads

// Relax does nothing on this system.
func Relax() error { return nil }
