//go:build !unix

package activity

import "time"

// cpuTime reports that the CPU time of this process is unknown.
func cpuTime() (_ time.Duration, ok bool) { return 0, false }
