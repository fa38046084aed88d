package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// processCPUTime reads the CPU clock of a process. It counts nanoseconds, whereas the times in /proc
// count ticks of 10 ms.
func processCPUTime(pid int) (time.Duration, error) {
	const schedulerClock = 2 // clock_getcpuclockid(3) computes the same ID
	var t unix.Timespec
	err := unix.ClockGettime(int32(^pid<<3|schedulerClock), &t)
	return time.Duration(t.Nano()), err
}
