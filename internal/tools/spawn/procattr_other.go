//go:build !unix

package spawn

import "syscall"

// dieWithParentAttr is not supported on this platform.
func dieWithParentAttr() *syscall.SysProcAttr { return nil }

// newProcessGroupAttr is not supported on this platform.
func newProcessGroupAttr() *syscall.SysProcAttr { return nil }
