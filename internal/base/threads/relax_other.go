//go:build !linux

package threads

// RaiseTimerSlack does nothing on this system.
func RaiseTimerSlack() error { return nil }
