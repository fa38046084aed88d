package sysmem

import "golang.org/x/sys/unix"

// physicalMemory returns the machine's memory in bytes, or 0 if it is unknown.
func physicalMemory() uint64 {
	bytes, err := unix.SysctlUint64("hw.memsize")
	if err != nil {
		return 0
	}
	return bytes
}
