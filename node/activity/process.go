package activity

import (
	"fmt"
	"os"
	"sync/atomic"
	"time"
)

// processUsage is the resource usage of this process.
type processUsage struct {
	cpu           time.Duration // user and system time; valid only if hasCPU is true
	hasCPU        bool
	residentBytes uint64 // 0 if unknown
}

// numRunningRecorders counts the running recorders in this process. It exceeds one under "starling dev",
// which runs several nodes in one process.
var numRunningRecorders atomic.Int64

// perNodeShare divides the usage of the process equally among its nodes, so that the sum over a
// cluster counts each process once.
func (u processUsage) perNodeShare() processUsage {
	n := max(numRunningRecorders.Load(), 1)
	u.cpu /= time.Duration(n)
	u.residentBytes /= uint64(n)
	return u
}

func readProcessUsage() processUsage {
	cpu, ok := cpuTime()
	return processUsage{cpu: cpu, hasCPU: ok, residentBytes: residentBytes()}
}

// residentBytes returns the resident set size, or 0 on systems other than Linux.
func residentBytes() uint64 {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	var totalPages, residentPages uint64
	if _, err := fmt.Sscan(string(text), &totalPages, &residentPages); err != nil {
		return 0
	}
	return residentPages * uint64(os.Getpagesize())
}
