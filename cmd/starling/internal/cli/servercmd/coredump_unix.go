//go:build unix && !linux

package servercmd

import "syscall"

func disableCoreDumps() error { return syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}) }
