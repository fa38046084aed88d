package servercmd

import "golang.org/x/sys/unix"

// disableCoreDumps marks the process as not dumpable. RLIMIT_CORE is not enough, because the kernel
// ignores it when it pipes core dumps to a program; see core(5).
func disableCoreDumps() error { return unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }
