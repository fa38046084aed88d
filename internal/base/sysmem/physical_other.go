//go:build !linux && !darwin

package sysmem

// physicalMemory returns 0, because the machine's memory is unknown on this platform.
func physicalMemory() uint64 { return 0 }
