//go:build unix && !linux

package spawn

import "syscall"

// dieWithParentAttr is not supported on this platform.
func dieWithParentAttr() *syscall.SysProcAttr { return nil }

// newProcessGroupAttr returns attributes that shield the child from the terminal's Ctrl-C.
func newProcessGroupAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
